"""What runs in a kernel so that its state is kept: each cell is followed by a save, and a process that
replaces one that crashed begins with what was saved last.

`keeper` is the kernel's Keeper once attach() has been called. Nothing in here may disturb a cell: an
error is written to the kernel's log, and the version counts as not saved.

Threads: all of it runs on the kernel's loop, or in a cell of the main thread; a hook that a cell of a
subshell calls only leaves a note for the loop.
"""

import _signal  # signal's functions make enumerations of all that they are given
import asyncio
import contextlib
import contextvars
import inspect
import os
import random
import signal
import sys
import threading
import time
import traceback
from io import open  # the notebook may wrap the builtin one

from reitos import _state, gate, magics, state
from reitos.state import ambient, device_memory, patches, settings, tensors
from reitos.state.changes import Changes
from reitos.state.checkout import Held
from reitos.state.channel import Closed, Descriptor, close_all, memory_file, read_json, seal, sealed_json
from reitos.state.coalesce import Coalescer, SaveTooLarge, can_share_save
from reitos.state.effects import Watch, compiled
from reitos.state.idle import Idle, woken
from reitos.state.late import OBJECTS_MIN, Late
from reitos.state.link import WELCOME_S, Link, Refusal
from reitos.state.mark import Mark
from reitos.state.mentions import MAY_LOOK, Looks
from reitos.state.record import Background, Cell, Savepoint, text_of
from reitos.state.restored import Restored, missing_of, shown
from reitos.state.status_file import StatusFile

RESTORE_S = 60     # for a daemon that may be starting, too, and has what is to be restored
ROOM_S = 30        # for a daemon that does not keep up with our saves
REPLY_S = 0.1      # for the threads of ipykernel to send what the cell has said
WAITING_MAX = 64   # saves under way
LOOK_S = 0.25      # after a cell, until all names are compared; four times as long after each time,
LOOK_MAX_S = 300   # up to this
DEFER_POLL_S = 0.02  # between checks whether a deferred save must be captured
LARGE_S = 300      # for a large save to become durable
MEMORY_SHARE = 0.05
UNSAVED_MAX = 100  # of which the reasons are kept
NOTES_MAX = 20     # sentences in a record
PAUSE_S = 0.005    # for requests and threads, between slices of making what was restored
SETTLE_S = 0.03    # ipykernel loses an interrupt that comes just before the cell's own code
LOOKING = ("complete_request", "inspect_request", "comm_open", "comm_msg", "comm_close", "debug_request")
EVENTS = "pre_execute", "post_execute", "pre_run_cell", "post_run_cell"
FEATURE = "reitos state"  # in kernel_info: tells the shim that a restart restores

keeper = None


class Save:
    """A version that the daemon has not confirmed yet. `base`: the save that it tells differences from, 0 for
    what was restored, None when it is whole; `covered`: all names were looked at."""

    def __init__(self, seq, base, covered, cell, notes, record, image):
        self.seq, self.base, self.covered, self.cell, self.notes = seq, base, covered, cell, notes
        self.files = Descriptor(record), Descriptor(image)
        self.bytes = os.fstat(image).st_size

    def close(self):
        for f in self.files:
            f.close()


def memory_limit():
    """Bytes that this process may use: the machine's, or its control group's if that is less."""
    with open("/proc/meminfo") as f:
        found = [int(line.split()[1]) * 1024 for line in f if line.startswith("MemTotal:")]
    with open("/proc/self/cgroup") as f:
        groups = [line.rstrip("\n").split(":", 2) for line in f]
    for number, names, path in groups:
        if number == "0":
            file = f"/sys/fs/cgroup{path}/memory.max"
        elif "memory" in names.split(","):
            file = f"/sys/fs/cgroup/memory{path}/memory.limit_in_bytes"
        else:
            continue
        with contextlib.suppress(OSError, ValueError), open(file) as f:
            found.append(int(f.read()))
    return min(found)


