"""Continues `Trainer.fit()` of Lightning 2.

A savepoint is taken after a batch and any validation that follows it. It holds the whole Trainer, with its
loops and their progress, so continuing re-enters the loops without the set-up that `fit()` would repeat.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from reitos.autosave import NotResumable, random_state, replay
from reitos.autosave.method_hooks import Hooks

if TYPE_CHECKING:
    from reitos.autosave.trainers import TrainerSite

PACKAGES = "lightning.pytorch", "pytorch_lightning"


def _package_of(trainer: Any) -> str | None:
    return next((name for name in PACKAGES if replay.has_base(trainer, f"{name}.trainer.trainer", "Trainer")),
                None)


class LightningTraining:
    @staticmethod
    def supports(value: Any) -> bool:
        return _package_of(value) is not None and hasattr(value.fit_loop.epoch_loop, "on_iteration_done")

    def __init__(self, trainer: Any, site: TrainerSite) -> None:
        self.trainer, self._site = trainer, site
        self._fit_loop, self._epoch_loop = trainer.fit_loop, trainer.fit_loop.epoch_loop
        self._created: dict[str, Any] | None = None  # replay.origin_of() the data iterator
        self._first_fetch: random_state.States = []
        self.hooks = Hooks()
        self.hooks.add(self._fit_loop, "_load_combined_loader_states", self._before_first_iterator)
        self.hooks.add(self._epoch_loop, "on_run_start", self._start_epoch)
        self.hooks.add(self._epoch_loop, "on_iteration_done", self._after_batch)

    def _origin(self) -> dict[str, Any] | None:
        return self._site.cell.guarded(lambda: replay.origin_of(self._fit_loop._combined_loader.flattened))

    def _before_first_iterator(self, load_states: Callable[[], None]) -> None:
        load_states()
        self._created = self._origin()

    def _start_epoch(self, start: Callable[[Any], None], fetcher: Any) -> None:
        origin, iterator = self._origin(), id(fetcher.combined_loader._iterator)
        replaces_iterator = self.trainer.current_epoch > 0 and not self._epoch_loop.restarting
        start(fetcher)
        if replaces_iterator or id(fetcher.combined_loader._iterator) != iterator:
            self._created = origin
        self._first_fetch = random_state.recapture(origin["random"]) if origin else []

    def _after_batch(self, done: Callable[[], None]) -> None:
        done()
        trainer = self.trainer
        is_ending = trainer.should_stop or trainer.global_step == trainer.max_steps
        if not is_ending and sys.exc_info()[1] is None:  # Lightning also calls it while an error propagates
            self._site.on_step(trainer.global_step, self._capture)

    def _capture(self) -> dict[str, Any]:
        fetcher = self._fit_loop._data_fetcher
        if self._created is None or not hasattr(fetcher, "batches") or self.trainer.world_size > 1:
            raise NotResumable("this kind of Lightning training cannot be resumed")
        return {"created": self._created, "first_fetch": self._first_fetch,
                "consumed": self._epoch_loop.batch_progress.current.ready}

    def resume(self, saved: dict[str, Any]) -> None:
        self._created, self._first_fetch = saved["created"], saved["first_fetch"]
        call = importlib.import_module(f"{_package_of(self.trainer)}.trainer.call")
        self._rebuild_iterator(saved)
        call._call_and_handle_interrupt(self.trainer, self._finish_fit, call)

    def _rebuild_iterator(self, saved: dict[str, Any]) -> None:
        fetcher = self._fit_loop._data_fetcher
        progress = {name: vars(fetcher)[name] for name in ("fetched", "done", "batches")}
        fetcher.combined_loader._iterator = None
        with random_state.preserved(saved["created"]["random"]):
            replay.rewind(saved["created"])
            iter(fetcher)
            random_state.restore(saved["first_fetch"])
            for _ in range(saved["consumed"]):
                next(fetcher)
        vars(fetcher).update(progress)

    def _finish_fit(self, call: Any) -> None:
        """The part of Trainer._run() from the middle of the current epoch."""
        trainer, skipped = self.trainer, Hooks()
        module = trainer.lightning_module
        module.trainer = trainer  # a pickled module omits it
        if (bar := trainer.progress_bar_callback) is not None:
            bar.on_train_start(trainer, module)
            bar.on_train_epoch_start(trainer, module)
        for name in "reset", "on_run_start", "on_advance_start":
            skipped.skip_once(self._fit_loop, name)
        for name in "reset", "on_run_start":
            skipped.skip_once(self._epoch_loop, name)
        try:
            self._fit_loop.run()
        finally:
            skipped.remove()
        trainer._teardown()
        call._call_callback_hooks(trainer, "on_fit_end")
        call._call_lightning_module_hook(trainer, "on_fit_end")
        call._call_teardown_hook(trainer)
        trainer.state.status, trainer.state.stage = type(trainer.state.status).FINISHED, None
        trainer.training = False
