"""Continues a savepoint with the user's corrections to its code.

Once the savepoint is loaded, resume() compares its code with the present one: the cell, redefined functions and
classes, and the user's modules. It moves each saved frame into the new code, and drafts the changes to existing
functions and classes. If anything does not fit, it raises NotResumable, and no object has changed; only edited
imports and definitions may have run. apply() then makes the changes, and cannot fail.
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

from reitos import resource_requests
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
from reitos.state.common import continue_options, generated_code, names
from reitos.state.common.continue_options import CHANGED_CODE, CHANGED_MODULES
from reitos.state.common.restored import abridged
from reitos.state.common.reflection import MAIN_MODULES
from reitos.state.frames import NotResumable
from reitos.state.frames.definitions import LAMBDA
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.process import modules

ACCEPT = f"To accept that, first run `%env {continue_options.VARIABLE}={CHANGED_CODE}`"


class Policy(enum.Enum):
    """Which edits a cell takes without an option."""

    ALL = enum.auto()  # a user has asked to continue
    NOT_RUN = enum.auto()  # a script or batch notebook: edits to comments, and to code that has not run
    NONE = enum.auto()  # the cell continues by itself, or as it was saved


def _require_same_source(saved: SavedFunction) -> None:
    """The rest of a module is imported again, and might not fit the saved function."""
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
        raise NotResumable(f"{function.__name__}() in {file} has changed since the savepoint")


def _running(position: Position) -> set[str]:
    return {saved["function"].__name__ for saved in position["functions"]}


class Corrections:
    """For one attempt to continue, on the main thread.

    `count` and `saved_source` are those of the saved cell, and `source` is that of the cell that continues it.
    transform(tree) applies the shell's own transformers of syntax trees.
    """

    def __init__(self, shell: Any, transform: Callable[[ast.Module], ast.Module], constants: Constants,
                 policy: Policy, count: int, saved_source: str, source: str) -> None:
        self._shell, self._transform, self._constants, self._policy = shell, transform, constants, policy
        self._count, self._saved_source, self._source = count, saved_source, source
        self._plan = Plan()
        self._is_second_load = False
        self._ineffective_in_generators: list[str] = []  # found by the first load
        self.earlier_cells: Sequence[earlier_cells.EarlierCell] = ()  # of a batch run
        self.has_refused = False  # because of an edit
        self.applied: list[str] = []  # the names of what apply() has changed

    def require_unedited(self) -> None:
        """For a savepoint that has no frames."""
        if self._source != self._saved_source:
            self.has_refused = True
            raise NotResumable("it was edited, and its savepoint is from release 0.2.0")

    def resume(self, position: Position, redefined: dict[str, object]) -> Resumption:
        """Call it once the savepoint's variables are loaded. Raises NotResumable, or LoadAgain once.

        redefined: by variable, the functions and classes that later cells put in the place of the savepoint's.
        """
        self._plan = Plan(takes_constants=self._policy is Policy.NOT_RUN)
        position = {**position, "functions": list(map(self._with_aliases, position["functions"]))}
        self.has_refused = True
        with self._plan.drafting():
            self._correct_modules(position)
            self._adopt(redefined)
            parse = running_code.RunningCode(self._shell, self._transform, self._plan).parse_cell
            earlier_cells.correct(self.earlier_cells, self._count, parse, self._shell.user_ns, self._plan)
            is_in_loop = self._correct_top_levels(position, bool(self._plan.revisions))
            preambles = self._correct_frames(position, is_in_loop)
            if self._plan.revisions or self._plan.classes:
                self._correct_objects(position)
        self.has_refused = False
        return Resumption(position, self._constants, preambles)

    def _accepts(self, *words: str) -> bool:
        return self._policy is Policy.ALL or not continue_options.chosen().isdisjoint(words)

    def _with_aliases(self, saved: SavedFunction) -> SavedFunction:
        namespace = self._shell.user_ns
        aliases = saved.get("aliases", {})
        known = {name: namespace[alias] for name, alias in aliases.items() if alias in namespace}
        return {**saved, "variables": known | saved["variables"]}

    def _correct_top_levels(self, position: Position, has_others: bool) -> bool:
        """Returns whether they are in a loop. has_others: there are corrections to the code that they call."""
        scripts = running_code.edited_scripts(position["top_levels"])
        if scripts and self._policy is Policy.NONE:
            raise NotResumable(f"{scripts[0]['path']} has changed since the savepoint")
        if not scripts and self._source == self._saved_source and not has_others:
            return False
        if resource_requests.request_line(self._source) != resource_requests.request_line(self._saved_source):
            raise NotResumable("its resource request was edited")
        code = running_code.RunningCode(self._shell, self._transform, self._plan)
        position["top_levels"] = code.correct(position["top_levels"], self._saved_source, self._source)
        return code.is_in_loop

    def _adopt(self, redefined: dict[str, object]) -> None:
        namespace = self._shell.user_ns
        sources = names.cell_sources(namespace)
        earlier, later = sources[:self._count + 1], sources[self._count + 1:]
        for name, new in redefined.items():
            old_node = new_node = None
            assigned: frozenset[str] = frozenset()
            if isinstance(new, type):
                old_node = history.class_statement(earlier, name)
                new_node = history.class_statement(later, name) or old_node
                assigned = history.assigned_attributes(later, name)
            adopter = Redefinitions(self._plan, namespace, True, assigned)
            adopter.adopt(name, namespace.get(name), new, old_node, new_node)

    def _correct_modules(self, position: Position) -> None:
        imported_anew = modules.others(position["modules"])
        if imported_anew and not self._accepts(CHANGED_MODULES, CHANGED_CODE):
            raise NotResumable(f"{sys.modules[imported_anew[0]].__file__} has changed since the savepoint. "
                               + ACCEPT)
        edited = modules.edited() if self._policy is Policy.ALL else {}
        for name in dict.fromkeys([*edited, *imported_anew]):
            own_modules.correct(self._plan, name, position["modules"].get(name), edited.get(name),
                                self._shell.user_ns)

    def _correct_frames(self, position: Position, is_in_loop: bool) -> dict[int, tuple[int, ...]]:
        """Returns the statements that run before a frame continues, by its index."""
        corrected: list[SavedFunction] = []
        preambles = {}
        for saved in position["functions"]:
            code = frames.successor(saved, self._plan)
            if code is None:
                _require_same_source(saved)
                corrected.append(saved)
                is_in_loop = is_in_loop or frames.is_in_loop(saved)
                continue
            is_in_module = saved["function"].__module__ not in MAIN_MODULES
            if is_in_module and differs(saved["function"].__code__, code) and not self._accepts(CHANGED_CODE):
                raise NotResumable(f"{code.co_name}() in {code.co_filename} has changed since the savepoint. "
                                   + ACCEPT)
            frame = frames.CorrectedFrame(saved, code, corrected, self._plan, is_in_loop)
            preambles[len(corrected)], is_in_loop = frame.preamble, is_in_loop or frame.is_in_loop
            corrected.append(frame.saved)
        position["functions"] = corrected
        for call in self._plan.calls:
            arguments.pass_on(call, corrected, self._plan)
        if self._policy is Policy.NOT_RUN and self._source != self._saved_source:
            self._review(position)
        return preambles

    def _review(self, position: Position) -> None:
        edit = review.find_edit_that_ran(self._plan, _running(position))
        if edit and not self._accepts(CHANGED_CODE):
            raise NotResumable(f"{edit} has changed since the savepoint, and may have run already. {ACCEPT}")

    def _correct_objects(self, position: Position) -> None:
        plan, objects = self._plan, gc.get_objects()
        namespaces = {id(each.namespace): each.namespace for each in plan.revisions}
        own = [value for value in objects
               if type(value) is types.FunctionType and id(value.__globals__) in namespaces]
        roots = [position, *(value for namespace in namespaces.values() for value in namespace.values())]
        running = [(saved["function"], frames.values_of(saved)) for saved in position["functions"]]
        functions.update(plan, own, running, roots)
        generators = suspended.find_edited(objects, plan, roots)
        if generators and not self._is_second_load:
            self._is_second_load = True
            plan.ineffective.clear()
            places = suspended.translate(generators, plan)
            self._ineffective_in_generators = plan.ineffective
            raise suspended.LoadAgain(places)
        plan.ineffective += self._ineffective_in_generators
        plan.notes += [f"A generator of {each.__name__}() that already exists keeps its old code."
                       for each in generators]
        if plan.classes:
            plan.defer(unify_classes, plan.classes, objects)
        self._name_functions(position, own, {type(value).__qualname__ for value in objects})
        if plan.changed:
            compiled.refresh(plan, list(namespaces.values()), objects)

    def _name_functions(self, position: Position, own: list[types.FunctionType], kinds: set[str]) -> None:
        """kinds: the names of the classes that have objects."""
        plan = self._plan
        running = _running(position)
        others = [function.__code__ for function in own if function.__name__ not in running]
        for revision in plan.revisions:
            for name, code in revision.edited_functions():
                label = f"{'.'.join(name)}()"
                if name[-1] == "__init__" and ".".join(name[:-1]) in kinds:
                    plan.ineffective.append(f"{label} for existing objects")
                elif len(name) == 1 and name[0] not in running and review.has_finished(code, plan, others):
                    if not revision.edits_only_inner_functions(code):
                        plan.ineffective.append(label)
                if revision.namespace.get("__name__") in MAIN_MODULES:
                    plan.changed.append(label)

    def apply(self) -> list[str]:
        """Call it when nothing can be refused any more. Returns notices."""
        plan, self._plan = self._plan, Plan()
        plan.apply()
        lines, self.applied = [], list(dict.fromkeys(plan.changed))
        if self.applied:
            lines.append(f"With your changes to {abridged(self.applied)}.")
        if plan.ineffective:
            lines.append("These edits have no effect, because their lines have already run: "
                         + ", ".join(dict.fromkeys(plan.ineffective)) + ".")
        if plan.ineffective and self._policy is Policy.ALL:
            lines.append("To change a value, assign it in another cell, or after `%reitos open` if it is local "
                         "to a function, and continue again.")
        return lines + list(dict.fromkeys(plan.notes))
