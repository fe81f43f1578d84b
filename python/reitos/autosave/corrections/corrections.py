"""Continues a savepoint with the user's corrections to its code.

Once the savepoint is loaded, resume() compares its code with the present one: the cell, redefined functions and
classes, and the user's modules. It moves each saved frame into the new code, and drafts the changes to existing
functions and classes. If anything does not fit, it raises NotResumable, and no object has changed; only edited
imports and definitions may have run. apply() then makes the changes, and cannot fail.

For example, a user edits `evaluate()` after it has raised an error in the third epoch. The loop continues from
its savepoint, and its next call runs the new `evaluate()`.

A *position* has the saved frames: its "top_levels" are those of the cell, its magics and its script, and its
"functions" are the running calls, from the outermost. A *revision* pairs old functions with new ones
(revision.py). The *plan* collects the changes and notices (plan.py).
"""

from __future__ import annotations

import ast
import enum
import gc
import inspect
import linecache
import re
import sys
import types
from collections.abc import Callable, Sequence
from typing import Any

from reitos.autosave.constants import Constants
from reitos.autosave.corrections import (
    arguments,
    compiled,
    earlier_cells,
    frames,
    functions,
    history,
    own_modules,
    review,
    running_code,
    suspended,
)
from reitos.autosave.corrections.plan import Plan
from reitos.autosave.corrections.redefinitions import Redefinitions, unify_classes
from reitos.autosave.corrections.revision import differs
from reitos.autosave.position import Position, Resumption
from reitos.resources import resource_requests
from reitos.state.common import continue_options, generated_code, names
from reitos.state.common.continue_options import CHANGED_CODE, CHANGED_MODULES
from reitos.state.common.host import Host
from reitos.state.common.reflection import MAIN_MODULES
from reitos.state.common.restored import abridged
from reitos.state.frames import NotResumable
from reitos.state.frames.definitions import LAMBDA
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.process import modules
from reitos.wording.messages import message


class Policy(enum.Enum):
    """Which edits a cell takes without an option."""

    ALL = enum.auto()  # a user has asked to continue
    NOT_RUN = enum.auto()  # a script or batch notebook: edits to comments, and to code that has not run
    NONE = enum.auto()  # the cell continues by itself, or as it was saved


def _require_same_source(saved: SavedFunction) -> None:
    """Raises NotResumable if a running function's text is no longer in its module's file.

    The rest of a module is imported again, and might not fit the saved function.
    """
    function = saved["function"]
    file = function.__globals__.get("__file__")
    if function.__module__ in MAIN_MODULES or not isinstance(file, str):
        return
    if generated_code.origin_of(function.__code__):  # no file has it
        return
    linecache.checkcache(file)
    source = "".join(linecache.getlines(file, function.__globals__))
    if function.__name__ == LAMBDA and saved["text"][1:-1].strip() in source:  # without the added parentheses
        return
    blocks = (inspect.getblock(source[match.start():].splitlines(True))
              for match in re.finditer(re.escape(saved["text"]), source))
    if saved["text"] not in map("".join, blocks):
        raise NotResumable(message("function-changed", function=function.__name__, path=file))


def _running(position: Position) -> set[str]:
    """Returns the names of the running functions."""
    return {saved["function"].__name__ for saved in position["functions"]}


