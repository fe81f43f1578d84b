"""Takes a generated cell through kills, pauses, going back and outside edits, and checks that nothing is lost.

Rows name the attempt that wrote them, so a run that has gone back cannot reproduce those of a finished one.
A row is *owed* once a finished run has left it or an edit has added it, and must then stay in some file.
"""

import os
import re
import shutil
from dataclasses import replace
from pathlib import Path
from random import Random

from file_sessions import folders
from file_sessions.operations import OLD, OPERATIONS, PRELUDE, Operation
from file_sessions.sessions import ITERATIONS, Session, indent, lines, long_cell

# These neither read what an edit may replace, nor raise if they are repeated without an undo.
SHARED = ("append", "append_to_new", "rewrite", "patch", "replace_by_tempfile", "publish_folder", "link_best",
          "symlink_latest", "keep_previous", "skip_if_output", "database", "large_replace", "large_rewrite",
          "child_appends")
CHOICES = {
    **{name: OPERATIONS[name] for name in SHARED},
    "final_model": Operation("pass", after="write('NAME/model', f'NAME @{i}')"),
    "early_best": Operation("if i == 0 or attempt():\n  write('NAME/best', f'NAME @{i}')"),
    "rotation": Operation("write(f'NAME/{i}', f'NAME @{i}')\nPath(f'NAME/{i - 1}').unlink(missing_ok=True)"),
    "cleared_folder": Operation("if os.path.isdir('NAME/out'):\n  shutil.rmtree('NAME/out')\n"
                                "os.makedirs('NAME/out/part')\nwrite('NAME/out/part/a', f'NAME @{i}')"),
    "append_then_rewrite": Operation("write('NAME/a', f'NAME @{i}', 'w' if i == 6 else 'a')", OLD),
    "child_rewrites": Operation("os.system(f'echo NAME @{i} > NAME/a')"),
}
SCRATCH = Operation("os.makedirs('scratch', exist_ok=True); write('scratch/a', f'scratch @{i}', size=SIZE)")
CLEAN_UPS = "shutil.rmtree('scratch')", "os.system('rm -r scratch')", "write('scratch/a', 'cleaned')"
STOPS = 5
LAST_SAVE = ITERATIONS - 2


def generate(random):
    """Returns a session without crashes, and its number of cues."""
    names = random.sample(sorted(CHOICES), random.randint(3, 6))
    operations = [SCRATCH]
    for name in names:
        code = {part: text.replace("NAME", name).replace("@{i}", "no.{attempt()} @{i}")
                for part, text in vars(CHOICES[name]).items() if part != "kind"}
        operations.append(replace(CHOICES[name], **code))
    setup = lines([f"ITERATIONS = {ITERATIONS}", PRELUDE, "from file_cues import attempt",
                   f"SIZE = {random.choice(['None', 'LARGE'])}",
                   *(f"os.mkdir({name!r})" for name in names), *(each.setup for each in operations)])
    loop, cues = long_cell(operations, in_function=random.random() < 0.25)
    cell = f"try:\n{indent(loop)}finally:\n  {random.choice(CLEAN_UPS)}\n"
    return Session(setup, cell, (), tuple(names), reversible=False), cues


def rows_of(described):
    return {row for entry in described.values() for row in entry.rows}


def without_attempt(data):
    return re.sub(rb"no\.\d+ ", b"", data)


