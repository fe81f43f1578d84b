"""What is said of a state that was restored."""

import re
import time

from reitos.wording import losses, stored_reasons
from reitos.wording.catalogue import INTERNAL_VARIABLES, TEXTS
from reitos.wording.messages import about_worker, coded, message
from reitos.wording.stored_reasons import PART_PREFIX, UNCOPYABLE

SHOWN_MAX = 5      # names in a sentence
LOST_LINES = 20    # of a lost cell's source
MISSING_MAX = 100  # variables in the details
REASON_MAX = 120   # characters
EXCERPT_MAX = 60   # characters of a lost cell's source
SECRET_MISSING = "secrets are not saved to disk"  # stored, so it cannot change
RUNNING_CELL = "__reitos_running_cell__"  # the variable that holds the frames of a savepoint
ALL_VARIABLES = "*"  # in place of a name: a dict of the variables that load, and of the user's local ones
FILE_MANIFEST, FILE_CONTENTS = "__reitos_files__", "__reitos_file_contents__"  # see reitos.carry
CARRIED = FILE_MANIFEST, FILE_CONTENTS  # they are in versions, and never in the namespace
EDITOR_VARIABLE = "__vsc_ipynb_file__"  # VS Code sets it in every kernel
PATH_MAX = 60      # characters of the path to a part of a variable


def shown(name):
    """Whether its loss is reported. That of a savepoint's frames explains why the cell cannot continue."""
    return name == RUNNING_CELL or not re.fullmatch(INTERNAL_VARIABLES, name)


def counted(name):
    """Whether it is one of the user's variables; see messages/internal-variables.txt."""
    return " " not in name and not re.fullmatch(INTERNAL_VARIABLES, name)


def plural(n, what):
    return f"{n} {what}" + "s" * (n != 1)


def abridged(items):
    more = len(items) - SHOWN_MAX
    rest = f" and {more} more" * (more > 0)
    if any(map(losses.code_of, items[:SHOWN_MAX])):  # a host may have other words for such an item
        return losses.join([losses.join(items[:SHOWN_MAX], ", "), rest], "")
    return ", ".join(items[:SHOWN_MAX]) + rest


def internal_cause(reason):
    """The end of a reason whose path leads into a library's private attributes; otherwise None."""
    found = re.fullmatch(r"(?:\w+: )*\w+[.\[].*?: (.+)", reason)
    while found and (inner := re.fullmatch(r"\w+(?:: \w+)*[.\[]\S*: (.+)", found[1])):
        found = inner
    if found and re.search(r"(\.|\[')_", reason.removesuffix(found[1])):
        return found[1]
    return None


def shortened(reason):
    """The kind of object. The path to it is left out if it is long or private, as is a library's message."""
    before, marker, _ = reason.partition(UNCOPYABLE)
    reason = stored_reasons.describe_object(before) + marker
    if cause := internal_cause(reason):
        reason = f"contains: {cause}"
    elif len(reason) > REASON_MAX and (found := re.fullmatch(r"\w+[.\[].*?: (.+)", reason)):
        reason = f"contains: {found[1]}"
    return reason if len(reason) <= REASON_MAX else reason[:REASON_MAX].rsplit(" ", 1)[0] + " ..."


def variable_of(path):
    """Of a path such as `run['log']` or `part of run`; None if it starts with no variable."""
    found = re.fullmatch(rf"(?:{PART_PREFIX})?(\w+)([.\[].*)?", path, re.S)
    return found and found[1]


def shortened_path(path):
    name = variable_of(path)
    is_obscure = name and (len(path) > PATH_MAX or re.search(r"(\.|\[')_", path))
    return f"{PART_PREFIX}{name}" if is_obscure else path


def excerpt(source):
    """Enough of a cell to recognise it."""
    source = source.strip()
    start = source.partition("\n")[0][:EXCERPT_MAX]
    return start + " ..." * (start != source)


def woken(seconds):
    """How a kernel's state comes back after sleep, for the next cell to say. `seconds`: as text; "renewed"
    when it was to use other devices, and "restarted" after `%reitos restart`."""
    if seconds == "restarted":
        return "The kernel was restarted and restored"
    if seconds == "renewed":
        return "The kernel restarted its process to release or change devices and was restored"
    seconds = int(seconds)
    size, unit = next((u for u in ((86400, "day"), (3600, "hour"), (60, "minute")) if seconds >= u[0]),
                      (1, "second"))
    n = seconds // size
    return (f"Idle for {n} {unit}{'s' * (n != 1)}, this kernel slept to free memory (%reitos keep prevents "
            "this), which drops any change to a library's own very large or deep containers. It was restored")


