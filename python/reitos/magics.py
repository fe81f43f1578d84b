"""%reitos: the versions of a notebook, from within it.

    %reitos status                 show the current version and anything that is not saved
    %reitos details                show what the last notices have left out
    %reitos log [-n N]             list versions, newest first
    %reitos show [VERSION]         show a version's cell and variables
    %reitos diff [FROM [TO]]       list the variables that differ; TO defaults to head
    %reitos why NAME               show the cell that last changed a variable
    %reitos stale [NOTEBOOK]       list the cells whose results are out of date; --rewind
                                   VERSION takes overwritten values from that version
    %reitos checkout VERSION       go back to a version
    %reitos undo [--last-change]   return the variables to before the last cell; --last-change
                                   goes back to before the last cell that changed a variable
    %reitos restore VERSION NAME   restore one or more variables, and leave the others
    %reitos resume, %reitos fresh  in a reopened notebook, load its variables or start empty
    %reitos continue [VERSION]     continue an interrupted cell at its last savepoint; --inexact
                                   accepts objects that are not restored exactly; --dry-run
                                   [--json] shows what has changed since, --apply accepts that,
                                   and --as-saved leaves it out; --rerun N first runs the later
                                   cell [N] on the savepoint; --kept keeps a `!python` program
                                   from starting over
    %reitos drill [--json]         above a cell's code: kill the kernel early in its loop,
                                   continue, compare the repeated steps and pause; alone in a
                                   cell, do so with the unfinished cell
    %reitos open [VERSION]         load a savepoint and its local variables, without running it
    %reitos restart [--force]      start a new process, as a new package needs, and keep the
                                   variables; --force accepts losing what cannot be saved
    %reitos release                free the kernel's GPU memory by sleeping until the next cell,
                                   unless something would be lost
    %reitos tag NAME [VERSION]     name a version and protect it from pruning; -d deletes a tag
    %reitos branch NAME [VERSION]  create a branch that follows new versions; -d deletes one
    %reitos verify [VERSION]       read a version and verify its checksums
    %reitos recompute NAME...      list the cells that make an unsaved variable, with their
                                   run time; --yes runs them
    %reitos forget NAME|VERSION    erase a version, or a variable from all versions. The
                                   variable stays in this kernel but is no longer saved.
                                   --sources: also erase the source of cells that mention it
                                   --force: also erase variables that share objects with it
                                   Not erased: the notebook file, IPython's history file and
                                   the kernel's output journal (until the kernel is deleted)
    %reitos exclude [NAME...]      exclude variables from saving
    %reitos include NAME...        save excluded variables again, or save secrets to disk
    %reitos off, %reitos on        disable or enable saving
    %reitos keep [on|off]          keep the kernel's process running while it is idle
    %reitos trace --out DIR        record function calls for `reitos impact`; `trace off` stops
    %reitos devices                list GPUs, their holders and the queue
    %reitos usage [OPTION...]      report energy and GPU-hours, as `reitos usage` does

Put one resource request at the top of a cell. Only comments and cell magics such as %%time may
precede it.

    %%reitos gpu=1 cpu=2           run this cell with these resources; see reitos.devices()
    %reitos need [cpu=2 ...]       request resources for this and all later cells; without
                                   arguments, clear the request
    %reitos hold [10m] [cpu=2]     reserve resources (by default, those of the last cell) for
                                   this long, even between cells; `hold off` releases them

VERSION is a number, a tag, a branch or `head` (the kernel's current version). Append ~N for its
N-th ancestor. NOTEBOOK:VERSION, as in `train.ipynb:12`, is a version of another notebook.
"""

import inspect
import re
import shlex
import time

from reitos import lent, stale
from reitos.autosave.saving.timing.schedule import describe_interval
from reitos.ipython_api import UsageError
from reitos.patches.patching import Patch
from reitos.resources import resource_reports, resource_requests
from reitos.resources import known_keys
from reitos.state.common.restored import counted, describe_time, plural, shown
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.daemon.mirror_status import describe_progress
from reitos.state.process import ambient, secret_values
from reitos.state.restoring import other_histories
from reitos.tables import table
from reitos.wording import stored_reasons
from reitos.wording.details import recent
from reitos.wording.messages import message, message_in

