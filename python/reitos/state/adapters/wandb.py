"""Weights & Biases. A run lives in a helper process, wandb-core, which ends with the kernel.

A restore builds a closed run, which knows its name, configuration and summary, and contacts nobody. The first
call that needs the helper resumes the run with wandb.init(), and raises whatever that raises. wandb itself says
when: it calls wandb._attach() for a run that has come from another process. A Repetition then leaves out the
rows that an earlier attempt has already logged.

Before a migration, each open run is finished, so that the helper delivers its rows, and becomes a closed one.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
import threading
import weakref
from collections.abc import Sequence
from typing import Any

from reitos.adapters import Adapter
from reitos.state.adapters import _wandb_files as files
from reitos.state.adapters import _wandb_versions as versions
from reitos.state.common import departure, native_files
from reitos.state.common.measurements import is_timing
from reitos.state.common.notices import warned
from reitos.state.common.plain_data import plain
from reitos.state.objects.field_rules import FieldRule
from reitos.state.process import secret_values
from reitos.wording.messages import message

adapter = Adapter("wandb", oldest="0.19", tested="0.32")
adapter.needs("wandb", "_attach", "sdk._attach", "Settings.model_fields")
adapter.needs("wandb.sdk.wandb_run", "Run._metric_callback", "Run._config_callback",
              "Run._config_artifact_callback", "Run._summary_update_callback",
              "Run._summary_get_current_summary_callback")
adapter.needs("wandb.sdk.wandb_config", "Config._set_callback", "Config._set_artifact_callback",
              "Config._set_settings")
adapter.needs("wandb.sdk.wandb_login", "_login")
adapter.needs("wandb.sdk.interface.interface_shared", "InterfaceShared._publish_partial_history")
LOGIN = adapter.patch("wandb.sdk.wandb_login._login", "Learns the key that login() is given.")
METRICS = adapter.patch("wandb.Run._metric_callback", "Records define_metric(), which only the helper knows.")
ROWS = adapter.patch("wandb.sdk.interface.interface_shared.InterfaceShared._publish_partial_history",
                     "Records the row that log() has not committed yet, which only the helper knows.")
FLUSHES = adapter.patch("wandb.sdk.wandb_init._WandbInit.set_sync_dir_suffix",
                        "Has a run's file flushed five times a second, so that a crash loses no logged step.")
REPEATS = adapter.patch("_publish_partial_history and deliver_history_step of a restored run's interface",
                        "While steps are repeated, leaves out the rows that the run already has.")
ATTACH = adapter.patch("wandb._attach", "After a restore, resumes the run on its first use.")
EXIT = adapter.patch("An exit handler in threading", "Sends the open row of a restored run that was not used.")

# wandb.run, wandb.log and the like are ordinary library state.
adapter.process_state("wandb.sdk", "wandb.analytics", "wandb.errors", "wandb.apis", "wandb.trigger",
                      "wandb.util", "wandb.api", "wandb.agents", "wandb.wandb_agent", "wandb._attach",
                      "wandb.proto", "handlers of logger wandb")

RUN = "wandb.sdk.wandb_run"
PROTOCOL = "wandb.proto.wandb_internal_pb2"
# A closed run answers these itself.
PASSIVE = {"config", "config_static", "disabled", "display", "entity", "group", "id", "job_type", "name",
           "notes", "offline", "path", "project", "project_url", "resumed", "settings", "start_time",
           "sweep_id", "sweep_url", "tags", "to_html", "url"}
UNSAVED_SETTINGS = {"api_key", "x_stats_pid", "x_executable", "host"}
FIRST_START_SETTINGS = {"x_start_time", "x_sync_dir_suffix", "resume", "resumed", "reinit"}
FLUSH_INTERVAL_S = 0.2  # of the run's file; wandb's default would let a crash lose the last 15 s

CLOSE_TIMEOUT_S = 60

_closing: dict[str, threading.Thread] = {}  # by a run's ID, while the helper finishes it
_metrics: weakref.WeakKeyDictionary[Any, list[bytes]] = weakref.WeakKeyDictionary()  # by a run's Config
# By a run's connection: the step of the row that is not committed yet, and its items by their keys.
_open_rows: weakref.WeakKeyDictionary[Any, tuple[int, dict[str, Any]]] = weakref.WeakKeyDictionary()

FIELD_RULES = {
    "Run": FieldRule(is_opaque=True, only=("config",), kind="wandb.Run"),  # a disabled run has another class
    "Config": FieldRule(attributes_in="_items", ignored=("_wandb",)),
}
GLOBAL_SETTINGS = ("config",)


class Closed:
    """Stands in for the connection of a restored run until it is reopened."""

    def __init__(self, run: Any, summary: dict[str, Any], open_row: Sequence[bytes]) -> None:
        self.run, self.summary, self.open_row, self.pid = run, summary, open_row, os.getpid()

    def read_summary(self) -> dict[str, Any]:
        return self.summary

    def update_summary(self, record: Any) -> None:
        """A restore repeats an assignment such as `wandb.summary.best = 1`."""
        if record.remove or not all(plain(item.value) and item.key[1:] == ()
                                    and (item.key[0], item.value) in self.summary.items()
                                    for item in record.update):
            reopen(self.run)
            self.run.summary._update(record)

    def defer(self, *args: Any, **kwargs: Any) -> None:
        """Reopening sends the whole configuration, and the name and tags."""

    publish_config = publish_run = defer

    def __getattr__(self, name: str) -> Any:
        if not name.lstrip("_").startswith(("publish", "deliver")):
            raise AttributeError(name)
        reopen(self.run)
        return getattr(versions.interface_of(self.run), name)


# ---- saving ----


def note_metric(_: None, run: Any, record: Any) -> None:
    _metrics.setdefault(run._config, []).append(record.SerializeToString())


def note_row(_: None, interface: Any, request: Any) -> None:
    """Keeps what log() has sent for the current step, for as long as the helper does.

    With `step=` or `commit=False`, the helper writes a row only when a later step is logged.
    """
    is_committed = request.action.flush if request.HasField("action") else not request.HasField("step")
    if is_committed:
        return  # the run's step advances, which outdates the open row
    run = next((run for run in versions.active_runs() if versions.interface_of(run) is interface), None)
    if run is None:
        return  # it belongs to another process
    current = getattr(run, versions.step_attribute(run))
    step = request.step.num if request.HasField("step") else current
    if step < current:
        return  # the helper ignores it
    if interface not in _open_rows or _open_rows[interface][0] != step:
        _open_rows[interface] = step, {}
    _open_rows[interface][1].update((item.key, item) for item in request.item)


def open_row_of(run: Any, step: int) -> Sequence[bytes]:
    """Returns the serialized items that were logged for `step`, and are not committed yet."""
    interface = versions.interface_of(run)
    if type(interface) is Closed:
        return interface.open_row
    if run._is_finished or interface not in _open_rows:
        return []
    row_step, items = _open_rows[interface]
    return [item.SerializeToString() for item in items.values()] if row_step == step else []


def flush_often(init: Any, settings: Any) -> None:
    if getattr(settings, versions.FLUSH_INTERVAL) > FLUSH_INTERVAL_S:
        setattr(settings, versions.FLUSH_INTERVAL, FLUSH_INTERVAL_S)


def note_key(*_: Any, key: object = None, **__: Any) -> None:
    secret_values.add_from_file(key, os.environ.get("NETRC") or "~/.netrc")


@adapter.on_import("wandb.sdk.wandb_login")
def watch_login(module: Any) -> None:
    LOGIN.observe(module, "_login", before=note_key)


@adapter.on_import(RUN)
def record_metrics(module: Any) -> None:
    METRICS.observe(module.Run, "_metric_callback", after=note_metric)


@adapter.on_import("wandb.sdk.interface.interface_shared")
def record_rows(module: Any) -> None:
    """Observes the requests of log()."""
    ROWS.observe(module.InterfaceShared, "_publish_partial_history", after=note_row)


@adapter.on_import("wandb.sdk.wandb_init")
def watch_settings(module: Any) -> None:
    if versions.flushes_its_file():
        FLUSHES.observe(module._WandbInit, "set_sync_dir_suffix", before=flush_often)


def settings_of(run: Any) -> dict[str, Any]:
    values = vars(run._settings)
    return {name: values[name] for name in sorted(run._settings.model_fields_set - UNSAVED_SETTINGS)
            if plain(values[name])}


@adapter.reducer(f"{RUN}.Run")
def reduce_run(run: Any) -> tuple[Any, ...]:
    if run._settings._noop and versions.noop_run_class() is None:
        return object.__new__, (type(run),), {**vars(run), "_init_pid": None}, None, None, fill_disabled_run
    if run._settings._noop:
        return restore_disabled_run, (settings_of(run), run._config, dict(run.summary))
    summary = {} if run._is_finished else run.summary._as_dict()
    summary = {name: v for name, v in sorted(summary.items()) if not name.startswith("_")}
    step = getattr(run, versions.step_attribute(run))
    args = settings_of(run), run._config, summary, step, _metrics.get(run._config, [])[:], run._is_finished
    return restore_run, (*args, open_row_of(run, step)), run._torch_history, None, None, set_watched


@adapter.attributes("wandb.sdk.wandb_config.Config")
def unbound_config(config: Any) -> dict[str, Any]:
    return {**vars(config), "_callback": None, "_artifact_callback": None, "_settings": None}


@adapter.reducer("wandb.sdk.wandb_summary.Summary")
def reduce_summary(summary: Any) -> tuple[Any, ...]:
    owner = summary._get_current_summary_callback.__self__
    return getattr, (owner.run if type(owner) is Closed else owner, "summary")


# ---- restoring ----


def restore_disabled_run(settings: dict[str, Any], config: Any, summary: dict[str, Any]) -> Any:
    run = versions.noop_run_class()(sys.modules["wandb"].Settings(**settings), {})
    run._config = config
    run.summary.update(summary)
    return run


def fill_disabled_run(run: Any, attributes: dict[str, Any]) -> None:
    vars(run).update(attributes, _init_pid=os.getpid())


def bind(run: Any, config: Any, metrics: list[bytes]) -> None:
    run._config, _metrics[config] = config, metrics
    config._set_callback(run._config_callback)
    config._set_artifact_callback(run._config_artifact_callback)
    config._set_settings(run._settings)


def bind_summary(run: Any, read: Any, update: Any) -> None:
    vars(run.summary).update(_get_current_summary_callback=read, _update_callback=update)


def is_open(run: Any) -> bool:
    return not run._settings._noop and type(versions.interface_of(run)) is not Closed


def finish_copy(run: Any) -> None:
    """Finishes a run for the helper, and leaves the object, wandb.run and the like as they are.

    That takes a thread, because it has no time limit while the server is away.
    """
    wandb, active = sys.modules["wandb"], versions.active_runs()
    module, runs = dict(vars(wandb)), active[:]
    live = object.__new__(type(run))
    vars(live).update(vars(run))
    live._settings.silent = True
    closing = _closing[run._settings.run_id] = threading.Thread(target=live.finish, daemon=True)
    closing.start()
    try:
        closing.join(CLOSE_TIMEOUT_S)
    finally:
        vars(wandb).update(module)
        active[:] = runs


def turn_into(run: Any, other: Any) -> Any:
    """Gives `run` the attributes of `other`, so that wandb.log and all other references to it follow."""
    summary, history = run.summary, run._torch_history
    vars(run).clear()
    vars(run).update(vars(other), summary=summary, _torch_history=history)
    other.__dict__ = vars(run)
    return run


def restore_run(settings: dict[str, Any], config: Any, summary: dict[str, Any], step: int, metrics: list[bytes],
                is_finished: bool, open_row: Sequence[bytes] = (), *, has_lost_buffer: bool = True) -> Any:
    wandb = importlib.import_module("wandb")
    # A trial cannot start the helper, and the kernel that it is for closes its runs without a loss.
    is_discarded = native_files.is_trial or native_files.is_copy
    active = [] if is_finished or is_discarded else versions.active_runs()
    # A checkout or `%reitos continue` keeps the process, which may have the run already.
    run = next((run for run in active if run._settings.run_id == settings["run_id"]), None)
    if run is not None and is_open(run):
        bind(run, config, metrics)
        advance(run, step, open_row)
        return run
    if run is None:
        run = sys.modules[RUN].Run(settings=wandb.Settings(**settings))
        # A repeated set-up has started a run in this one's place, which the next init() would return.
        if native_files.is_rebuilding and (fresh := next(filter(is_open, active), None)):
            finish_copy(fresh)
            run = turn_into(fresh, run)
    setattr(run, versions.step_attribute(run), step)
    run._is_finished = is_finished
    bind(run, config, metrics)
    if not is_finished:
        closed = Closed(run, summary, open_row)
        versions.set_interface(run, closed)
        bind_summary(run, closed.read_summary, closed.update_summary)
        run._attach_pid = None
        ATTACH.replace(vars(wandb), "_attach", attach)
        if run not in active:
            active.append(run)  # so that the next wandb.init() finishes it
        if open_row and not is_discarded:  # atexit's handlers cannot use the thread pools that wandb needs
            EXIT.install(threading._register_atexit, send_open_row, run)  # type: ignore[attr-defined]
        if has_lost_buffer and not is_discarded and not versions.flushes_its_file():
            native_files.report_loss(message("wandb-rows-buffered", run=settings["run_id"],
                                             version=wandb.__version__))
    return run


def set_watched(run: Any, history: Any) -> None:
    run._torch_history = history


def attach(*args: Any, **kwargs: Any) -> Any:
    """Replaces wandb._attach()."""
    run, caller = kwargs.get("run"), versions.holder_of_is_attaching()
    closed = None if run is None else versions.interface_of(run)
    if type(closed) is not Closed or closed.pid != os.getpid():
        return sys.modules["wandb"].sdk._attach(*args, **kwargs)
    if caller._is_attaching not in PASSIVE:
        caller._is_attaching = ""
        reopen(run)
    return run


def reopen(run: Any) -> None:
    if closing := _closing.pop(run._settings.run_id, None):
        closing.join()  # as in run.finish()
    closed, step = versions.interface_of(run), getattr(run, versions.step_attribute(run))
    config, summary, history = run._config, run.summary, run._torch_history
    was_silent, was_resumed = run._settings.silent, run._settings.resumed
    settings = {name: v for name, v in settings_of(run).items() if name not in FIRST_START_SETTINGS}
    resume = None if run._settings._offline else "allow"
    values = {name: v for name, v in config._items.items() if name != "_wandb"}
    live = versions.init_beside_others(settings={**settings, "silent": True}, resume=resume, config=values)
    # Both objects are one run from here on: variables refer to the first, and wandb's callbacks to the second.
    vars(run).update(vars(live))
    live.__dict__ = vars(run)
    versions.active_runs().remove(live)
    run._settings.silent, run._settings.resumed = was_silent, was_resumed
    run.summary, run._torch_history = summary, history
    bind(run, config, _metrics[config])
    bind_summary(run, run._summary_get_current_summary_callback, run._summary_update_callback)
    config.persist()  # the server's copy may be older
    record = sys.modules[PROTOCOL].MetricRecord
    for metric in _metrics[config]:
        versions.interface_of(run)._publish_metric(record.FromString(metric))
    summary.update(closed.summary)
    advance(run, step, closed.open_row)


def send_open_row(run: Any) -> None:
    """Reopens a run that is still closed when the program exits. wandb's own exit handler then finishes it.

    Only wandb.run is reopened, because reitos.load() may have returned another program's run. A process without
    a keeper, such as a sticky worker, has only borrowed the state.
    """
    closed = versions.interface_of(run)
    keeper = getattr(sys.modules.get("reitos.kernel.current"), "keeper", None)
    if keeper and type(closed) is Closed and closed.pid == os.getpid():
        with EXIT.recording():  # an error would keep Python from waiting for the program's threads
            if run is sys.modules["wandb"].run:
                reopen(run)
                return
        warned.emit(message("wandb-row-unsent", run=run.id))


def advance(run: Any, step: int, open_row: Sequence[bytes]) -> None:
    """Makes an open run go on at the saved step, although an earlier attempt may have logged further ones."""
    interface = versions.interface_of(run)
    if earlier := vars(interface).get("_publish_partial_history"):
        earlier.uninstall()
    protocol = sys.modules[PROTOCOL]
    # The helper of a resumed run takes over the server's step only with its first request.
    interface._publish_partial_history(protocol.PartialHistoryRequest(action={"flush": False}))
    items = map(protocol.HistoryItem.FromString, open_row)
    _open_rows[interface] = step, {item.key: item for item in items}
    repetition = Repetition(run, step)
    if step < repetition.end:
        repetition.install(step)
    else:
        repetition.send_from(step)


class Repetition:
    """Takes the requests of log() for the steps that the run already has, and leaves out those that are equal.

    The first request that differs, or that is for a new step, ends the repetition, and all others are sent.
    The earlier values come from the attempts' local files. A row that these lack counts as different.
    """

    def __init__(self, run: Any, step: int) -> None:
        self.run, self.interface = run, versions.interface_of(run)
        self.counter = versions.step_attribute(run)
        self.accepted = run.step  # the helper ignores lower steps; it starts an offline run at 0 again
        self.rows: dict[int, files.Row] = {}
        if run.offline or step < self.accepted:
            with REPEATS.recording():
                self.rows = files.read_rows(run._settings, step)
        # Rows that are only in the file of an online run have not reached the server.
        self.end = max(self.accepted, max(self.rows, default=-1) + 1 if run.offline else 0)

    def install(self, step: int) -> None:
        setattr(self.run, self.counter, step)
        REPEATS.replace(self.interface, "_publish_partial_history", self)
        REPEATS.replace(self.interface, "deliver_history_step", lambda: self)

    def uninstall(self) -> None:
        for name in "_publish_partial_history", "deliver_history_step":
            vars(self.interface).pop(name, None)
        setattr(self.run, self.counter, self.accepted)

    def wait_or(self, timeout: float) -> Repetition:
        """Stands in for the helper's reply to `run.step`."""
        return self

    @property
    def step(self) -> int:
        return int(getattr(self.run, self.counter))

    def __call__(self, request: Any) -> None:
        has_step = request.HasField("step")
        step = request.step.num if has_step else self.step
        if step < self.step:
            return  # the helper would ignore it in any run
        with REPEATS.recording():
            if step < self.end and self.absorb(request, self.rows.get(step, {})):
                return
        self.uninstall()
        start = max(step, self.accepted)
        is_ignored = has_step and step < start
        if step < self.end:
            steps = message("tracker-steps", first=step, last=self.end - 1)
            warned.emit(message("wandb-steps-kept", steps=steps) if is_ignored
                        else message("wandb-steps-twice", steps=steps, start=start))
        if not is_ignored:
            self.send_from(step)
        self.interface._publish_partial_history(request)

    def absorb(self, request: Any, earlier: files.Row) -> bool:
        """Returns whether the earlier row has all values of the request. If so, they reach only the summary."""
        values = {item.key: json.loads(item.value_json) for item in request.item if item.key != "_timestamp"}
        for path, value in files.flatten(values).items():
            is_equal = (path, value) in earlier.items()  # also for NaN, of which json has one object
            if not is_equal and not (path in earlier and is_timing(path[-1])):
                return False
        note_row(None, self.interface, request)
        self.run.summary.update(values)
        return True

    def send_from(self, step: int) -> None:
        """Moves the helper to this step, unless it is further on, and sends the step's open row."""
        open_step, items = _open_rows.pop(self.interface)
        request = sys.modules[PROTOCOL].PartialHistoryRequest(item=items.values() if open_step == step else ())
        request.step.num, request.action.flush = max(step, self.accepted), False
        setattr(self.run, self.counter, request.step.num)
        self.interface._publish_partial_history(request)


# ---- migrating ----


def close(run: Any) -> None:
    saved = reduce_run(run)[1]
    try:
        finish_copy(run)
    finally:
        turn_into(run, sys.modules[RUN].Run(settings=sys.modules["wandb"].Settings(**saved[0])))
        versions.set_interface(run, Closed(run, {}, ()))  # so that the restore fills this very object
        restore_run(*saved[:-1], has_lost_buffer=False)  # finish() has committed the open row


def close_runs() -> list[str]:
    for run in list(versions.active_runs()) if "WANDB_SERVICE" in os.environ else ():
        if is_open(run):
            close(run)
    return [f"wandb is still uploading the run {name} (wait for it, or check the network)"
            for name, closing in _closing.items() if closing.is_alive()]


@adapter.on_import(RUN)
def allow_migration(module: Any) -> None:
    departure.thread_modules.append("wandb")
    departure.programs.append(b"/wandb-core\0")
    departure.steps.append(close_runs)