def describe_cause(cause, detail=None):
    """Without a full stop. A newer shim may report a cause that this kernel does not know."""
    text = about_worker(TEXTS.get(f"ended-{cause}", TEXTS["ended-unknown"]))
    return text + (f" ({detail})" if detail else "")


def describe_time(seconds):
    """Local time, with the date unless it is today."""
    then = time.localtime(seconds)
    return time.strftime("%H:%M" if then[:3] == time.localtime()[:3] else "%Y-%m-%d %H:%M", then)


def describe_duration(seconds: float) -> str:
    """Returns a rounded duration with its unit."""
    if seconds < 120:
        return f"{max(seconds, 0):.0f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.1f} h"


def describe_unsaved(first: int, last: int, fate: str = "not saved") -> str:
    """Returns a sentence, without its full stop, that names the cells whose results are missing."""
    return f"Cells [{first}] to [{last}] were {fate}" if first < last else f"Cell [{last}] was {fate}"


def missing_of(report):
    """{name: why}. The reason begins with the object's path, which for the name itself says nothing new."""
    return {n: why.removeprefix(f"{n}: ").removeprefix("Unsaveable: ")
            for n, (how, why) in report.items() if how == "missing" and shown(n)}


def is_secret(why):
    """Returns whether a variable with this stored reason is missing because it held a secret."""
    return stored_reasons.includes(why, ["object-secret"])


def failures_in(notes):
    """Returns {name: why} for the notes of a restore that report a part as not restored."""
    return {note.fields["name"]: note.fields["why"]
            for note in notes if losses.code_of(note) == "part-not-restored"}


class Report(dict):
    """What became of each name in a restore: (how, why)."""

    def __init__(self, *args):
        super().__init__(*args)
        self.ambient = {}   # the state of the process that was saved with them
        self.failures = {}  # why names that were saved could not be loaded

    def note_unplaced(self, notes):
        """Takes and returns the sentences of modules.place_all()."""
        self.failures.update(failures_in(notes))
        return notes