WIDTH = 96  # characters that a cell's output has room for in JupyterLab on a small screen

MAGIC = Patch("IPython's line magics", "Adds %reitos.")


def size(n):
    for unit in ("B", "KiB", "MiB", "GiB"):
        if n < 1024 or unit == "GiB":
            return f"{n} B" if unit == "B" else f"{n:.1f} {unit}"
        n /= 1024


def is_variable(row):
    """Library state has names such as "handlers of logger torch", and is listed only if it is not saved."""
    return shown(row["name"]) if row["kind"] == "missing" else row["kind"] == "name" and counted(row["name"])


def value_change(variable):
    """Of a diff's row."""
    before, value = variable.get("before"), variable.get("value")
    return f"{before} -> {value or '?'}" if before and before != value else value or ""


def status_of(version):
    """Returns how a version's cell has ended. A pause is stored as an error."""
    return "paused" if version.get("ename") == "CellPaused" else version["status"]


def options(words, letter, value):
    """(value of the option `letter` or None, other words)"""
    found, rest = None, list(words)
    if letter in rest:
        i = rest.index(letter)
        if value and i + 1 == len(rest):
            raise UsageError(f"{letter} requires a number")
        found = rest.pop(i + 1) if value else True
        rest.remove(letter)
    return found, rest


