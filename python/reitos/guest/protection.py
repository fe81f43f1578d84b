"""Gives a running kernel a Keeper, as a REITOS kernel has from its start, and a store process of its own.

The Keeper's hooks stay for the life of the process. Unloading only stops the store process and the saving, and
loading again starts both with the current settings. There is no shim, so nothing restarts the kernel or puts
it to sleep. If the notebook has saved state, the kernel starts with its resume deferred; see offer.py.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import signal
import time
from typing import Any

from tornado.ioloop import IOLoop

from reitos import magics
from reitos.guest import earlier_secrets, identity
from reitos.guest.commands import GuestCommands, reject_request
from reitos.guest.offer import Offer
from reitos.guest.store import Store
from reitos.ipython_api import UsageError
from reitos.kernel import kernel
from reitos.launch.package import expose_shell
from reitos.patching import Patch
from reitos.state.common.messages import message
from reitos.state.daemon.channel import Closed
from reitos.state.daemon.link import Refusal
from reitos.state.daemon.save_queue import HANDOVER_S
from reitos.state.process import ambient, secret_values
from reitos.state.restoring.recovery import RESTORE_S

MIRROR_S = 120
UNLOADED = "the extension is unloaded; run `%load_ext reitos`"

PROCESS = Patch("Exit handlers, os.register_at_fork",
                "With `%load_ext reitos`, waits for the last version to be stored and mirrored.")
EVENTS = Patch("IPython's pre_run_cell, post_run_cell and magics",
               "With `%load_ext reitos`, follows the offer to resume, reports cells for `reitos usage`, and "
               "rejects resource requests.")


def _record_start(shell: Any) -> None:
    """As between cells: IPython hides some builtins during one, and they would count as the notebook's."""
    is_in_cell = shell.displayhook.exec_result is not None
    if is_in_cell:
        shell.builtin_trap.deactivate()
    try:
        expose_shell(shell)
        ambient.begin()
    finally:
        if is_in_cell:
            shell.builtin_trap.activate()


