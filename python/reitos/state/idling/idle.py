"""Whether an idle kernel may sleep: its process is dropped, since its state is in the store, and comes back
with the next request. What only a living process can keep prevents it, and has a name here. A migration ends
the process in the same way, but has its own rule (moves.py).

The shim asks on the control channel (shim/kernel_sleep.c): first whether the kernel may sleep, which
makes it save what changed after its last cell and try a restore (restore_check.py); then,
with all requests held back, to end itself. A probe (shim/kernel_gpu.c) only asks whether it could.
"""

import asyncio
import contextvars
import functools
import os
import time

from reitos.state.common import host_memory
from reitos.state.common.names import user_names
from reitos.state.common.restored import missing_of
from reitos.state.idling.activity import SHOWN_MAX
from reitos.state.objects import native_types, workers
from reitos.state.process import ambient, environment, modules, secret_values, settings
from reitos.state.pytorch import autograd, device_memory
from reitos.wording.messages import message

REQUEST, REPLY = "reitos_sleep_request", "reitos_sleep_reply"
NOT_YET = {"reason": "", "saving": True}  # the shim asks again, whereas a reason is final
NOT_RESTARTED = "not-restarted"
MARK = "asleep"  # tells the shim that the process has ended for this
ANSWER_S = 4     # for the main loop, which code of the notebook may hold up
BLOCKED_MAX = 15  # such waits in a row fail a migration; a slow completion request is over by then


class SleepRequests:
    """Answers the shim, and ends the process. All but on_request() runs on the kernel's loop."""

    def __init__(self, kernel, loop, queue, changes, mark, notices, idle):
        self.kernel, self.loop, self.queue, self.changes = kernel, loop, queue, changes
        self.mark, self.notices, self.idle = mark, notices, idle
        self.is_answering = False  # read by the control thread
        self.timeouts = 0  # requests in a row that found the loop blocked

    async def on_request(self, stream, ident, parent):
        """On the loop of the control channel."""
        asked = asyncio.run_coroutine_threadsafe(self.answer(parent["content"]), self.loop)
        try:
            said = await asyncio.wait_for(asyncio.wrap_future(asked), ANSWER_S)
        except asyncio.TimeoutError:
            said = NOT_YET
            if not (self.changes.encoding or self.queue.waiting or self.is_answering):
                self.timeouts += 1
                if self.timeouts >= BLOCKED_MAX or not parent["content"].get("leaves"):
                    said = {"reason": "the kernel's event loop is blocked"}
        if said["reason"] and parent["content"].get("restart"):
            self.notices.withdraw(NOT_RESTARTED)  # the shim may have asked twice
            self.notices.tell(message(NOT_RESTARTED, why=said["reason"]), True, code=NOT_RESTARTED)
        if "probe" in parent["content"]:
            said = {**said, "tried": self.idle.check.has_passed()}
        self.kernel.session.send(stream, REPLY, said, parent, ident=ident)

    async def answer(self, content):
        self.is_answering, self.timeouts = True, 0
        try:
            reasons = self.idle.decide(content)
        except BlockingIOError:  # the loop has input
            return NOT_YET
        except Exception as e:
            self.notices.log_error("cannot determine whether the kernel may sleep")
            reasons = [f"{type(e).__name__}: {e}"]
        finally:
            self.is_answering = False
        if reasons is None:
            return NOT_YET
        if reasons:
            device_memory.reset_limits()
        if not reasons and content.get("now") and time.monotonic() < content.get("until", 0):
            self.mark.set_request(MARK)
            try:
                workers.unlink_semaphores()
            finally:
                os._exit(0)  # nothing else is tidied up: the state refers to what would be
        return {"reason": "; ".join(reasons), "memory_mib": host_memory.own_mib()}