class Restored:
    """What became of each name, for %reitos status; `error` when the image could not be used at all."""

    def __init__(self, version, report=None, notes=(), error=None):
        self.version, self.report, self.notes, self.error = version, report or {}, list(notes), error
        self.lost = None  # (first, last, source of the last) of cells that are not in it
        self.savepoint_cell = None  # the cell that was running when the version was saved
        self.offer = None  # a sentence on `%reitos continue`, if the last lost cell has an autosave
        self.statements = {}  # missing connection -> the statement that created it
        self.remedy = ""  # for the other variables; see recompute_risks.Advisor
        self.cause = "crash"  # see describe_cause()
        self.cause_detail = None  # such as "out of memory"
        self.is_native_crash = False
        self.saved_at = None  # seconds since the epoch
        self.how = None  # replaces the cause after sleep; see idle.woken()
        self.damaged = None  # a later version, which could not be restored
        self.native = []  # variables with unverified native types; see native_types.held_by()
        self.left = ()  # names that are not made yet
        self.past = False  # versions have been saved since

    def doubt(self, looked):
        """Names that the last save had not looked at may have changed unseen."""
        for name, (how, _) in self.report.items():
            if how == "exact" and name not in looked:
                self.report[name] = "unverified", "not compared after the last cell"

    def fall_back(self, damaged, saved_at):
        """`saved_at` is 0 if unknown."""
        self.damaged, self.saved_at = damaged, saved_at

    def missing(self):
        return missing_of(self.report)

    def loading(self):
        left = sum(map(shown, self.left))
        return message("details-loading", variables=plural(left, "variable")) if left else ""

    def later(self, namespace):
        """What still counts when cells have been saved since."""
        missing = [f"{n} ({why})" for n, why in self.missing().items() if n not in namespace]
        said = message("details-still-missing", names=", ".join(missing)) if missing else ""
        return [text for text in (self.loading(), said) if text]

    def is_incomplete(self, namespace: dict[str, object]) -> bool:
        """Returns whether a variable is still missing, or cells were lost and none has been saved since."""
        if self.lost and not self.past:
            return True
        return any(name not in namespace for name in self.missing())

    def headline(self):
        """The cause, and how much is back."""
        if self.error:
            cause = "" if self.cause == "crash" else describe_cause(self.cause, self.cause_detail) + ". "
            return f"{cause}The kernel's state could not be restored: {self.error}."
        how = self.how or describe_cause(self.cause, self.cause_detail) + (
            " and was restored" if self.cause == "crash" else ". The kernel was restored")
        count = sum(state in ("exact", "unverified") and counted(n) for n, (state, _) in self.report.items())
        said = f"{how} with {plural(count, 'variable')}"
        if self.saved_at:
            said += f" from {describe_time(self.saved_at)}"
        if missing := self.missing():
            said += ". Not restored: " + abridged([f"{n} ({shortened(why)})" for n, why in missing.items()])
        return said + "."

    def doubted(self):
        return [n for n, (how, _) in self.report.items() if how == "unverified" and counted(n)]

    def advice(self):
        """What to do next, in one line; empty if there is nothing."""
        if self.error:
            return "The kernel starts empty; its saved versions are unchanged (see `%reitos log`)."
        if not self.lost:
            is_explained = self.has_own_advice() and not self.statements
            return "" if is_explained else self.recompute_advice()
        first, last, source = self.lost
        if self.offer and first == last != self.savepoint_cell:
            return f"Cell [{last}] did not finish, and the variables are from before it. {self.offer}."
        unsaved = describe_unsaved(first, last, "lost" if self.damaged else "not saved")
        if self.offer:
            return f"{unsaved}. {self.offer}, or start again from cell [{first}]."
        said = f"{unsaved}. Run {'them' if first < last else 'it'} again"
        if self.is_native_crash:
            said = f"{unsaved}. {message('fix-crash-first')}"
        if not source.strip():
            return said + "."
        return said + ". The last one was" * (first < last) + f": {excerpt(source)}"

    def has_own_advice(self):
        """A note is more specific, unless it is about placeholders in other variables."""
        notes = [note for note in self.notes if losses.code_of(note) != "later-cells-unknown"]
        return any(losses.PARTIAL not in losses.variables_of(note) for note in notes)

    def rebuildable(self):
        # A secret has its own advice, and no cell recomputes an entry such as "library state ...".
        return [n for n, why in self.missing().items() if not is_secret(why) and counted(n)]

    def recompute_advice(self):
        if not self.statements:
            return self.remedy
        listed = abridged([f"`{statement}`" for statement in self.statements.values()])
        return f"To reconnect, run {listed} again. {self.remedy}".rstrip()

    def summary(self):
        """Two lines at most, and then one for each way in which the restore was not exact."""
        lines = [losses.note(self.headline(), losses.LOST, self.missing()), self.advice()]
        if self.damaged:
            lines.insert(1, message("version-damaged", version=self.version, damaged=self.damaged))
        if self.lost and not self.error and self.lost[0] == self.savepoint_cell:
            lines.append(message("restored-inside-cell", count=self.lost[0]))
        return coded("restore-failed" if self.error else "restored", losses.join([*lines, *self.notes]),
                     version=self.version or 0, cause=self.cause or "unknown")

    def details(self):
        """What the summary leaves out or shortens."""
        if self.error:
            return ""
        lines, missing = [self.loading()], self.missing()
        if doubted := self.doubted():
            lines.append(message("details-not-compared", names=abridged(doubted)))
        if self.native:
            lines.append(message("details-native-types", names=abridged(self.native)))
        if len(missing) > SHOWN_MAX or any(why != shortened(why) for why in missing.values()):
            lines += [message("part-not-restored", name=n, why=stored_reasons.describe_object(why))
                      for n, why in list(missing.items())[:MISSING_MAX]]
        if self.lost or self.has_own_advice():
            lines.append(self.recompute_advice())
        if self.lost:
            _, last, source = self.lost
            if source and (self.offer or excerpt(source) != source.strip()):
                lines += [message("details-lost-cell",
                                  count=last), *("    " + line for line in source.splitlines()[:LOST_LINES])]
            if source.count("\n") >= LOST_LINES:
                lines.append("    ...")
        return "\n".join(filter(None, lines))

    def is_loss(self):
        return bool(self.error or self.lost or self.damaged or self.missing())

    def text(self):
        return f"{self.summary()}\n{self.details()}".rstrip("\n")