class Protection:
    """For the main thread. The constructor, start_again() and greet() raise UsageError."""

    def __init__(self, shell: Any) -> None:
        self._shell, self._notebook = shell, identity.find(shell)
        store = self._store = Store(self._notebook)
        self._was_off = False
        self._offered_mirror = ""  # the last one whose state has been offered
        self._newest_version = 0  # when the extension was last unloaded
        try:
            self._keeper = keeper = self._make_keeper()
        except BaseException:
            store.detach()
            raise
        self._offer = keeper.first_request = Offer(keeper)
        secret_values.begin()
        secret_values.watch_getpass(shell.kernel)
        secret_values.adopt_earlier_answers(shell.user_ns)
        if doubtful := earlier_secrets.adopt(shell.user_ns):
            keeper.notices.show(message("extension-earlier-secret", names=", ".join(doubtful)), True)
        _record_start(shell)
        EVENTS.install(shell.events.register, "post_run_cell", self._offer.before_cell_is_saved)
        keeper.start()
        EVENTS.install(shell.events.register, "pre_run_cell", self._offer.after_cell_has_started)
        EVENTS.install(shell.events.register, "pre_run_cell", self._report_cell_start)
        EVENTS.install(shell.events.register, "post_run_cell", lambda result: self._store.report_cell(0))
        vars(kernel)["keeper"] = keeper
        magics.register(shell, keeper, commands=GuestCommands(keeper, self._offer, self.describe, store.data))
        EVENTS.install(shell.register_magic_function, reject_request, "cell", "reitos")
        keeper.final_save.exit_process = self._die_of_sigterm
        PROCESS.install(atexit.register, self._at_exit)
        PROCESS.install(os.register_at_fork, after_in_child=lambda: self._store.detach())
        self._join_running_cell()

    def _make_keeper(self) -> Any:
        store = self._store
        log = os.open(f"{store.data}/run/kernels.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC,
                      0o600)
        os.environ.setdefault("REITOS_STATE_AUTOSAVE", str(store.interval))  # the Keeper removes both
        os.environ["REITOS_STATE_RESUME"] = "wanted"
        keeper: Any = kernel.Keeper(self._shell.kernel.parent, IOLoop.current().asyncio_loop,
                                    f"{store.data}/run/state.sock", False, log)
        keeper.kernel, keeper.is_guest = store.kernel, True
        keeper.saver.streaming.spill_folder = f"{store.data}/run"
        self._connect(keeper)
        return keeper

    @staticmethod
    def _connect(keeper: Any) -> None:
        try:
            keeper.link.arrive(time.monotonic() + RESTORE_S)
        except BaseException as error:
            keeper.link.refused = UNLOADED
            keeper.link.disconnect()
            if isinstance(error, Closed):
                raise UsageError(message("extension-not-started", why=error)) from None
            raise

    def _join_running_cell(self) -> None:
        """Makes up for the events of its start. It is compiled already, so it takes no savepoints."""
        running, cells = self._shell.displayhook.exec_result, self._keeper.cells
        if running is None:  # IPython's configuration has loaded the extension
            return
        cells.source, cells.began, cells.busy = running.info.raw_cell, (time.time(), time.monotonic()), True
        cells.count = running.execution_count or cells.count
        cells.start_watching(running.info)
        self._report_cell_start(running.info)

    def _report_cell_start(self, info: Any) -> None:
        if info.store_history:
            metadata = self._shell.kernel.get_parent("shell").get("metadata") or {}
            self._store.report_cell(self._keeper.cells.count, str(metadata.get("cellId") or ""))

    def describe(self) -> str:
        """Where the state goes."""
        if self._keeper.link.refused:
            return f"Nothing is saved: {self._keeper.link.refused}."
        place = self._store.data
        if self._store.mirror and self._keeper.recovery.mirror.is_used:
            place += f", and mirrored to {self._store.mirror}"
        return str(message("extension-saving", notebook=self._notebook.title, place=place))

    def _has_new_mirror(self) -> bool:
        """Whether the kernel has saved before it got this one."""
        keeper = self._keeper
        if not keeper.queue.seq or not keeper.recovery.mirror.is_used:
            return False
        return self._store.mirror != self._offered_mirror

    def _require_readable_mirror(self) -> None:
        """It may have the notebook's state, which new saves would replace as the latest."""
        keeper = self._keeper
        if not self._has_new_mirror() and (keeper.queue.seq or keeper.recovery.deferred):
            return
        if not keeper.recovery.mirror.is_used:
            return
        try:
            status = keeper.ask("mirror")[0]
        except (Refusal, Closed) as error:
            status = {"unread": True, "problem": error}
        if status.get("unread"):
            self.stop()
            keeper.notices.pending.clear()
            why = status.get("problem") or "it does not answer"
            raise UsageError(message("extension-mirror-unread", why=why))

    def greet(self) -> None:
        """Follows the constructor and start_again()."""
        self._require_readable_mirror()
        notices = self._keeper.notices
        notices.show(message("extension-loaded", saving=self.describe()), False)
        if self._store.mirror and not self._keeper.recovery.mirror.is_used:
            notices.show(message("extension-not-mirrored", data=self._store.data), True)
        if not self._keeper.queue.seq:
            is_first = not self._offer.has_earlier_variables
            self._offer.make()
            if is_first and self._offer.has_earlier_variables:
                notices.show(message("extension-loaded-late"), False)
        elif self._has_new_mirror():
            self._offer.add_from_mirror(self._newest_version)
        if self._keeper.recovery.mirror.is_used:
            self._offered_mirror = self._store.mirror
        notices.show_pending()

    def start_again(self) -> None:
        """A kernel that has saved nothing takes the notebook's name and state as a new one."""
        keeper = self._keeper
        self.stop()
        is_new, notebook = not keeper.queue.seq, identity.find(self._shell)
        if notebook != self._notebook and not is_new:
            raise UsageError(f"this kernel has saved as {self._notebook.title}; to save as {notebook.title}, "
                             "restart it")
        store = Store(notebook, "" if is_new else keeper.kernel)
        if store.data != self._store.data:
            store.close()
            raise UsageError(f"this kernel saves in {self._store.data}; to use {store.data}, restart it")
        self._store, self._notebook, keeper.link.refused = store, notebook, None
        if is_new:
            keeper.kernel = store.kernel
            keeper.recovery.start_over()
        try:
            self._connect(keeper)
        except BaseException:
            store.detach()
            raise
        if is_new:
            keeper.recovery.restore(keeper.autosave.savepoints)
        keeper.changes.forget()
        keeper.saver.state.switch(on=not self._was_off)

    def stop(self) -> None:
        keeper = self._keeper
        if keeper.link.refused == UNLOADED:
            return
        self._was_off = keeper.saver.off
        keeper.saver.flush_large_saves()
        keeper.saver.state.switch(on=False)
        try:
            self._note_newest_version()
            if why := self._await_mirror():
                keeper.notices.show(message("extension-not-finished", why=why), True)
            self._close_store(is_main_thread=True)
        finally:  # also after an interrupt, so that loading again finds the notebook free
            self._store.detach()
            keeper.link.refused = UNLOADED
            keeper.link.disconnect()

    def _note_newest_version(self) -> None:
        keeper = self._keeper
        keeper.link.take_in()
        numbers = [self._newest_version, keeper.version or 0]
        if keeper.queue.seq and keeper.link.welcomed:
            with contextlib.suppress(Refusal, Closed):  # an earlier kernel's state may then be offered too
                numbers += [entry["version"] for entry in keeper.ask("log", limit=1)[0]["versions"]]
        self._newest_version = max(numbers)

    def _await_mirror(self) -> str | None:
        """Returns why it lacks the last version. Another notebook's process may be the one that copies."""
        keeper = self._keeper
        keeper.link.take_in()
        if not keeper.queue.seq or not keeper.recovery.mirror.is_used:
            return None
        if not keeper.link.welcomed:
            return "the store process does not answer"
        from reitos.script.ranks.mirrored import Mirrored
        mirrored = Mirrored(keeper.link.ask)
        try:
            keeper.queue.flush(HANDOVER_S)
            if mirrored.is_copying(["last"], MIRROR_S):
                return f"the copy takes over {MIRROR_S} s"
        except (Refusal, Closed) as error:
            return str(error)
        return mirrored.problem

    def _close_store(self, is_main_thread: bool) -> None:
        keeper = self._keeper
        if is_main_thread and keeper.link.welcomed and keeper.queue.waiting:
            keeper.queue.flush(HANDOVER_S)  # another notebook's process may be the one that stores it
        try:
            self._store.close()
        except OSError as error:
            keeper.notices.show(message("extension-not-finished", why=error), True)

    def _at_exit(self) -> None:
        """The machine may end with this process."""
        keeper = self._keeper
        if not keeper.link.mine():
            return
        if keeper.saver.due is not None:
            keeper.saver.save_due()
        self._close_store(is_main_thread=True)

    def _die_of_sigterm(self) -> None:
        """After the last save, from any thread."""
        try:
            self._close_store(is_main_thread=False)
        finally:
            os.kill(os.getpid(), signal.SIGTERM)