class Idle:
    """Prepares the kernel for sleep, and knows what prevents it. Runs on its loop or in a cell."""

    def __init__(self, queue, saver, background, recovery, first_request, check, gaps, activity, notices):
        self.queue, self.saver, self.background, self.recovery = queue, saver, background, recovery
        self.first_request, self.check, self.gaps, self.activity = first_request, check, gaps, activity
        self.notices = notices
        # What the last cell saw, options of NumPy among it; None when all has been saved since. The save
        # after a cell is not all: what it left behind may have run on.
        self.context = None
        self.leaves_host = False  # the last request was for a migration
        # The last restart was for `%reitos release`, which accepts no loss, not even of what the rest of its
        # cell creates.
        self.is_releasing = False
        self.before_exit = []  # the last steps, which may be repeated; each may return reasons to stay

    @functools.cached_property
    def moves(self):
        from reitos.state.idling.moves import MoveRule
        return MoveRule(self.gaps, self.check, self.activity, self.notices)

    def unsaved(self):
        return self.moves.unsaved() if self.leaves_host else list(self.gaps.unsaved())

    def decide(self, content):
        """Returns the reasons to stay awake, or None while a save or a trial restore is in progress."""
        if "probe" in content:
            return self.probe(content["probe"])
        self.leaves_host, wanted = content.get("leaves", False), content.get("wanted", False)
        restarts = content.get("restart") and not self.is_releasing  # its losses are accepted; see restart.py
        if "request" in content:
            self.first_request.before_migration(content["request"])
        if self.saver.flush_large_saves() or self.check.is_running(wanted):
            return None
        if self.leaves_host:
            reasons = self.moves.obstacles()
        else:
            ignores_doubts = wanted and not content.get("evicted")
            reasons = list(self.gaps.saving_faults()) if restarts else self.reasons(ignores_doubts)
        if self.leaves_host and self.first_request.must_warn_of_older_values():
            reasons.append(message("awake-state-outdated"))
        if wanted and reasons and all(device_memory.LIMITS in why for why in reasons):
            reasons = self.empty_devices()
        if not reasons and self.context is not None:
            self.compare(may_yield=not wanted)  # or it might never finish
            reasons = list(self.gaps.saving_faults()) if restarts else self.unsaved()
        if self.queue.waiting:
            return None
        if not (reasons or restarts or self.recovery.deferred) and not self.check.has_passed():
            self.check.start(wanted)
            return None
        if self.leaves_host and not reasons:
            reasons = self.moves.prepare(content.get("request"))
        return reasons or [why for step in self.before_exit for why in step() or ()]

    def probe(self, runs_trial: bool) -> list[str] | None:
        """Returns what would prevent an eviction, or None while a save or a trial restore is in progress."""
        if self.saver.due is not None or self.saver.deferred or self.queue.waiting or self.check.task:
            return None
        reasons = self.reasons()
        if reasons or not runs_trial or self.recovery.deferred or self.check.has_passed():
            return [why for why in reasons if device_memory.LIMITS not in why]  # an eviction lifts these
        if self.context is not None:
            self.compare()
        else:
            self.check.start(False)
        return None

    def empty_devices(self):
        """Others wait for them, and too much is there for a save after each cell."""
        device_memory.lift_limits()
        self.context = None
        self.saver.context.run(self.background.compare, True, may_yield=False)
        return self.unsaved()

    def on_post_execute(self):
        self.context = contextvars.copy_context()

    def compare(self, may_yield=True):
        """Nothing ran since the last cell, but its threads and callbacks may have."""
        if self.saver.last is not None:
            self.context.run(self.background.compare, True, may_yield=may_yield)
        self.context = None

    def reasons(self, ignores_doubts=False):
        """Sentences; none when the process can be dropped at any time. A cell's own request for other devices
        matters more than the doubts: an autograd graph that may never be used, or native state that may not
        exist."""
        kept = [message("awake-kept")] if ambient.kept else []
        return [*kept, *self.gaps.unsaved(), *self.gaps.changed_code(), *self.check.failures(),
                *(() if ignores_doubts else self.gaps.doubts()), *self.activity.losses(),
                *self.activity.peers()]


def changed_code(imports):
    """Yields a reason for each package or module of which a new process would import another version."""
    packages = imports.changed_packages()
    for change in packages[:SHOWN_MAX]:
        yield message("awake-package-changed", change=change)
    edited = modules.outdated() + ([] if packages else imports.changed_modules())
    for name in [name for name in dict.fromkeys(edited) if not modules.has_same_source(name)][:SHOWN_MAX]:
        yield message("awake-module-changed", name=name)


class StateGaps:
    """Says why the saved state could not replace the kernel's variables, settings and modules."""

    def __init__(self, shell, link, queue, changes, cells, mark, saver, recovery):
        self.shell, self.link, self.queue, self.changes = shell, link, queue, changes
        self.cells, self.mark, self.saver, self.recovery = cells, mark, saver, recovery

    def saving_faults(self):
        if self.saver.off:
            yield message("awake-saving-off")
        if not self.link.welcomed:
            yield "the daemon is unreachable"
        if self.mark.memory is None:
            yield message("awake-folder-unwritable")
        if self.queue.complaint:
            yield message("awake-save-failed", why=self.queue.complaint)

    def unsaved(self):
        yield from self.saving_faults()
        yield from self.unseen_code()
        for name, why in self.missing_variables():
            yield message("awake-variable-unsaved", name=name, why=why)
        for name in self.excluded_variables():
            yield message("awake-variable-excluded", name=name)
        yield from self.unkept_secrets()
        yield from self.unkept_settings()

    def unseen_code(self):
        ran_unseen = self.cells.silent or None in self.saver.ran
        if self.saver.last is None and ran_unseen and not self.recovery.deferred:
            yield message("awake-unseen-code")

    def missing_variables(self):
        return list(missing_of(self.changes.report).items())[:SHOWN_MAX]

    def excluded_variables(self):
        return sorted(ambient.excluded & user_names(self.shell.user_ns, self.shell).keys())

    def unkept_secrets(self):
        held = environment.capture_environment().get("held", {})
        return secret_values.obstacles(self.changes.names, held)

    def unkept_settings(self):
        for name, cell in settings.said(settings.start.unkept):
            yield message("awake-library-state", name=name, cell=cell)

    def changed_code(self):
        return changed_code(self.recovery.imports)

    def doubts(self):
        for name in autograd.variables_with_live_graphs(self.shell.user_ns)[:SHOWN_MAX]:
            yield message("awake-autograd-graph", name=name)
        for held in native_types.held_by(self.shell.user_ns)[:SHOWN_MAX]:
            yield message("awake-native-type", held=held)
