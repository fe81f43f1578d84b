"""Runs a set-up with its saved and its present inputs, and adds what differs to the plan."""

from __future__ import annotations

import contextlib
import os
import pickle
import sys

from reitos.autosave.corrections.corrections import Corrections
from reitos.autosave.inputs.changed import ChangedInputs
from reitos.autosave.planning.changes import Change, ChangePlan, Kind, Verdict
from reitos.autosave.setup import pair, route
from reitos.autosave.setup.job import Job, Side
from reitos.autosave.setup.program import CellProgram, Program, ScriptProgram, SetUpFailed
from reitos.state.common import mark
from reitos.state.daemon.channel import close_all
from reitos.state.process import environment
from reitos.state.restoring.checkout import Checkout
from reitos.wording.messages import message


class SetUp:
    """For one attempt to continue. Use it after corrections.resume(), which finds the loop in edited code."""

    def __init__(self, checkout: Checkout, corrections: Corrections, inputs: ChangedInputs,
                 plan: ChangePlan) -> None:
        self._checkout = checkout
        self._corrections = corrections
        self._inputs = inputs
        self._plan = plan

    def draft_script(self) -> None:
        """Calls draft() for this process's script, if its set-up or an input has changed."""
        corrections = self._corrections
        if not self._inputs and not corrections.needs_setup:
            return
        namespace = self._checkout.host.namespace
        module = getattr(namespace.get("__spec__"), "name", "")
        saved = sys.argv[1:] if self._inputs.arguments is None else self._inputs.arguments
        self.draft(ScriptProgram(namespace["__file__"], corrections.saved_source, [sys.argv[0], *saved], module),
                   ScriptProgram(namespace["__file__"], corrections.source, sys.argv, module))

    def draft(self, control: Program, edited: Program) -> bool:
        """Adds the effects of the edit to the plan, and returns True. Otherwise a line of the plan says why."""
        try:
            self.compare(control, edited)
        except SetUpFailed as failure:
            self._plan.add(Change(Kind.SETTING, "the set-up", Verdict.REFUSED,
                                  note=message("set-up-failed", why=failure.why)))
            return False
        return True

    def compare(self, control: Program, edited: Program) -> None:
        """Does what draft() does, but raises SetUpFailed instead of adding a line about a failure."""
        from reitos.autosave.settings import scopes, transplant
        host = self._checkout.host
        corrections = self._corrections
        old = list(route.frames_of(corrections.saved_position, corrections.saved_source, host))
        new = list(route.frames_of(corrections.position, corrections.source, host))
        work = Job(Side(control, route.find(old, []), self._inputs), Side(edited, route.find(new, [])),
                   environment.start["path"])
        with contextlib.ExitStack() as cleanup:
            for side in work.control, work.edited:
                if isinstance(side.program, CellProgram) and side.program.version:
                    side.image = self._checkout.saver.ask("checkout", version=side.program.version)[1]
                    cleanup.callback(close_all, side.image)
            outcome = pair.run(work, mark.script_folder or os.getcwd())
        saved = scopes.from_position(host.namespace, corrections.position, corrections.source, host)
        transplant.draft(pickle.loads(outcome.result), saved, self._plan)