class Keeper:
    """Saves the state of one kernel, and restores it. `version` is the last one that is durable."""

    def __init__(self, app, path, restore, log):
        from tornado.ioloop import IOLoop
        self.app, self.shell, self.restore, self.log_fd = app, app.shell, restore, log
        self.loop = IOLoop.current().asyncio_loop
        self.kernel = os.environ.get("REITOS_KERNEL_ID", "")
        self.process = os.urandom(16).hex()
        self.link = Link(path, self.loop, self.hello, self.hear, self.log)
        self.lineage = self.version = self.image = None
        self.looked = None     # with `image`: names that its cell may have changed, None for all
        self.unread = None     # why the daemon could not read what was to be restored
        self.seq = 0
        self.waiting = {}      # Save by seq, oldest first
        self.limit = None      # bytes of them
        self.unsaved = []      # (count of the cell, why)
        self.lost = []         # sentences for the next record
        self.notices = []      # (text, loud) for the next cell
        self.restored = None
        self.damaged = None    # {name: why} of large arrays that were restored; None: not known yet
        self.alone = False  # no other node had the last version when it was saved
        self.complaint = None  # why saves fail, as the user knows already
        self.source, self.due, self.began, self.interrupted = "", None, None, None
        self.count = 1         # of the cell that runs, or of the next; IPython counts on before or after it
        self.behind = 0, -1, ""  # first and last cell that no version is known to have, source of the last
        self.off = False       # nothing is saved, at the user's wish
        self.moved = 0         # seq of the move when it was checked out, and nothing saved since
        self.changes = Changes(self.shell.user_ns, os.environ.pop("REITOS_STATE_PAGES", "") != "off")
        self.ran = []          # what has run since the last save: sources, None for what is not known
        self.busy = self.silent = False  # a cell runs; it does so without telling
        self.covered = True    # all names have been compared since the last cell
        self.held = Held()
        self.last = None       # the last Cell that was saved
        self.look_begin = float(os.environ.pop("REITOS_STATE_LOOK", LOOK_S))
        self.look_timer, self.look_after = None, self.look_begin
        self.late_min = int(os.environ.pop("REITOS_STATE_LATE", OBJECTS_MIN))
        self.mark = Mark(os.environ.pop("REITOS_BEGAN", ""), restore)
        self.watch = Watch(self.shell)
        self.slept = os.environ.pop("REITOS_SLEPT", None)  # for so many seconds, not crashed
        self.idle = None
        self.coalescer = Coalescer()
        self.may_coalesce = os.environ.pop("REITOS_STATE_COALESCE", "") != "off"
        self.gpu_epoch = None  # gate.epoch() before the first cell that is not captured yet
        self.deferred = False  # completed cells have large changes that are not captured yet
        self.stopping = False  # a shutdown was requested
        self.last_looked = None  # `looked` of the last record with state
        self.durable_cell = None  # count of the last cell whose changes are all durable
        self.status_file = StatusFile(self)

    # ---- what a user may ask ----

    def status(self):
        if self.on_loop():
            self.link.take_in()
        return {"lineage": self.lineage, "version": self.version, "connected": self.link.welcomed,
                "under_way": [(s.cell.count, s.bytes) for s in self.waiting.values() if not s.cell.coalesced],
                "durable_cell": self.durable_cell,
                "unsaved": list(self.unsaved), "complaint": self.complaint, "off": self.off,
                "covered": self.covered, "alone": self.alone, "missing": missing_of(self.changes.report)}

    def ask(self, what, **arguments):
        """See Link.ask()."""
        if not self.on_loop():
            raise Refusal("this command is not available in a subshell or thread; run it in a cell")
        if self.writing_large():  # the daemon answers in order, which may exceed the usual timeout
            self.durable(self.seq, LARGE_S)
        return self.link.ask(what, **arguments)

    def load_version(self, version, shell=None, here=None, names=(), **options):
        """(the daemon's answer, report) of a version that is loaded as state.load() does it. Of the dict
        `names`, which is the state of version `here`, those stay that are the same in both."""
        answer, image = self.ask("checkout", version=version, here=here)
        try:
            if not image:
                raise Refusal("the daemon sent no state")
            stay = {n: names[n] for n in answer["same"] if n in names}
            return answer, state.load(image[0], self.shell.user_ns, shell, packs=image[1:], stay=stay,
                                      **options)
        finally:
            close_all(image)

    def stand_at(self, version):
        """The names are those of another version, and the next save tells differences from it."""
        self.seq += 1
        self.version, self.moved, self.covered = version, self.seq, False
        if self.restored is not None:
            self.restored.past, self.restored.report = True, {}
        self.behind = 0, -1, ""
        self.durable_cell, self.last_looked = None, []
        self.ran.clear()
        if not self.link.welcomed:
            return  # it is told after the next welcome
        try:
            self.link.channel.send({"op": "at", "version": version, "seq": self.seq})
        except (Closed, OSError) as e:
            self.link.lose(str(e))

    def recomputed(self, names, cells, verdicts):
        """For %reitos status, and for the next version."""
        for name in names:
            if self.restored is not None and name in self.restored.report:
                self.restored.report[name] = "recomputed-" + verdicts[name], None
            self.lost.append(f"{name} was recomputed ({verdicts[name]}) by the cells {cells}")

    def savepoint(self, wait):
        """See reitos.savepoint()."""
        if not self.link.mine() or threading.current_thread() is not threading.main_thread():
            raise RuntimeError("savepoint() must be called from the main thread of the kernel")
        if self.off:
            raise RuntimeError("saving is off; run `%reitos on` to enable it")
        seq, unsaved = self.seq + 1, len(self.unsaved)
        self.ran.append(self.source)
        with self.running(), self.shielded():
            self.save(Savepoint(self.source, self.began, self.count, self.shell))
        if wait and not self.durable(seq, wait):
            raise RuntimeError("the version is not durable yet: the daemon does not answer")
        if len(self.unsaved) > unsaved:
            raise RuntimeError(f"the version was not saved: {self.unsaved[-1][1]}")
        return self.version if wait else None

    @contextlib.contextmanager
    def running(self):
        """For a state in which this cell is not done."""
        after = self.shell.execution_count
        self.shell.execution_count = self.count
        try:
            yield
        finally:
            self.shell.execution_count = after

    def durable(self, seq, seconds):
        """Waits until a save is, or has failed."""
        deadline = time.monotonic() + seconds
        while seq in self.waiting:
            if not self.link.reach() or not self.link.channel.wait(deadline - time.monotonic()):
                return False
            self.link.take_in()
        return True

    # ---- start ----

    def start(self):
        """Connects, restores, and takes its place in the shell. FileNotFoundError: there is no daemon."""
        with contextlib.suppress(Closed):
            if self.restore:
                self.link.arrive(time.monotonic() + RESTORE_S)
            elif self.link.reach(FileNotFoundError):
                self.link.arrive(time.monotonic() + WELCOME_S)
        if self.link.refused:
            return
        if self.restore:
            gate.set_save_pending(True)
            try:
                self.begin_restored()
            finally:
                gate.set_save_pending(False)
        if not self.link.welcomed:
            self.link.lose("the daemon does not answer")
        self.take_place()
        self.status_file.record_restore()
        self.status_file.publish()

    def take_place(self):
        self.count = self.shell.execution_count
        self.idle = Idle(self)
        self.take_callbacks()
        handlers = self.app.kernel.shell_handlers
        handlers["execute_request"] = self.to_the_end(handlers["execute_request"])
        for kind in ("comm_open", "comm_msg", "comm_close"):  # they run code of the notebook
            if kind in handlers:
                handlers[kind] = self.watched(handlers[kind])
        for table in handlers, getattr(self.app.kernel, "control_handlers", {}):
            if "shutdown_request" in table:
                table["shutdown_request"] = self.after_flush(table["shutdown_request"])
        if self.changes.late is not None:
            for table in handlers, getattr(self.app.kernel, "control_handlers", {}):
                table.update({kind: self.with_names(table[kind]) for kind in LOOKING if kind in table})
            self.loop.call_later(self.look_begin, self.make_some)
        os.register_at_fork(after_in_child=self.leave)
        cls = type(self.app.kernel)
        plain = cls.kernel_info

        def kernel_info(kernel):
            restored = random.getstate()  # IPython draws its tip of the day
            info = dict(plain.fget(kernel))
            random.setstate(restored)
            if self.link.accepted and not self.link.refused:
                info["supported_features"] = [*info.get("supported_features", ()), FEATURE]
            return info

        cls.kernel_info = property(kernel_info)

    def callbacks(self):
        for event in EVENTS:
            yield event, getattr(self, "on_" + event)
        yield "post_execute", self.idle.on_post_execute

    def take_callbacks(self):
        """Whether any were missing."""
        events = self.shell.events
        missing = [(event, f) for event, f in self.callbacks() if f not in events.callbacks[event]]
        for event, f in missing:
            events.register(event, f)
        return bool(missing)

    def to_the_end(self, handler):
        """A cell may clear IPython's callbacks, and ours with them."""
        async def handle(*args):
            try:
                found = handler(*args)
                return await found if inspect.isawaitable(found) else found
            finally:
                if self.on_loop() and self.take_callbacks() and self.busy and not self.silent:
                    self.on_post_run_cell(None)
                    self.due.error = None
        return handle

    def watched(self, handler):
        def handle(*args):
            busy = self.busy  # to IPython it is an execution
            self.beside_cells()
            try:
                return handler(*args)
            finally:
                self.busy = busy
        return handle

    def beside_cells(self):
        """Code runs that is no cell's: look() finds what it changes, also in what was restored."""
        if self.last is None and self.behind[0] > self.behind[1]:  # a lost cell would count as saved
            self.last = Savepoint(self.shell.user_ns["_ih"][-1], None, self.count - 1, self.shell)
            self.context = contextvars.copy_context()
        self.changes.foreign.clear()
        self.look_after = self.look_begin
        self.look_soon()

    def with_names(self, handler):
        def handle(*args):
            self.need_all()
            return handler(*args)
        return handle

    def begin_restored(self):
        self.restore = False
        if self.image is None and self.version is None and self.link.welcomed and not self.unread:
            if self.slept is None:
                self.tell("The kernel crashed before any of its state was saved. It starts empty.", True)
            return
        self.restored = self.load()
        # Only a savepoint holds the source of a cell that the saved execution count does not include.
        if len(self.shell.user_ns.get("_ih", ())) > self.shell.execution_count:
            self.restored.savepoint_cell = self.shell.execution_count
        self.restored.lost = self.lost_cells()
        if self.slept is not None:
            self.restored.how = woken(self.slept)
        if ambient.excluded:
            names = ", ".join(sorted(ambient.excluded))
            self.restored.notes.append(f"Excluded from saving: {names}")
        self.tell(self.restored.text(), bool(self.restored.error))
        missing = self.restored.missing()
        if self.restored.error:
            self.lost.append(f"the state before could not be restored: {self.restored.error}")
        elif missing:
            self.lost.append("missing since the process was restored: " + ", ".join(sorted(missing)))
        if self.damaged is not None:
            self.tell_damaged()

    def lost_cells(self):
        """(first, last, source of the last) of the cells that were running, or done but not durable, when the
        process ended. Their numbers count as used."""
        if self.mark.before is None:
            return None
        saved, (count, first, last, source) = self.shell.execution_count, self.mark.before
        self.shell.execution_count = self.count = max(saved, count + 1)
        ambient.number_inputs(self.shell, last, source)
        if last >= saved:
            self.behind = min([n for n in first if n >= saved], default=saved), last, source
        self.mark.set_cell(self.count - 1, *self.behind)  # this process may end before it has said so
        return self.behind if last >= saved else None

    def load(self):
        if self.image is None:
            why = self.unread or "the daemon sent no state"
            return Restored(self.version, error=why if self.link.welcomed else "the daemon does not answer")
        notes, image = [], self.image
        self.image = None
        try:
            late = self.load_late(image, notes)
            report = late.report if late else state.load(image[0], self.shell.user_ns, self.shell, notes,
                                                         packs=image[1:], changes=self.changes)
            restored = Restored(self.version, report, notes)
            restored.mapped = len(image) > 1
            if late:
                restored.left, late.made = late.left, self.made_late
            if self.looked is not None:
                restored.doubt(self.looked)
            return restored
        except BaseException as e:
            self.log_error("the state is not restored")
            return Restored(self.version, error=text_of(e))
        finally:
            close_all(image)

    # ---- a large state is made bit by bit ----

    def load_late(self, image, notes):
        """A Late that has begun; None: the state is small."""
        held = _state.late(image[0], self.shell.user_ns, tuple(image[1:]), self.changes.buffers, self.late_min)
        if held is None:
            return None
        late = Late(held, self.shell, self.changes)
        try:
            late.begin(notes)
        except BaseException:
            late.close()
            raise
        return late

    def make_some(self):
        """What was restored, while there is nothing else to do."""
        late = self.changes.late
        if late is None:
            return
        pause = PAUSE_S
        if not self.busy and self.due is None:
            with self.shielded():
                try:
                    late.some()
                except BaseException:
                    self.log_error("cannot load part of the restored state")
                    pause = LOOK_MAX_S
        self.loop.call_later(pause, self.make_some)

    def need_all(self):
        """For whoever looks at names in a way that is not foreseen."""
        if self.changes.late is not None:
            self.changes.late.all()

    def made_late(self, name, value, why):
        said = tensors.take_notes()
        if why is None:
            self.watch.restored(name, value)
        elif shown(name):
            why = why.removeprefix(f"{name}: ")
            said.append(f"{name} is missing: {why}. Run `%reitos recompute {name}` to rebuild it.")
            self.lost.append(f"missing since the process was restored: {name}")
        for text in said:
            self.show(text, False) if self.busy else self.tell(text)

    # ---- the daemon ----

    def hello(self):
        version = ".".join(map(str, sys.version_info[:3]))
        return {"op": "hello", "kernel": self.kernel, "process": self.process, "pid": os.getpid(),
                "restore": self.restore, "head": self.version or 0, "python": version,
                "abi": sys.implementation.cache_tag, "format": 1}

    def hear(self, message, files):
        op, seq = message.get("op"), message.get("seq")
        if op == "welcome":
            self.on_welcome(message, files)
        elif op == "refused":
            for save in self.waiting.values():
                save.close()
            self.waiting.clear()
            self.complaint = self.link.refused
            self.tell(f"State is not saved any more: {self.complaint}.", True)
        elif op == "saved" and seq in self.waiting:
            self.version, self.complaint, self.moved = message.get("version"), None, 0
            self.alone = message.get("alone", False)
            if self.restored is not None:
                self.restored.past = True
            save = self.waiting.pop(seq)
            save.close()
            self.note_durable(save)
        elif op == "flush":
            self.coalescer.urgent = self.deferred
        elif op == "failed" and seq in self.waiting:
            self.drop(seq, message.get("reason", ""))
        elif op == "checked":
            self.damaged = message.get("damaged", {})
            if self.restored is not None:
                self.tell_damaged()
        elif op == "rewritten":  # a name was erased from the versions
            self.changes.forget()
        close_all(files)
        self.status_file.publish()

    def note_durable(self, save):
        if not save.cell.coalesced:
            self.durable_cell = save.cell.count - (not save.cell.done)
            self.behind = max(self.behind[0], self.durable_cell + 1), *self.behind[1:]
            self.coalescer.note_durable(save.seq)

    def tell_damaged(self):
        """Large arrays that were restored have been compared with their digests."""
        self.restored.mapped = False
        for name, why in self.damaged.items():
            self.restored.report[name] = "damaged", why
            self.tell(f"{name} is DAMAGED on disk and was restored with wrong values: {why}. Recompute it or "
                      "check out an earlier version.", True)

    def on_welcome(self, message, files):
        self.lineage, self.unread = message.get("lineage"), message.get("failed")
        self.coalescer.enabled = self.may_coalesce and message.get("coalesce", False)
        if self.deferred and self.coalescer.enabled:
            self.link.channel.send({"op": "deferred", "active": True})
        known = message.get("seq") or 0
        if known < self.moved:  # the daemon has been another since then
            self.link.channel.send({"op": "at", "version": self.version, "seq": self.moved})
        else:
            self.version = message.get("head")
            self.moved *= known == self.moved
        if len(files) > 1 and self.restore:
            record = read_json(files.pop(0))
            self.image = files[:]
            files.clear()
            self.looked = None if message.get("covered") else record.get("looked")
        for save in list(self.waiting.values()):
            if save.seq <= (message.get("seq") or 0):
                self.waiting.pop(save.seq).close()
                self.note_durable(save)
            else:
                self.transmit(save)

    # ---- cells ----

    def on_loop(self):
        with contextlib.suppress(RuntimeError):
            return asyncio.get_running_loop() is self.loop
        return False

    def leave(self):
        """In a process that the notebook has forked: the channel is its parent's."""
        if self.changes.late is not None:
            self.changes.late.forked()
        if self.link.channel is not None:
            self.link.channel.close()
        for save in self.waiting.values():
            save.close()
        with contextlib.suppress(ValueError):
            for event, f in self.callbacks():
                self.shell.events.unregister(event, f)

    def on_pre_execute(self):
        """The next cell is here: what the last one left is saved first."""
        if not self.on_loop():
            return
        if self.silent:
            self.ran.append(None)
        self.busy = self.silent = True
        device_memory.reset_limits()
        request = self.app.kernel.get_parent("shell")
        if self.due is not None:
            self.save_due(self.coalesce if can_share_save(request) else None)
        if not self.deferred:
            self.gpu_epoch = gate.epoch()
        self.mark.set_request((request.get("header") or {}).get("msg_id", "-"))

    def on_post_execute(self):
        if self.silent and self.on_loop():
            self.busy = False
            self.beside_cells()

    def on_pre_run_cell(self, info):
        self.source, self.began = info.raw_cell, (time.time(), time.monotonic())
        self.silent = False
        if self.changes.late is not None:
            self.changes.late.passive = bool(magics.ONLY.fullmatch(info.raw_cell))
        if info.store_history and self.on_loop():
            first, last, _ = self.behind
            if not magics.ONLY.fullmatch(info.raw_cell):
                self.behind = first if first <= last else self.count, self.count, info.raw_cell
            self.mark.set_cell(self.count, *self.behind)
        if self.interrupted is not None and time.monotonic() - self.interrupted < 0.1:
            threading.Timer(SETTLE_S, os.kill, (self.link.pid, signal.SIGINT)).start()
        self.interrupted = None
        if info.store_history:  # VS Code hides the output of its own requests
            notices, self.notices = self.notices, []
            for text, loud in notices:
                self.show(text, loud)
        with contextlib.suppress(Exception):
            source = getattr(info, "transformed_cell", None) or info.raw_cell
            patches.about_to_run(source, self.shell.user_ns)
            settings.about_to_run(source, self.shell)
        self.watch.begin(info)

    def on_post_run_cell(self, result):
        self.watch.end(result)
        if self.changes.late is not None:
            self.changes.late.passive = False
        try:
            source = result.info.raw_cell if result else self.source
            if self.on_loop():
                self.busy = False
            if not magics.ONLY.fullmatch(source):
                self.ran.append(source)
            if source.strip() and not self.off and not magics.ONLY.fullmatch(source):
                self.due = Cell(source, self.began, result, self.shell)
                gate.set_save_pending(True)
                later = self.loop.call_soon if self.on_loop() else self.loop.call_soon_threadsafe
                later(self.save_due, self.defer)
            self.count = self.shell.execution_count
            self.status_file.publish()
            if result is not None and isinstance(result.error_in_exec, NameError) and self.on_loop():
                self.hint(getattr(result.error_in_exec, "name", None))
        except Exception:
            self.log_error("a cell is not saved")

    def hint(self, name):
        """The notebook may have had this name before it was opened again, or its kernel restarted."""
        if self.changes.late is not None and name in self.changes.late.left:
            self.need_all()  # it was asked for in a way that nobody has foreseen
            self.show(f"{name} had not been loaded yet and is available now: run the cell again.", True)
            return
        if self.writing_large():
            return  # the hint is not worth the wait
        with contextlib.suppress(Refusal, Closed):
            known = self.ask("log", limit=1)[0]
            v = max((v for branch, v in known["branches"].items() if branch != known["branch"]), default=None)
            if v is not None and any(n["name"] == name for n in self.ask("show", version=v)[0]["names"]):
                self.show(f"{name} is in version {v} of this notebook, from another run of its kernel: "
                          f"run `%reitos checkout {v}` to restore that state.", False)

    def save_due(self, postpone=None):
        """`postpone(cell)` is called instead of a large save that may be deferred."""
        cell, self.due = self.due, None
        gate.request_restore(False)
        if cell is None or self.link.refused or not self.link.mine():
            gate.set_save_pending(False)
            return
        with self.shielded():
            try:
                self.let_reply_go()
                awaits_gpu = self.awaits_gpu()
                if not (postpone and (awaits_gpu or self.may_defer())):
                    self.save(cell)
                elif awaits_gpu or self.deferred or not self.save(cell, self.coalescer.large_bytes):
                    self.set_deferred(True)
                    postpone(cell)
                    return
                device_memory.refresh_mirrors()
            except BaseException as e:  # a reducer of the notebook may raise anything
                self.log_error(f"cell [{cell.count}] is not saved")
                self.not_saved(cell, text_of(e))
            finally:
                gate.set_save_pending(self.due is not None)
                self.status_file.publish()

    def let_reply_go(self):
        """The reply and the output are sent by threads of ipykernel's, which wait for the interpreter while
        we encode. In version 7 the reply passes their loop three times."""
        sent = threading.Event()
        self.app.iopub_thread.schedule(sent.set)
        shell = getattr(self.app, "shell_channel_thread", None)
        if shell is not None:
            passed = threading.Event()

            def again(n):
                shell.io_loop.add_callback(again, n - 1) if n else passed.set()

            again(4)
            passed.wait(REPLY_S)
        sent.wait(REPLY_S)

    def code(self):
        """What has run since the last save and may have changed something, as one code object; None where
        that is not known. To print a value may run code of the notebook. look() finds what that changes, but
        not in what was restored and never compared."""
        if None in self.ran:
            return None
        try:
            source = "\n".join(map(self.watch.transformed, self.ran))
            looks = MAY_LOOK.search(source) and False not in self.changes.foreign.values()
            return compiled(source, Looks(self.shell.user_ns)) if looks else compiled(source)
        except (SyntaxError, ValueError, TypeError, RecursionError):  # of a transformer, too
            return None

    def names(self):
        found, late = state.collect(self.shell.user_ns, self.shell), self.changes.late
        return found if late is None else late.among(found)

    def captured(self):
        """Names, and what belongs to the process."""
        return self.names(), ambient.capture(self.shell)

    def save(self, cell, max_bytes=None):
        """False: nothing was done, because `max_bytes` or more have changed."""
        if not self.room(self.coalescer.size if max_bytes or self.stopping else 0):
            self.not_saved(cell, "the daemon does not keep up")
            return True
        image, whole, started = memory_file("state"), self.changes.whole, time.monotonic()
        try:
            cell.names = self.watch.fields()
            looked = self.changes.save(*self.captured(), image, self.code(), None if whole else max_bytes)
            self.send(cell, image, whole, looked, started)
        except SaveTooLarge:
            os.close(image)
            return False
        except BaseException:
            os.close(image)
            self.changes.forget()
            raise
        self.ran.clear()
        self.last, self.look_after = cell, self.look_begin
        self.context = contextvars.copy_context()  # options of NumPy are in it
        self.look_soon()
        return True

    def send(self, cell, image, whole, looked, started):
        """Takes the image over. `whole`: it needs no other; `looked`: names that were compared, None: all."""
        seal(image)
        self.held.saw(self.changes.report, self.shell.user_ns, cell)
        self.status_file.record_capture()
        notes, self.lost = self.lost, []
        record = {**cell.record(notes), **cell.names}
        if looked is not None:
            record["looked"] = sorted({*looked, *self.untouched()})
        if self.changes.again:
            record["restored"] = sorted(self.changes.again)
        if self.coalescer.cells:
            record["includes"] = self.coalescer.cells
        self.covered, self.last_looked = looked is None, record.get("looked")
        save = self.enqueue(cell, notes, record, image, whole)
        self.coalescer.note_captured(save.seq, save.bytes, started)
        self.set_deferred(False)

    def enqueue(self, cell, notes, record, image, whole):
        record = sealed_json(record)
        base, self.seq = None if whole else self.seq, self.seq + 1
        save = self.waiting[self.seq] = Save(self.seq, base, self.covered, cell, notes, record, image)
        self.transmit(save)
        self.link.reach()
        return save

    def untouched(self):
        """Names of the restored state that nobody can have changed: they are not made yet."""
        late = self.changes.late
        return [n for n in late.left if late.report[n][0] == "exact"] if late else ()

    # ---- coalesced saves (coalesce.py) ----

    def may_defer(self):
        if self.deferred:
            self.link.take_in()  # the daemon may have asked for a flush, or reported a failure
        return self.coalescer.may_defer() and self.can_coalesce() and not gate.wanted()

    def can_coalesce(self) -> bool:
        return (self.coalescer.enabled and self.link.welcomed and not self.changes.whole
                and len(self.waiting) < WAITING_MAX and not self.stopping)

    def awaits_gpu(self) -> bool:
        """Whether the save is deferred because it would block the kernel in the GPU queue."""
        return gate.work_is_stranded(self.gpu_epoch) and self.can_coalesce()

    def set_deferred(self, deferred):
        if deferred == self.deferred:
            return
        self.deferred = deferred
        self.mark.set_deferred(deferred)
        if self.link.welcomed:
            try:
                self.link.channel.send({"op": "deferred", "active": deferred})
            except (Closed, OSError) as e:
                self.link.lose(str(e))

    def defer(self, cell):
        """Saves the cell unless another one starts within a moment, or before its GPU is back."""
        def poll():
            if self.due is not cell:
                return
            queued = gate.restore_requested() and gate.released()
            if queued or time.monotonic() < deadline and self.may_defer():
                self.loop.call_later(DEFER_POLL_S, poll)
            else:
                self.save_due()

        deadline = time.monotonic() + self.coalescer.idle_delay
        self.due, self.context = cell, contextvars.copy_context()
        gate.request_restore(self.awaits_gpu())
        self.loop.call_soon(poll)

    def coalesce(self, cell):
        """Logs the cell and leaves its changes to the next save."""
        cell.coalesced, cell.names = True, self.watch.fields()
        record = {**cell.record(["no saved state: coalesced with a later cell"]), **cell.names,
                  "coalesced": True}
        if self.last_looked is not None:  # a crash restores the last state with this record
            record["looked"] = self.last_looked
        self.enqueue(cell, [], record, memory_file("state"), False)
        self.coalescer.cells.append(cell.count)

    def writing_large(self):
        return self.coalescer.seq in self.waiting

    def flush_large_saves(self):
        """Captures a deferred save now. Returns whether a large save is still being written."""
        if self.deferred and self.on_loop():
            if self.due is not None:
                self.context.copy().run(self.save_due)
            elif not self.off:
                self.savepoint(0)
        return self.writing_large()

    def after_flush(self, handler):
        """For a shutdown request, which may come on the control thread."""
        async def flush(deadline):
            while self.deferred and self.busy and time.monotonic() < deadline:
                await asyncio.sleep(DEFER_POLL_S)  # the shim has interrupted the cell
            self.flush_large_saves()

        async def handle(*args):
            self.stopping = True
            if self.deferred or self.coalescer.seq and not self.busy:  # it may be deferring right now
                flushed = asyncio.run_coroutine_threadsafe(flush(time.monotonic() + ROOM_S), self.loop)
                await asyncio.wait([asyncio.wrap_future(flushed)], timeout=ROOM_S)
            found = handler(*args)
            return await found if inspect.isawaitable(found) else found

        return handle

    # ---- what cells do not tell ----

    def look_soon(self):
        """After a while: the one that was planned may be far off."""
        if self.look_timer is not None:
            self.look_timer.cancel()
        self.look_timer = self.loop.call_later(self.look_after, self.look)

    def look(self):
        """Compares all names with what was saved, when there is nothing else to do. What background threads,
        callbacks and C code have changed becomes a version of its own."""
        self.look_timer = None
        if not self.link.mine() or self.link.refused or self.off or self.last is None:
            return
        ready = (not self.busy and self.due is None and self.link.welcomed and not self.waiting
                 and self.changes.late is None and device_memory.lifted_limit is None
                 and not gate.comparison_needs_lease())
        if ready and (self.complaint or not self.changes.whole):  # else there is nothing to compare with
            with self.shielded():
                try:
                    gate.set_save_pending(True)  # a release in mid-comparison would make it queue
                    self.context.run(self.compare)
                    self.look_after = min(4 * self.look_after, LOOK_MAX_S)
                except BlockingIOError:
                    pass  # a request has come: it is looked at later
                except BaseException:
                    self.log_error("cannot check variables for changes")
                    self.changes.forget()
                finally:
                    gate.set_save_pending(False)
        self.look_soon()

    def compare(self, process=False, cell=None):
        """Saves what differs from the last state. `process`: also when only the state of the process does.
        `cell`: one that runs, and would like to know at once."""
        self.flush_large_saves()
        self.need_all()
        image, whole, started = memory_file("state"), self.changes.whole, time.monotonic()
        selector = getattr(self.loop, "_selector", None)
        stop = selector.fileno() if cell is None and hasattr(selector, "fileno") else None
        try:
            changed = self.changes.look(*self.captured(), image, stop, process)
            if changed:
                self.send(cell or Background(self.last, changed), image, whole, None, started)
                image = None
        finally:
            if image is not None:
                os.close(image)
        if not changed and not self.covered:
            self.link.channel.send({"op": "covered", "seq": self.seq})
        self.covered = True

    def transmit(self, save):
        if not self.link.welcomed:
            return  # it is sent after the next welcome
        if not all(f.ours() for f in save.files):
            self.drop(save.seq, "its file descriptor was closed by the notebook")
            return
        try:
            message = {"op": "save", "seq": save.seq, "covered": save.covered}
            if save.base is not None:
                message["base"] = save.base
            self.link.channel.send(message, [f.fd for f in save.files])
        except (Closed, OSError) as e:
            self.link.lose(str(e))

    def room(self, extra=0):
        """Makes room for one more save: waits for the daemon, or drops the oldest while there is none.
        `extra`: bytes allowed beyond the limit, so that a small or final save need not wait for a large one."""
        deadline, link = time.monotonic() + ROOM_S, self.link
        if self.limit is None:
            self.limit = memory_limit() * MEMORY_SHARE
        while self.waiting and (len(self.waiting) >= WAITING_MAX or self.bytes() >= self.limit + extra):
            if not link.welcomed:
                self.drop(next(iter(self.waiting)), "the daemon was unreachable")
                continue  # and all that build on it: the next one is whole
            try:
                if link.stalled or not link.channel.wait(deadline - time.monotonic()):
                    link.stalled = True
                    return False
            except Closed as e:
                link.lose(str(e))
                continue
            link.take_in()
        return True

    def bytes(self):
        return sum(save.bytes for save in self.waiting.values())

    @contextlib.contextmanager
    def shielded(self):
        """An interrupt that comes meanwhile is for the next cell, if that is waiting already."""
        handler = _signal.getsignal(signal.SIGINT)
        if handler is None or threading.current_thread() is not threading.main_thread():
            yield
            return
        came = []
        _signal.signal(signal.SIGINT, lambda number, frame: came.append(number))
        try:
            yield
        finally:
            _signal.signal(signal.SIGINT, handler)
            if came:
                self.interrupted = time.monotonic()

    def drop(self, seq, why):
        """A save has failed, and with it those that tell differences from it."""
        first, self.lost = self.lost, []
        while seq in self.waiting:
            save = self.waiting.pop(seq)
            save.close()
            self.lost += save.notes
            self.not_saved(save.cell, why)
            seq = next((s.seq for s in self.waiting.values() if s.base == seq), None)
        self.lost += first
        self.changes.forget()

    # ---- what is said ----

    def not_saved(self, cell, why):
        if self.due is None:
            self.set_deferred(False)
        if self.complaint != why:
            self.tell(f"State not saved after [{cell.count}]: {why}.", True)
        self.complaint = why
        self.unsaved = [*self.unsaved[1 - UNSAVED_MAX:], (cell.count, why)]
        self.lost = [*self.lost[1 - NOTES_MAX:], f"the state after [{cell.count}] is not saved: {why}"]

    def tell(self, text, loud=False):
        """For the user, before what the next cell says."""
        self.notices.append((text, loud))
        self.log(text)

    def show(self, text, loud):
        kernel = self.app.kernel
        try:
            if loud:
                kernel.send_response(kernel.iopub_socket, "stream", {"name": "stderr", "text": text + "\n"})
            else:
                kernel.send_response(kernel.iopub_socket, "display_data",
                                     {"data": {"text/plain": text}, "metadata": {}, "transient": {}})
        except Exception:
            self.log_error("a notice is not shown")

    def log(self, text):
        log(self.log_fd, text)

    def log_error(self, text):
        self.log(f"{text}\n{traceback.format_exc()}")


def log(fd, text):
    """To the kernel's log; Python's own stderr is shown in cells."""
    with contextlib.suppress(OSError):
        os.write(fd, f"reitos: {text}\n".encode("utf-8", "backslashreplace"))


def attach(app, path, restore, log_fd):
    """Called once, before an initialised kernel serves. True when state is kept from now on."""
    global keeper
    made = Keeper(app, path, restore, log_fd)
    ambient.begin()  # without the variables that were for us
    try:
        made.start()
    except FileNotFoundError:
        made.link.refused = f"no daemon is listening at {path}"
        log(log_fd, f"no state is kept: {made.link.refused}")
    gate.follow_leases(app.shell, ambient.given)
    keeper = None if made.link.refused else made
    magics.register(app.shell, keeper, made.link.refused or "", os.path.dirname(os.path.dirname(path)))
    return keeper is not None
