"""Runs a study: starts trials on free workers and records their results.

Only this process writes to the study. A trial keeps its number and parameters when it is repeated after a
crash, and gets its result in one write, so it is neither lost nor counted twice.
"""

from __future__ import annotations

import queue
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

import optuna
from optuna.study import StudyDirection
from optuna.trial import TrialState

from reitos.contexts import CallTimeoutError, SetupError, WorkerLostError
from reitos.tuning.assignment import Policy
from reitos.tuning.devices import DeviceClass
from reitos.tuning.remote_trial import run_trial
from reitos.tuning.spaces import SearchSpaces
from reitos.tuning.trial_server import TrialServer

DEVICE_ATTRIBUTE = "reitos_device"
SECONDS_ATTRIBUTE = "reitos_seconds"
ERROR_ATTRIBUTE = "reitos_error"
ERROR_CHARACTERS_MAX = 2000

logger = optuna.logging.get_logger("optuna.reitos")  # follows optuna.logging.set_verbosity()


@dataclass(frozen=True)
class Limits:
    trials: float  # in the whole study
    deadline: float  # of time.monotonic(), for starting a trial
    catch: tuple[type[Exception], ...]


@dataclass(frozen=True)
class Attempt:
    trial: Any
    device: int
    space: int | None  # None if the trial was created earlier, so that the policy had no choice


class Coordinator:
    def __init__(
        self,
        study: Any,
        spaces: SearchSpaces,
        devices: Sequence[DeviceClass],
        policy: Policy,
        server: TrialServer,
        limits: Limits,
        callbacks: Sequence[Callable[[Any, Any], object]],
    ) -> None:
        self._study = study
        self._spaces = spaces
        self._devices = devices
        self._policy = policy
        self._server = server
        self._limits = limits
        self._callbacks = callbacks
        self._running: dict[Future[Any], Attempt] = {}
        self._done = queue.SimpleQueue[Future[Any]]()
        self._interrupted = deque[int]()  # Optuna's IDs of trials that an earlier search left running
        self._finished = 0
        self._error: BaseException | None = None

    def run(self) -> None:
        """After an error, lets the running trials finish and then raises it."""
        self._load_history()
        # Optuna allows Study.stop(), which callbacks and GridSampler call, only under this flag.
        self._study._stop_flag = False
        self._study._thread_local.in_optimize_loop = True
        try:
            while self._fill_free_workers():
                future = self._done.get()
                with self._server.lock:
                    finished = self._finish(future)
                for callback in self._callbacks if finished else ():
                    callback(self._study, finished)
        finally:
            self._study._thread_local.in_optimize_loop = False
        if self._error:
            raise self._error

    def _load_history(self) -> None:
        names = [device.name for device in self._devices]
        for trial in self._study.get_trials(deepcopy=False):
            if trial.state == TrialState.RUNNING:
                self._interrupted.append(trial._trial_id)
            elif trial.state.is_finished():
                self._finished += 1
                name = trial.user_attrs.get(DEVICE_ATTRIBUTE)
                self._learn(trial, names.index(name) if name in names else None, None)
        if self._finished or self._interrupted:
            self._study.sampler.reseed_rng()  # a seeded sampler would propose the same trials again

    def _count_startable(self) -> float:
        if self._error or self._study._stop_flag or time.monotonic() >= self._limits.deadline:
            return 0
        return self._limits.trials - self._finished - len(self._running)

    def _fill_free_workers(self) -> bool:
        """Returns whether any trial is running."""
        for index, device in enumerate(self._devices):
            while device.busy < device.slots and (remaining := self._count_startable()) > 0:
                space = self._policy.choose(index)
                if self._running and self._policy.should_wait(space, index, remaining):
                    break
                with self._server.lock:
                    attempt = self._next_attempt(index, space)
                    self._server.trials[attempt.trial.number] = attempt.trial
                future = device.context.submit(
                    run_trial, self._server.address, self._server.key, attempt.trial.number
                )
                device.busy += 1
                self._running[future] = attempt
                future.add_done_callback(self._done.put)
        return bool(self._running)

    def _next_attempt(self, device: int, space: int) -> Attempt:
        if self._interrupted:
            return Attempt(optuna.Trial(self._study, self._interrupted.popleft()), device, None)
        if self._spaces.names:
            if self._study.get_trials(deepcopy=False, states=(TrialState.WAITING,)):
                return Attempt(self._study.ask(), device, None)
            self._study.enqueue_trial(self._spaces.parameters[space])
        self._policy.record_start(space, device)
        return Attempt(self._study.ask(), device, space)

    def _finish(self, future: Future[Any]) -> Any:
        """Returns the finished trial, or None if it never ran and is left for a later search."""
        attempt = self._running.pop(future)
        trial, device = attempt.trial, self._devices[attempt.device]
        device.busy -= 1
        del self._server.trials[trial.number]
        error = future.exception()
        if isinstance(error, SetupError):
            self._error = self._error or error
            return None
        trial.set_user_attr(DEVICE_ATTRIBUTE, device.name)
        if (seconds := getattr(future, "run_seconds", None)) is not None:
            trial.set_user_attr(SECONDS_ATTRIBUTE, seconds)
        if error is None:
            finished = self._study.tell(trial, future.result())
            self._check_spaces_are_used(finished)
        elif isinstance(error, optuna.TrialPruned):
            finished = self._study.tell(trial, state=TrialState.PRUNED)
        else:
            finished = self._fail(trial, error)
        if finished.state != TrialState.FAIL:
            outcome = finished.values if finished.state == TrialState.COMPLETE else "pruned"
            logger.info(
                "Trial %d on %s with parameters %s: %s", trial.number, device.name, trial.params, outcome
            )
        self._finished += 1
        self._learn(finished, attempt.device, attempt.space)
        return finished

    def _fail(self, trial: Any, error: BaseException) -> Any:
        summary = f"{type(error).__name__}: {error}"[:ERROR_CHARACTERS_MAX]
        trial.set_user_attr(ERROR_ATTRIBUTE, summary)
        logger.warning("Trial %d with parameters %s failed: %s", trial.number, trial.params, summary)
        if not isinstance(error, (WorkerLostError, CallTimeoutError, *self._limits.catch)):
            self._error = self._error or error
        return self._study.tell(trial, state=TrialState.FAIL)

    def _check_spaces_are_used(self, trial: Any) -> None:
        for name in self._spaces.names:
            if name not in trial.params:
                message = f"spaces lists {name!r}, but the objective did not suggest it in trial {trial.number}"
                self._error = self._error or ValueError(message)

    def _learn(self, trial: Any, device: int | None, space: int | None) -> None:
        """`space` is None unless the policy already knows that the trial has started."""
        if space is None:
            space = self._spaces.find(trial.params)
            if space is None:
                return
            self._policy.record_start(space, device)
        loss = None
        if trial.state == TrialState.COMPLETE:
            loss = -trial.values[0] if self._study.directions[0] == StudyDirection.MAXIMIZE else trial.values[0]
        self._policy.ranking.record(space, loss, self._spaces.measure_complexity(trial.distributions))
        # A space that fails at once must not look cheap.
        if device is not None and trial.state != TrialState.FAIL and SECONDS_ATTRIBUTE in trial.user_attrs:
            self._policy.run_times.record(space, device, trial.user_attrs[SECONDS_ATTRIBUTE])