class History:
    """Runs one seed's events. `story` lists them with their notices, for the report of a failure."""

    def __init__(self, runner, kernel, seed):
        self.runner = runner
        self.kernel = kernel
        self.random = Random(seed)
        self.session, self.cues = generate(self.random)
        self.plain_rows = rows_of(runner.run_plain(self.session))
        self.story = [self.session.cell]
        self.owed = set()
        self.attempt = 0
        self.saved = -1  # the last iteration before the savepoint from which the cell would continue
        self.is_finished = False

    def require(self, condition, fault):
        assert condition, "\n".join([fault, *self.story])

    def require_rows(self, rows, normalize=bytes):
        data = normalize(folders.all_data(self.kernel.folder))
        lost = sorted(row for row in rows if normalize(row) not in data)
        self.require(not lost, f"no file has {lost}")

    def run(self):
        self.require(not self.kernel.run(self.session.setup).error, "the set-up failed")
        for number in range(STOPS):
            options = []
            if number and (self.is_finished or self.random.random() < 0.2):
                options = [self.choose_savepoint()]
            cues = self.choose_cues(must_finish=number == STOPS - 1)
            self.story.append(f"---- run {number} {options} {cues}")
            self.runner.set_cues(attempt=self.attempt, **cues)
            output = self.resume(options) if number else self.kernel.run(self.session.cell)
            if output is None:
                return
            self.judge(output, cues)
            if self.random.random() < 0.5:
                self.edit()
            if self.random.random() < 0.25:
                self.story.append("---- the undo logs are lost")
                shutil.rmtree(Path(self.runner.server.data, "undo"))

    def choose_savepoint(self):
        savepoints = self.kernel.savepoints()
        version = self.random.choice(sorted(savepoints))
        self.saved = int(savepoints[version]["counters"].removeprefix("i="))
        self.attempt += 1
        return str(version)

    def choose_cues(self, must_finish):
        random = self.random
        end = "finish" if must_finish else random.choice(["finish", "finish", "kill", "kill", "pause"])
        possible = range(self.saved + 1, LAST_SAVE)
        count = random.randint(1 if self.saved < 0 else 0, 2)
        saves = sorted(random.sample(possible, min(count, len(possible))))
        self.saved = max([self.saved, *saves])
        cues = {"saves": saves, "kill": (), "pause": None}
        if end == "kill":
            cues["kill"] = random.randint(self.saved + 1, ITERATIONS - 1), random.randint(1, self.cues)
        elif end == "pause" and self.saved < LAST_SAVE:
            self.saved = cues["pause"] = random.randint(self.saved + 1, LAST_SAVE)
        return cues

    def resume(self, options):
        """Returns the output of the continued cell, or None after a refusal that offers no way on."""
        while True:
            before = self.snapshot()
            output = self.kernel.continue_cell(*options)
            if not output.error.startswith("UsageError"):
                return output
            self.story.append(output.error)
            self.require(self.snapshot() == before, "a refusal has changed files")
            self.require(re.search("--apply|and try again", output.error), "the refusal names no remedy")
            if "--apply" in options or "and try again" in output.error:
                return None
            options = [*options, "--apply"]

    def snapshot(self):
        return folders.describe(self.kernel.folder), sorted(self.kernel.folder.rglob("*"))

    def judge(self, output, cues):
        self.kernel.run("pass")  # after a kill, this waits for the new process
        self.kernel.settle(compared=False)
        self.story += [notice.text for notice in self.kernel.notices]
        self.kernel.notices.clear()
        self.is_finished = not output.error
        self.require_rows(self.owed)
        if cues["kill"]:
            self.require(output.error.startswith("KernelDied"), f"no kill: {output.error}")
        elif cues["pause"] is not None:
            self.require(output.error.startswith("CellPaused"), f"no pause: {output.error}")
            self.require_rows([f"scratch @{cues['pause']}".encode()])
        else:
            self.require(self.is_finished, f"the cell raised {output.error}")
            self.require_rows(self.plain_rows, without_attempt)
            self.owed |= rows_of(folders.describe(self.kernel.folder))

    def edit(self):
        """Adds, extends, replaces or deletes a file, as the user would. What that destroys is not owed."""
        folder, row = self.kernel.folder, f"edit {len(self.story)}."
        names = [name for name, entry in folders.describe(folder).items()
                 if entry.kind == "file" and not name.startswith(("child", "scratch", "database"))]
        if not names:
            return
        path = folder / self.random.choice(sorted(names))
        action = self.random.choice(["add", "add_old", "append", "replace", "delete"])
        if action.startswith("add"):
            path = path.with_name(f"notes-{len(self.story)}")
        self.story.append(f"---- {action} {path.relative_to(folder)}: {row}")
        if action in ("replace", "delete"):
            destroyed = set(folders.describe(folder)[str(path.relative_to(folder))].rows)
            self.owed -= destroyed
            gone = set(map(without_attempt, destroyed))
            self.plain_rows = {each for each in self.plain_rows if without_attempt(each) not in gone}
        if action == "delete" and path.parent.name != "patch":
            path.unlink()
            return
        with open(path, "a" if action == "append" else "w") as file:
            print(row, file=file)
        if action == "add_old":  # as `cp -p` does
            os.utime(path, (1, 1))
        self.owed.add(row.encode())


def check(runner, seed):
    """Raises AssertionError, with the story of the seed, if content is lost."""
    with runner.new_kernel() as kernel:
        History(runner, kernel, seed).run()
    shutil.rmtree(kernel.folder)