class Commands:
    """One method for each command; its signature says how many words it takes."""

    def __init__(self, keeper, why="", data=""):
        self.keeper, self.why, self.data = keeper, why, data

    def __call__(self, line):
        """%reitos. See the head of this module."""
        from reitos.state.restoring import recompute
        if recompute.running and line.split()[:1] != ["restore"]:
            return  # in a cell that is run once more
        words = shlex.split(re.sub(r"""(^|\s)#[^'"]*$""", "", line)) or ["help"]
        if {"-h", "--help"} & set(words):
            words = ["help"]
        command = getattr(self, "do_" + words[0].replace("-", "_"), None)
        if command is None and "=" in words[0]:
            raise UsageError(f"to request resources, start the cell with %%reitos {' '.join(words)}")
        if command is None:
            raise UsageError(f"%reitos {words[0]}: no such command; see %reitos help")
        if words[0] == "trace":  # needs no saved state
            command(*words[1:])
            return
        if self.keeper is None and words[0] not in ("help", "status", "need", "hold", "devices", "usage"):
            raise UsageError(f"no state is kept in this kernel: {self.why}")
        if self.keeper is not None and words[0] not in ("help", "need", "hold", "devices", "usage"):
            self.keeper.saver.flush_large_saves()
        try:
            inspect.signature(command).bind(*words[1:])
        except TypeError:
            raise UsageError(f"%reitos {words[0]}: wrong number of arguments; see %reitos help") from None
        try:
            command(*words[1:])
        except Closed as e:
            raise UsageError(f"cannot reach the REITOS server: {e}") from None
        except Refusal as e:
            raise UsageError(message_in(e) or str(e).replace("see: reitos", "see: %reitos")) from None

    def ask(self, what, **arguments):
        return self.keeper.ask(what, **{k: v for k, v in arguments.items() if v is not None})[0]

    def do_help(self):
        print(__doc__.partition("\n\n")[2].rstrip())

    # ---- where we are ----

    def do_status(self):
        k = self.keeper
        if "until" in lent():
            print(held())
        if k is None:
            print(message("status-no-state", why=self.why))
            return
        s = k.status()
        if s["off"]:
            print(message("status-off"))
        print(self.describe_saved(s))
        if k.queue.is_durable():
            print(f"  On disk as version {s['version']} (durable).")  # scripts wait for these words
        elif s["durable_cell"]:
            print("  " + message("status-last-saved", count=s["durable_cell"]))
        if not s["connected"]:
            print("  " + message("status-disconnected"))
        if s["alone"]:
            print("  " + message("status-no-replica"))
        if k.recovery.mirror.problem:
            print("  " + message("status-not-mirrored", why=k.recovery.mirror.problem))
        if k.recovery.mirror.is_used and s["connected"]:
            self.print_mirror()
        if s["complaint"]:
            print("  " + message("status-changes-unsaved", why=s["complaint"]))
        if not s["covered"]:
            print("  " + message("status-not-compared"))
        for count, n in s["under_way"]:
            print("  " + message("status-cell-saving", count=count, size=size(n)))
        for count, why in s["unsaved"][-5:]:
            print("  " + message("status-cell-unsaved", count=count, why=why))
        for name, why in s["missing"].items():
            print("  " + message("status-variable-unsaved", name=name, why=stored_reasons.describe_object(why)))
        if ambient.excluded:
            print("  " + message("status-excluded-names", names=", ".join(sorted(ambient.excluded))))
        if s["connected"] and not s["off"]:
            print(f"  {describe_interval(k.autosave.interval, k.saver.state.savepoint_cost)}")
        unfinished = k.status_file.unfinished.describe()
        for line in [unfinished] if unfinished else k.autosave.savepoints.status():
            print(f"  {line}")
        for why in () if k.host.is_guest else k.idle.reasons():
            print("  " + message("status-cannot-sleep", why=why))
        restored = k.recovery.restored
        if restored is not None:
            for said in restored.later(k.shell.user_ns) if restored.past else [restored.text()]:
                print(said)

    def print_mirror(self):
        try:
            status = self.keeper.link.ask("mirror")[0]
        except (Refusal, Closed) as error:
            print("  " + message("status-mirror-unknown", error=error))
            return
        if status:  # a worker has none
            print(f"  {describe_progress(status)}")
        if "warning" in status:
            print(f"  {status['warning']}")

    def describe_saved(self, s):
        k = self.keeper
        if s["under_way"] or k.saver.deferred:
            return message("status-not-on-disk")
        if not s["version"]:
            return message("status-nothing-saved-yet")
        if s["complaint"] or s["off"] or k.recovery.deferred:
            return message("status-saved-version", version=s["version"])
        saved = sum(counted(n) and n not in s["missing"] for n in k.changes.report if n)
        last, restored = k.saver.last, k.recovery.restored
        when = last.started + last.seconds if last else restored and restored.saved_at
        is_incomplete = restored is not None and restored.is_incomplete(k.shell.user_ns)
        is_all = saved > 1 and not s["missing"] and not ambient.excluded and not is_incomplete
        return (f"{'All ' * is_all}{plural(saved, 'variable')} {'is' if saved == 1 else 'are'} saved"
                + (f" ({describe_time(when)})." if when else "."))

    def do_details(self):
        last = self.keeper.notices.last
        lines = [last.in_full(), *recent] if last else recent
        print("\n".join(lines) or "No notice has had further details.")

    # ---- versions ----

    def do_log(self, *words):
        limit, rest = options(words, "-n", True)
        if rest or (limit and not limit.isdigit()):
            raise UsageError("%reitos log [-n N]")
        limit = int(limit) if limit else None
        others = list(other_histories.logs(self.keeper.ask, limit))
        try:
            self.print_log(self.ask("log", limit=limit))
        except Refusal as e:
            if not others or not e.is_absence:
                raise
            print("This notebook has no versions of its own.")
        for heading, log in others:
            print(f"\n{heading}")
            self.print_log(log)

    def print_log(self, answer):
        rows = [self.log_row(v, answer["head"]) for v in answer["versions"]]
        titles = "VERSION", "PARENT", "STARTED(UTC)", "SECONDS", "STATUS", "NAMES", "CELL"
        used = sum(max(map(len, column)) + 2 for column in zip(titles, *[row[:-1] for row in rows]))
        rows = [row if "autosave" in v else (*row[:-1], row[-1][:max(WIDTH - used, 20)])
                for row, v in zip(rows, answer["versions"])]
        table(rows, titles, ("VERSION", "PARENT", "SECONDS"))

    def log_row(self, v, head):
        where = "* " * (v["version"] == head) + str(v["version"]), str(v["parent"] or "")
        if "damaged" in v:
            return *where, "", "", "DAMAGED", "", v["damaged"]
        names = " ".join([*v.get("branches", ()), *v.get("tags", ())])
        status = "savepoint" if v["kind"] == "savepoint" else status_of(v)
        status += ", saved together" * v.get("coalesced", False)
        when, summary = v["started"][:16], v["summary"]
        if details := v.get("autosave"):
            when = details.get("time", v["started"])[:19]
            summary = f"[{v['execution_count']}] {details.get('counters', details['where'])}"
            summary += f" | {details['output']}" if "output" in details else ""
        return *where, when.replace("T", " "), f"{v['seconds']:.3f}", status, names, summary

    def names(self, rows, title=None):
        titles = ("NAME", "TYPE", "SIZE", "") if title is None else ("NAME", title, "TYPE", "SIZE", "VALUE")
        table(rows, titles, ("SIZE",))

    def do_show(self, version=None):
        v = self.ask("show", version=version)
        print(f"version {v['version']}, {v['started'][:19].replace('T', ' ')}, {status_of(v)}, "
              f"{v['seconds']:.3f} s\n\n{v['cell']['source']}\n")
        for note in v.get("notes") or ():
            print(f"  {note}")
        self.names([(n["name"], n["type"], size(n["bytes"]), n.get("reason", "")) for n in v["names"]
                    if is_variable(n)])

    def do_diff(self, *versions):
        if len(versions) > 2:
            raise UsageError("%reitos diff [FROM [TO]]")
        d = self.ask("diff", **dict(zip(("from", "to"), versions)))
        rows = [(n["name"], change, n["type"], size(n["bytes"]), n.get("reason") or value_change(n))
                for change in ("added", "changed", "removed") for n in d[change] if is_variable(n)]
        print(f"from {d['from'] or 'nothing'} to {d['to']}: {plural(len(rows), 'variable')}")
        if rows:
            self.names(rows, "CHANGE")
        if not all(map(is_variable, d["changed"])):
            print("Process state also differs (random generators, options, input history).")

    def do_why(self, name):
        v = self.ask("why", name=name)
        print(v["said"] + (f":\n\n{v['cell']['source']}" if "cell" in v else ""))

    def do_stale(self, notebook=None, version=None):
        from reitos.stale.service import for_kernel
        if version is None:
            for_kernel(self.keeper).print_report(notebook)
        elif notebook == "--rewind" and version.isdecimal():
            for_kernel(self.keeper).rewind(int(version))
        else:
            raise UsageError("%reitos stale [NOTEBOOK], or %reitos stale --rewind VERSION")

    def do_trace(self, *words):
        from reitos.trace.magic import run_trace_magic
        run_trace_magic(words)

    def name_version(self, what, words):
        gone, rest = options(words, "-d", False)
        if not 1 <= len(rest) <= (1 if gone else 2):
            raise UsageError(f"%reitos {what} NAME [VERSION], or %reitos {what} -d NAME")
        self.ask(what, name=rest[0], version=None if gone else (rest[1:] or ["head"])[0])

    def do_tag(self, *words):
        self.name_version("tag", words)

    def do_branch(self, *words):
        self.name_version("branch", words)

    def do_verify(self, version=None):
        v = self.ask("verify", version=version)
        print(f"version {v['version']}: {plural(v['names'], 'variable')} read, "
              f"{plural(len(v['missing']), 'variable')} missing")
        for n in v["missing"]:
            print(f"  {n['name']}: {n['reason']}")

    def do_checkout(self, version):
        self._check_out(version)

    def _check_out(self, version, resumes=False):
        had_version = bool(self.keeper.version or self.keeper.queue.waiting)
        try:
            missing, removed, notes = self.keeper.checkout.run(version, resumes=resumes)
            print(f"Went back to version {version if ':' in version else self.keeper.version}.")
        except Refusal as e:
            found = e.is_absence and other_histories.find_version(self.keeper.ask, version)
            if not found:
                raise
            lineage, number = found
            missing, removed, notes = self.keeper.checkout.run(number, lineage=lineage)
            print(f"Went back to version {number} of history {lineage[:other_histories.ID_SHOWN]}, which was "
                  "recorded for this path and is not attached to this file.")
        if version == "head" and had_version and (other := other_histories.find_other_run(self.keeper.ask)):
            print(f"  This kernel was there already. For the variables of its other run, as before a restart, "
                  f"run `%reitos checkout {other}`.")
        if removed:
            print("  removed: " + ", ".join(removed))
        for name, why in missing.items():
            if self.keeper.checkout.recovery.unloaded.predates_gpu_error(name):
                print(f"  {name} returns with the next cell, as it was saved before the CUDA error")
            else:
                print(f"  {name or 'The state of the process'} is missing: {why}")
        for note in notes:
            print(f"  {note}")

    def do_restart(self, *words):
        from reitos.state.idling import restart
        if words not in ((), ("--force",)):
            raise UsageError("%reitos restart [--force]")
        restart.request(self.keeper.shell, self.keeper.idle, self.keeper.checkout.settled, bool(words))
        print("The kernel restarts after this cell, and keeps its variables.")

    def do_release(self):
        from reitos.state.idling import restart
        restart.release(self.keeper.shell, self.keeper.idle, self.keeper.checkout.settled)
        print("The kernel now sleeps, which frees its GPU memory. The next cell restores its variables.")

    def do_undo(self, *words):
        from reitos.state.restoring import undo
        if words not in ((), ("--last-change",)):
            raise UsageError("%reitos undo [--last-change]")
        print(*undo.undo_cell(self.keeper.checkout, skips_unchanged=bool(words)), sep="\n")

    def do_restore(self, version, name, *more):
        from reitos.state.restoring import recompute, single_variables
        if recompute.running:
            raise UsageError("a cell that restored variables cannot be repeated")
        print(*single_variables.restore_variables(self.keeper.checkout, version, [name, *more]), sep="\n")

    def do_resume(self):
        self.report_choice("resume")

    def do_fresh(self):
        self.report_choice("fresh")

    def report_choice(self, choice):
        """reitos.kernel.first_request has acted on it before the cell started."""
        if self.keeper.first_request.choice != choice:
            raise UsageError(message("already-started"))
        self.keeper.notices.show_pending()

    def do_continue(self, *words):
        self.keeper.autosave.run_magic(*words)

    def do_drill(self, *words):
        self.keeper.drills.run_magic(*words)

    def do_open(self, *words):
        from reitos.autosave import NotResumable
        from reitos.autosave.records import command
        from reitos.autosave.continuing import continuation
        request = command.parse_words(words)
        if request is None or request.dry_run:
            raise UsageError(command.OPEN_USAGE)
        found = self.keeper.autosave.savepoints.choose(request.version, False)
        if found is None:
            raise UsageError("there is no savepoint to open; `%reitos log` lists those of earlier runs")
        try:
            print(*continuation.open_savepoint(self.keeper.checkout, found, request), sep="\n")
        except NotResumable as error:
            raise UsageError(message("savepoint-not-opened", why=error)) from None
        if found.inexact or not found.obstacle:
            self.keeper.status_file.unfinished.offer_opened(found)

    # ---- devices: src/kernels/shim/kernel_need.c reads these lines before the kernel does ----

    def do_need(self, *words):
        resource_requests.require_granted("need", words)
        print(f"Cells now request {' '.join(words)}." if words else "Cells now request no resources.")

    def do_hold(self, *words):
        resource_requests.require_granted("hold", words)
        print("Held resources were released." if words[:1] == ("off",) else held())

    def do_devices(self):
        resource_reports.show_devices(self.data)

    def do_usage(self, *words):
        resource_reports.show_usage(self.data, words)

    # ---- what could not be saved ----

    def do_recompute(self, *words):
        from reitos.state.restoring import recompute, recompute_risks
        yes, names = options(words, "--yes", False)
        if not names:
            raise UsageError("%reitos recompute NAME...; %reitos status lists what is missing")
        self.keeper.notices.show_pending()  # in a later cell, they would report the variables as still missing
        partial = recompute.partial_variables(self.keeper.shell, self.keeper.changes)
        try:
            plan = recompute.plan(names, self.ask, partial)
            if yes:
                k = self.keeper
                if risks := recompute_risks.describe(plan):
                    print(f"Running the cells of {', '.join(plan.names)} again.", *risks, sep="\n")
                verdicts = recompute.run(plan, k.shell, k.cells.source, k.ask, k.checkout)
                k.recovery.on_recomputed(plan.names, [c.count for c in plan.cells], verdicts)
                self.recomputed(plan, verdicts)
            else:
                self.tell_plan(plan, recompute_risks.describe(plan))
        except recompute.NoPlan as e:
            raise UsageError(f"{', '.join(names)} cannot be recomputed: {e}") from None

    def tell_plan(self, plan, risks):
        print(f"To recompute {', '.join(plan.names)}, {plural(len(plan.cells), 'cell')} would run"
              + (f", starting from version {plan.base}:" if plan.base else ":"))
        for c in plan.cells:
            lines = c.source.strip().splitlines()
            print(f"  [{c.count}] {c.seconds:8.3f} s  {lines[0][:80]}"
                  + (f"  (and {plural(len(lines) - 1, 'line')} more)" if len(lines) > 1 else ""))
        for gap in plan.gaps:
            print(f"Omitted because no version records it: {gap}")
        print(f"Predicted time: {plan.seconds:.3f} s.")
        if risks:
            print(*risks, "Running them again can overwrite data or give another result. Copy the files that "
                  "you need first.", sep="\n")
        else:
            print("No side effects were seen: no file written, no program started, no connection made.")
        if "network" in plan.effects:
            from reitos.state.restoring import creating_statement
            sources = [self.keeper.shell.transform_cell(c.source) for c in plan.cells]
            for statement in filter(None, (creating_statement.find(name, sources) for name in plan.names)):
                print(f"To create a client without repeating its requests, run only: {statement}")
        if present := [name for name in plan.names if name in self.keeper.shell.user_ns]:
            print(f"These are replaced as a whole, with any parts that were restored: {', '.join(present)}.")
        print("Other variables will not change. "
              f"To run the cells: %reitos recompute {' '.join(plan.names)} --yes")

    def recomputed(self, plan, verdicts):
        said = {"equal": "equal to the current value", "different": "DIFFERENT from the previous value",
                "unknown": "there is nothing to compare it with"}
        has_changed = any(verdicts[name] == "different" for name in plan.names)
        for name in plan.names:
            print(f"{name} is recomputed: {said[verdicts.pop(name)]}")
        for verdict in ("equal", "different"):
            names = [n for n, v in verdicts.items() if v == verdict]
            if names:
                print(f"  made by the same cells, and {verdict}: " + ", ".join(names))
        if has_changed:
            print("To get the previous values back, run %reitos undo.")

    # ---- what is saved ----

    def do_forget(self, *words):
        sources, rest = options(words, "--sources", False)
        force, rest = options(rest, "--force", False)
        if len(rest) != 1:
            raise UsageError("%reitos forget NAME|VERSION [--sources] [--force]")
        what, shell = rest[0], self.keeper.shell
        if not what.isidentifier() or what == "head":
            a = self.ask("forget", version=what)
            print(f"version {a['version']} is erased; {size(a['freed'])} freed")
            self.tell_rest(a)
            return
        a = self.ask("forget", name=what, sources=bool(sources), force=bool(force))
        also = [*self.results(what, shell), *a["lost"]]
        ambient.excluded.update([what, *also])
        if type(value := shell.user_ns.get(what)) is str:
            known_keys.erase(value)
        if sources:
            self.blank(what, shell)
        print(f"{what} is erased from {plural(a['versions'], 'version')}; {size(a['freed'])} freed.\n"
              "It is still in this kernel, and not saved from now on"
              f"{' (nor ' + ', '.join(also) + ')' if also else ''}.")
        said = {"held": "its objects are STILL STORED as part of",
                "unreadable": "damaged versions that were left unchanged",
                "mentioned": "cell source that mentioned it was erased in versions" if sources else
                             "cell source still mentions it (use --sources to erase it) in versions"}
        for key, text in said.items():
            if a[key]:
                print(f"  {text}: " + ", ".join(map(str, a[key])))
        if isinstance(shell.user_ns.get(what), (str, bytes, int, float)):
            print("  copies of this value in other variables are not detected; forget those too")
        if a["elsewhere"]:
            n = plural(a["elsewhere"], "chunk")
            print(f"  identical bytes remain as part of other data: {n}")
        self.tell_rest(a)

    def tell_rest(self, a):
        print(message("forget-leaves-copies"))
        if a["remains"]:
            print(f"  ITS BYTES MAY STILL BE ON THE DISK: {a['remains']}.\n"
                  "  Once that is resolved, run `reitos store gc --exact` to erase them.")

    def results(self, name, shell):
        """Of cells, that are the same object."""
        ns = shell.user_ns
        return [n for n, v in list(ns.items())
                if name in ns and v is ns[name] and re.fullmatch(r"_\d+", str(n))]

    def blank(self, name, shell):
        """In the inputs that the next version would hold again."""
        word, ns = re.compile(rf"(?<!\w){re.escape(name)}(?!\w)"), shell.user_ns
        for i, source in enumerate(ns.get("_ih", ())):
            if word.search(source):
                ns["_ih"][i] = ns[f"_i{i}"] = ""

    def do_exclude(self, *names):
        for name in names:
            if not name.isidentifier():
                raise UsageError(f"{name} is not a valid variable name")
        ambient.excluded.update(names)
        secret_values.included.difference_update(names)
        if ambient.excluded:
            print("Excluded from saving: " + ", ".join(sorted(ambient.excluded)))
        else:
            print("No variables are excluded.")

    def do_include(self, *names):
        secrets = set(names) - ambient.excluded
        ambient.excluded.difference_update(names)
        secret_values.included.update(secrets)
        self.do_exclude()
        if secrets:
            print("Saved to disk even if they hold secrets: " + ", ".join(sorted(secret_values.included)))

    def do_off(self):
        self.keeper.saver.state.switch(on=False)
        print("Saving is off; existing versions are kept. Run `%reitos on` to enable it.")

    def do_keep(self, how="on"):
        if how not in ("on", "off"):
            raise UsageError("%reitos keep [on|off]")
        ambient.kept = how == "on"
        print("This kernel will keep running while idle." if ambient.kept else
              "This kernel may sleep while idle; the next request wakes it.")

    def do_on(self):
        self.keeper.saver.state.switch(on=True)
        print("Saving is on.")


def held():
    """What `%reitos hold` keeps, in words."""
    found = lent()
    what = found["devices"] + [f"core {n}" for n in found["cores"]]
    until = time.strftime("%H:%M:%S", time.localtime(found["until"]))
    return f"{', '.join(what) or 'Memory'}: held until {until}, even between cells"


def register(shell, keeper, why="", data="", commands=None):
    """Makes %reitos known to a shell. `keeper`: reitos.kernel.kernel.KernelKeeper, or None and the reason.
    `data`: the data folder. `commands`: of a subclass of Commands."""
    commands = commands or Commands(keeper, why, data)

    def reitos(line):
        commands(line)

    reitos.__doc__ = __doc__
    MAGIC.install(shell.register_magic_function, reitos, "line", "reitos")
    resource_requests.register(shell)
    if keeper is not None:
        stale.register(keeper)
