"""A notebook's Host on a bare IPython shell, and what runs its cells in place of a kernel."""

import builtins
import sys
import types
import uuid

from IPython.core.interactiveshell import InteractiveShell
from reitos import magics
from reitos.kernel import current
from reitos.kernel.cell_events import CellEnd, CellStart
from reitos.kernel.kernel import KernelKeeper
from reitos.kernel.kernel_host import KernelHost
from reitos.script.running.host import TimerThread
from reitos.state.common.event_loop import MainThread
from reitos.state.process import ambient, secret_values
from reitos.wording import messages
from traitlets.config import Config


class MemoryHost(KernelHost):
    """Compiles cells as a kernel does. It has no sockets or event loop, and prints its notices."""

    def __init__(self):
        config = Config(HistoryManager={"enabled": False})
        shell = InteractiveShell.instance(config=config, colors="nocolor", xmode="Plain")
        shell._last_traceback = None  # as in ipykernel's shell
        kernel = types.SimpleNamespace(get_parent=lambda channel: self.executing)
        super().__init__(types.SimpleNamespace(shell=shell, kernel=kernel, iopub_thread=None), MainThread())
        self.timer = TimerThread()
        self.executing = {}

    def intercept_commands(self, run):
        return None

    def await_output(self, seconds):
        sys.stdout.flush()

    def filter_displays(self, hook):
        return lambda: None

    def show(self, notice):
        print(messages.render(notice.text, messages.CELL))

    def show_in(self, request, notice, metadata=None):
        self.show(notice)


class RecordingHost(MemoryHost):
    """Keeps notices, tracebacks and results out of the standard streams, as a kernel does."""

    def __init__(self):
        super().__init__()
        self.messages = []  # the type and content of each that a kernel would have published
        self.ipython._showtraceback = self._on_traceback
        self.ipython.displayhook.write_output_prompt = lambda: None
        self.ipython.displayhook.write_format_data = self._on_result

    def _on_traceback(self, kind, error, lines):
        self.messages.append(("error", {"ename": kind.__name__, "evalue": str(error), "traceback": lines}))

    def _on_result(self, data, metadata=None):
        self.messages.append(("execute_result", {"data": data}))

    def show(self, notice):
        self.messages.append(("display_data", notice.content()))


class Shell:
    """Takes over this process. With `restores`, it starts from the store's last version, as after a crash."""

    def __init__(self, host, store_path, restores, log_fd):
        self._host = host
        shell = host.ipython
        builtins.get_ipython = shell.get_ipython
        sys.path.insert(0, "")
        keeper = self._keeper = current.keeper = KernelKeeper(host, store_path, restores, log_fd)
        autosave = keeper.autosave
        secret_values.begin()
        ambient.begin()
        keeper.connect()
        if restores:
            keeper.recovery.restore(autosave.savepoints)
        keeper.cells.count = shell.execution_count
        keeper.status_file.record_restore()

        start = CellStart(shell, host.loop, keeper.changes, keeper.cells, keeper.notices, keeper.recovery,
                          autosave, keeper.final_save, keeper.outcome)
        end = CellEnd(shell, host.loop, keeper.cells, keeper.notices, keeper.recovery, keeper.status_file,
                      keeper.outcome, keeper.scheduler)
        self._errors = []
        shell.events.register("pre_run_cell", self._watched(start.on_pre_run_cell))
        shell.events.register("post_run_cell", self._watched(end.on_post_run_cell))
        autosave.install()
        commands = magics.Commands(keeper, "", "")
        shell.register_magic_function(lambda line: commands(line), "line", "reitos")

    def _watched(self, callback):
        """Lets execute() fail with an error of the callback, which IPython would only print."""
        def call(argument):
            try:
                callback(argument)
            except Exception as error:
                self._errors.append(error)
                raise

        return call

    def execute(self, code, cell_id, metadata):
        """Runs and saves a cell. Returns IPython's result. `cell_id` may be None."""
        keeper = self._keeper
        content = {"code": code, "store_history": True}
        if cell_id:
            metadata = {**metadata, "cellId": cell_id}
        header = {"msg_id": uuid.uuid4().hex}
        self._host.executing = {"header": header, "content": content, "metadata": metadata}
        keeper.autosave.on_request(content, metadata)
        keeper.cells.busy = True
        result = keeper.shell.run_cell(content["code"], store_history=True, cell_id=cell_id)
        if self._errors:
            raise self._errors[0]
        keeper.saver.save_due()
        assert keeper.flush(60)
        assert not keeper.store_error
        return result
