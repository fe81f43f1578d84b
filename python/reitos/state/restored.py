"""What is said of a state that was restored."""

import re

SHOWN_MAX = 5      # names in a sentence
LOST_LINES = 20    # of a lost cell's source
NOT_RESTORED = " is not restored: "


def shown(name):
    """Whether users know it: not what IPython keeps of cells, or what a library rebuilds on demand."""
    return not re.fullmatch(r"_\d*|__|___|_exit_code|library cache .*", name)


def counted(name):
    """Library state is mentioned only when it is missing."""
    return shown(name) and not name.startswith("library state ")


def plural(n, what):
    return f"{n} {what}" + "s" * (n != 1)


def abridged(items):
    more = len(items) - SHOWN_MAX
    return ", ".join(items[:SHOWN_MAX]) + f" and {more} more" * (more > 0)


def missing_of(report):
    """{name: why}. The reason begins with the object's path, which for the name itself says nothing new."""
    return {n: why.removeprefix(f"{n}: ") for n, (how, why) in report.items() if how == "missing" and shown(n)}


class Report(dict):
    """What became of each name in a restore: (how, why)."""

    def __init__(self, *args):
        super().__init__(*args)
        self.ambient = {}   # the state of the process that was saved with them
        self.failures = {}  # why names that were saved could not be loaded

    def note_unplaced(self, notes):
        """Takes and returns the sentences of modules.place_all()."""
        self.failures.update(note.split(NOT_RESTORED, 1) for note in notes if NOT_RESTORED in note)
        return notes


class Restored:
    """What became of each name, for %reitos status; `error` when the image could not be used at all."""

    def __init__(self, version, report=None, notes=(), error=None):
        self.version, self.report, self.notes, self.error = version, report or {}, list(notes), error
        self.lost = None  # (first, last, source of the last) of cells that are not in it
        self.savepoint_cell = None  # the cell that was running when the version was saved
        self.offer = None  # a sentence on `%reitos continue`, if the last lost cell has an autosave
        self.mapped = False  # large arrays have not been compared with their digests yet
        self.how = "The kernel crashed and was restored"
        self.left = ()  # names that are not made yet
        self.past = False  # versions have been saved since

    def doubt(self, looked):
        """Names that the last save had not looked at may have changed unseen."""
        for name, (how, _) in self.report.items():
            if how == "exact" and name not in looked:
                self.report[name] = "unverified", "not compared after the last cell"

    def missing(self):
        return missing_of(self.report)

    def loading(self):
        left = sum(map(shown, self.left))
        return f"Loading in the background or on first use: {plural(left, 'variable')}." if left else ""

    def later(self, namespace):
        """What still counts when cells have been saved since."""
        missing = [f"{n} ({why})" for n, why in self.missing().items() if n not in namespace]
        said = "Not restored: " + ", ".join(missing) if missing else ""
        return [text for text in (self.loading(), said) if text]

    def text(self):
        if self.error:
            return (f"The kernel's state could not be restored: {self.error}. The kernel starts "
                    "empty; its saved versions are unchanged (see `%reitos log`).")
        missing = self.missing()
        exact = sum(how == "exact" and counted(n) for n, (how, _) in self.report.items())
        doubted = [n for n, (how, _) in self.report.items() if how == "unverified" and counted(n)]
        said = f"{self.how} with {plural(exact + len(doubted), 'variable')}."
        if doubted:
            said += f" {len(doubted)} unverified (not checked after the last cell): {abridged(doubted)}."
        if self.loading():
            said += " " + self.loading()
        if missing:
            name, which = (next(iter(missing)), "it") if len(missing) == 1 else ("NAME", "one")
            said += (f" Not restored: {abridged([f'{n} ({why})' for n, why in missing.items()])}. "
                     f"Run `%reitos recompute {name}` to rebuild {which}.")
        lines = [said, *self.notes]
        if self.lost:
            first, last, source = self.lost
            if first == self.savepoint_cell:
                lines.append(f"The variables are from a savepoint inside cell [{first}], so running that "
                             "cell unchanged repeats its work up to there.")
            if self.offer:
                cells = f"Cells [{first}] to [{last}] were" if first < last else f"Cell [{last}] was"
                lines.append(f"{cells} not saved. {self.offer}, or start cell [{last}] again:")
            elif first < last:
                lines.append(f"Cells [{first}] to [{last}] were not saved. Run them again. The last one was:")
            else:
                lines.append(f"Cell [{last}] was not saved. Run it again:")
            lines += ["    " + line for line in source.splitlines()[:LOST_LINES]]
            if source.count("\n") >= LOST_LINES:
                lines.append("    ...")
        return "\n".join(lines)