class Corrections:
    """Corrects the code for one attempt to continue. Use it on the main thread.

    `count` and `saved_source` are those of the saved cell, and `source` is that of the cell that continues it.
    transform(tree) applies the host's own transformers of syntax trees.
    """

    def __init__(self, host: Host, transform: Callable[[ast.Module], ast.Module], constants: Constants,
                 policy: Policy, count: int, saved_source: str, source: str) -> None:
        self._host = host
        self._transform = transform
        self._constants = constants
        self._policy = policy
        self._count = count
        self.saved_source = saved_source
        self.source = source
        self._plan = Plan()
        self._is_second_load = False
        self._ineffective_in_generators: list[str] = []  # found by the first load
        self.earlier_cells: Sequence[earlier_cells.EarlierCell] = ()  # of a batch run
        self.saved_position: Position  # resume() sets it, and the next two
        self.position: Position  # in the corrected code
        self.needs_setup = False  # an edit may change what the code before the loop builds
        self.has_refused = False  # because of an edit
        self.applied: list[str] = []  # the names of what apply() has changed

    def require_unedited(self) -> None:
        """Raises NotResumable if the cell was edited. It replaces resume() for a savepoint without frames."""
        if self.source != self.saved_source:
            self.has_refused = True
            raise NotResumable(message("edited-old-savepoint"))

    def resume(self, position: Position, redefined: dict[str, object]) -> Resumption:
        """Drafts all corrections, and returns the frames with which the cell continues.

        Call it once the savepoint's variables are loaded. `redefined` has, by variable, the functions and
        classes that later cells put in the place of the savepoint's. Raises NotResumable if an edit does not
        fit, and LoadAgain, at most once, if a suspended generator was edited.
        """
        self._plan = Plan(takes_constants=self._policy is Policy.NOT_RUN)
        self.saved_position = position
        position = {**position, "functions": list(map(self._with_aliases, position["functions"]))}
        self.has_refused = True
        with self._plan.drafting():
            self._correct_modules(position)
            self._adopt(redefined)
            parse = running_code.RunningCode(self._host, self._transform, self._plan).parse_cell
            earlier_cells.correct(self.earlier_cells, self._count, parse, self._host.namespace, self._plan)
            is_in_loop = self._correct_top_levels(position, bool(self._plan.revisions))
            preambles = self._correct_frames(position, is_in_loop)
            if self._plan.revisions or self._plan.classes:
                self._correct_objects(position)
        self.has_refused = False
        self.position = position
        self.needs_setup = bool(self._plan.ineffective)
        return Resumption(position, self._constants, preambles)

    def _accepts(self, *words: str) -> bool:
        """Returns whether the policy allows all edits, or the user has chosen one of these options."""
        return self._policy is Policy.ALL or not continue_options.chosen().isdisjoint(words)

    def _with_aliases(self, saved: SavedFunction) -> SavedFunction:
        """Returns the frame, with those local variables added that were saved as the names of globals."""
        namespace = self._host.namespace
        aliases = saved.get("aliases", {})
        known = {name: namespace[alias] for name, alias in aliases.items() if alias in namespace}
        return {**saved, "variables": known | saved["variables"]}

    def _correct_top_levels(self, position: Position, has_others: bool) -> bool:
        """Replaces the top-level frames of `position`, and returns whether one of them is in a loop.

        `has_others` says that there are corrections to the code that they call. With nothing to correct, the
        result is False.
        """
        scripts = running_code.edited_scripts(position["top_levels"])
        if scripts and self._policy is Policy.NONE:
            raise NotResumable(message("script-changed", path=scripts[0]["path"]))
        is_edited = bool(scripts) or self.source != self.saved_source
        if not is_edited and not has_others:
            return False
        if resource_requests.request_line(self.source) != resource_requests.request_line(self.saved_source):
            raise NotResumable(message("request-edited"))
        code = running_code.RunningCode(self._host, self._transform, self._plan)
        position["top_levels"] = code.correct(position["top_levels"], self.saved_source, self.source)
        return code.is_in_loop

    def _adopt(self, redefined: dict[str, object]) -> None:
        """Plans to update the savepoint's functions and classes from those that later cells defined."""
        namespace = self._host.namespace
        sources = names.cell_sources(namespace)
        earlier = sources[:self._count + 1]
        later = sources[self._count + 1:]
        for name, new in redefined.items():
            old_node = new_node = None
            assigned: frozenset[str] = frozenset()
            if isinstance(new, type):
                old_node = history.class_statement(earlier, name)
                new_node = history.class_statement(later, name) or old_node
                assigned = history.assigned_attributes(later, name)
            adopter = Redefinitions(self._plan, namespace, is_later=True, assigned=assigned)
            adopter.adopt(name, namespace.get(name), new, old_node, new_node)

    def _correct_modules(self, position: Position) -> None:
        """Drafts the corrections to the user's modules, or raises NotResumable if the policy forbids them."""
        imported_anew = modules.others(position["modules"])
        if imported_anew and not self._accepts(CHANGED_MODULES, CHANGED_CODE):
            raise NotResumable(message("code-changed", what=sys.modules[imported_anew[0]].__file__))
        edited = modules.edited() if self._policy is Policy.ALL else {}
        for name in dict.fromkeys([*edited, *imported_anew]):
            own_modules.correct(self._plan, name, position["modules"].get(name), edited.get(name),
                                self._host.namespace)

    def _correct_frames(self, position: Position, is_in_loop: bool) -> dict[int, tuple[int, ...]]:
        """Replaces the function frames of `position` with frames in the corrected code.

        Returns each frame's *preamble* by the frame's index: the numbers of the statements that run before it
        continues. `is_in_loop` says whether the top-level code is in a loop.
        """
        corrected: list[SavedFunction] = []
        preambles = {}
        for saved in position["functions"]:
            code = frames.successor(saved, self._plan)
            if code is None:
                _require_same_source(saved)
                corrected.append(saved)
                if not is_in_loop:
                    is_in_loop = frames.is_in_loop(saved)
                continue
            self._require_accepted(saved["function"], code)
            frame = frames.CorrectedFrame(saved, code, corrected, self._plan, is_in_loop)
            preambles[len(corrected)] = frame.preamble
            is_in_loop |= frame.is_in_loop
            corrected.append(frame.saved)
        position["functions"] = corrected
        for call in self._plan.calls:
            arguments.pass_on(call, corrected, self._plan)
        if self._policy is Policy.NOT_RUN and self.source != self.saved_source:
            self._review(position)
        return preambles

    def _require_accepted(self, function: types.FunctionType, code: types.CodeType) -> None:
        """Raises NotResumable if `code` changes a module's running function without the user's consent."""
        if function.__module__ in MAIN_MODULES:
            return
        if differs(function.__code__, code) and not self._accepts(CHANGED_CODE):
            raise NotResumable(message("code-changed", what=f"{code.co_name}() in {code.co_filename}"))

    def _review(self, position: Position) -> None:
        """Raises NotResumable if edited code may have run already, unless the user has accepted that."""
        edit = review.find_edit_that_ran(self._plan, _running(position))
        if edit and not self._accepts(CHANGED_CODE):
            raise NotResumable(message("edit-may-have-run", what=edit))

    def _correct_objects(self, position: Position) -> None:
        """Drafts the changes to existing functions, generators, instances and caches."""
        plan = self._plan
        objects = gc.get_objects()
        namespaces = {id(each.namespace): each.namespace for each in plan.revisions}
        own = [value for value in objects
               if type(value) is types.FunctionType and id(value.__globals__) in namespaces]
        roots = [position, *(value for namespace in namespaces.values() for value in namespace.values())]
        running = [frames.running_call(saved) for saved in position["functions"]]
        functions.update(plan, own, running, roots)
        self._correct_generators(suspended.find_edited(objects, plan, roots))
        if plan.classes:
            plan.defer(unify_classes, plan.classes, objects)
        self._name_functions(position, own, {type(value).__qualname__ for value in objects})
        if plan.changed:
            compiled.refresh(plan, list(namespaces.values()), objects)

    def _correct_generators(self, generators: list[Any]) -> None:
        """Raises LoadAgain if the first load has edited generators. The second load reports those left."""
        plan = self._plan
        if generators and not self._is_second_load:
            self._is_second_load = True
            plan.ineffective.clear()
            places = suspended.translate(generators, plan)
            self._ineffective_in_generators = plan.ineffective
            raise suspended.LoadAgain(places)
        plan.ineffective += self._ineffective_in_generators
        plan.notes += [message("generator-keeps-code", function=each.__name__)
                       for each in generators]

    def _name_functions(self, position: Position, own: list[types.FunctionType], kinds: set[str]) -> None:
        """Lists the edited functions in the plan, and those whose edits come too late to have an effect.

        `own` has the existing functions of the corrected namespaces, and `kinds` the names of the classes that
        have instances.
        """
        plan = self._plan
        running = _running(position)
        others = [function.__code__ for function in own if function.__name__ not in running]
        for revision in plan.revisions:
            for name, code in revision.edited_functions():
                label = f"{'.'.join(name)}()"
                if name[-1] == "__init__" and ".".join(name[:-1]) in kinds:
                    plan.ineffective.append(f"{label} for existing objects")
                elif len(name) == 1 and name[0] not in running:
                    has_finished = review.has_finished(code, plan, others)
                    if has_finished and not revision.edits_only_inner_functions(code):
                        plan.ineffective.append(label)
                if revision.namespace.get("__name__") in MAIN_MODULES:
                    plan.changed.append(label)

    def apply(self) -> list[str]:
        """Makes the drafted changes, and returns notices. Call it when nothing can be refused any more."""
        plan = self._plan
        self._plan = Plan()
        plan.apply()
        self.applied = list(dict.fromkeys(plan.changed))
        lines = []
        if self.applied:
            lines.append(message("edits-applied", names=abridged(self.applied)))
        if plan.ineffective:
            lines.append(message("edits-without-effect", edits=", ".join(dict.fromkeys(plan.ineffective))))
        if plan.ineffective and self._policy is Policy.ALL:
            lines.append(message("how-to-change-value"))
        return lines + list(dict.fromkeys(plan.notes))
