"""Runs the edited set-up outside the sandbox, once the user has accepted that.

Its new files, its programs and its requests are then real. It also replaces the *products*: those files that
still have exactly what the saved set-up writes. A log or checkpoint has the loop's work, and so is no product.
If the sandbox has given no trustworthy control, that runs here first, and what it creates is removed again.

Each side runs in a rebuild's view of the files, and is repaired like a rebuild's set-up. Of what native code
and programs overwrite, only the edited side's prepared data stays: see FirstStart.repair(). After a failure,
the new files are removed and the products return. After a kill, FirstStart.recover() does that next time.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace

from reitos.autosave.continuing.first_start import fresh_names
from reitos.autosave.continuing.first_start.first_view import read_journal
from reitos.autosave.continuing.first_start.outputs import FirstStart
from reitos.autosave.continuing.setup import effects, job, pair
from reitos.autosave.continuing.setup.job import Job, Outcome, RealSide
from reitos.autosave.files.checks import rewritten
from reitos.autosave.files.nodes import with_parents


class RealRun:
    """`work.known` is the sandbox's control, if that can be trusted."""

    def __init__(self, work: Job, directory: str, first: FirstStart, show: Callable[[str], None]) -> None:
        self._work = work
        self._directory = directory
        self._first = first
        self._show = show

    @contextlib.contextmanager
    def running(self) -> Iterator[tuple[Outcome, Outcome]]:
        """Yields the two outcomes. The files stay unless the block raises. Raises SetUpFailed and OSError."""
        control = self._work.known
        if control is None:
            with self._running_side(job.CONTROL, None) as control:
                pair.require_control(control)
        varied = None
        if control.lacks_input:
            with self._running_side(job.VARIED, control) as varied:
                pair.require_edited(control, varied)
        with self._running_side(job.EDITED, control) as edited:
            pair.require_edited(control, edited)
            edited.varied = varied.differences if varied else []
            yield control, edited

    @contextlib.contextmanager
    def _running_side(self, name: str, control: Outcome | None) -> Iterator[Outcome]:
        products: set[str] = set()
        if control and name == job.EDITED:
            products = effects.find_products(control, self._work.outputs)
        folder, outputs = self._first.prepare(products)
        lasting: set[str] = set()
        try:
            sees_outputs = control.sees_outputs if control else self._work.sees_outputs
            outputs = replace(outputs, origins={} if sees_outputs else self._work.outputs.origins)
            work = replace(self._work, known=control, outputs=outputs, sees_outputs=sees_outputs,
                           real=RealSide(name, folder, products))
            outcome = pair.run_sides(work, self._directory)[name]
            yield outcome
            if control and name == job.EDITED:
                lasting = self._keep(folder, products, control, outcome)
        finally:
            self._first.take_back(folder, lasting | products)
            while self._first.notices:
                self._show(self._first.notices.pop(0))
            shutil.rmtree(folder, ignore_errors=True)  # the undo log takes with it what remains

    def _keep(self, folder: str, products: set[str], control: Outcome, edited: Outcome) -> set[str]:
        """Keeps the new products, and returns the created paths that are to stay."""
        prepared = self._first.repair(folder, products.intersection(edited.written))
        # A cache may have fewer parts than before, and its reader would mix the old with the new.
        changed = {os.path.dirname(path) for path in products & effects.list_changed(control, edited)}
        changed &= edited.folders
        fresh_names.set_aside([path for path in products - edited.written.keys()
                               if os.path.dirname(path) in changed and os.path.lexists(path)])
        rewritten.note(self._first.log, products | prepared)
        # A new path that the control has made too has a time stamp. The run goes on under its saved name.
        created = set(read_journal(folder)) - products
        repeated = created & {*control.folders, *control.written}
        return {path for path in created
                if repeated.isdisjoint(with_parents(path)) and fresh_names.EVENTS_MARK not in path}
