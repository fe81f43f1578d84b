"""Continues a savepoint with the user's corrections to its code.

Once the savepoint is loaded, resume() compares its code with the present one: the cell, redefined functions and
classes, and the user's modules. It moves each saved frame into the new code, and drafts the changes to existing
functions and classes. If anything does not fit, it raises NotResumable, and no object has changed; only edited
imports and definitions may have run. If `needs_setup` is set, the caller runs the set-up again. draft() then
adds the corrections to the plan for continuing, and finish() applies them.

For example, a user edits `evaluate()` after it has raised an error in the third epoch. The loop continues from
its savepoint, and its next call runs the new `evaluate()`.

A *position* has the saved frames: its "top_levels" are those of the cell, its magics and its script, and its
"functions" are the running calls, from the outermost. A *revision* pairs old functions with new ones
(revision.py). The *draft* collects the changes and notices (draft.py).
"""

from __future__ import annotations

import ast
import contextlib
import gc
import inspect
import linecache
import os
import re
import sys
import types
from collections.abc import Callable, Sequence
from typing import Any

from reitos.autosave.continuing.corrections import (
    arguments,
    compiled,
    earlier_cells,
    frames,
    functions,
    history,
    library_settings,
    overwritten,
    own_modules,
    review,
    running_code,
    running_loops,
    suspended,
    unused_code,
    verdicts,
)
from reitos.autosave.continuing.corrections.draft import NEVER, Draft
from reitos.autosave.continuing.corrections.policy import Policy
from reitos.autosave.continuing.corrections.redefinitions import Redefinitions, unify_classes
from reitos.autosave.continuing.corrections.revision import differs
from reitos.autosave.frames import call_stack
from reitos.autosave.frames.constants import Constants
from reitos.autosave.frames.position import Position, Resumption, edited_scripts
from reitos.autosave.planning import changed_lines
from reitos.autosave.planning.changes import ChangePlan, Verdict
from reitos.resources import resource_requests
from reitos.state.common import continue_options, generated_code, names
from reitos.state.common.continue_options import AS_SAVED, CHANGED_CODE, CHANGED_MODULES
from reitos.state.common.host import Host
from reitos.state.common.restored import abridged
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.frames import NotResumable
from reitos.state.frames.definitions import LAMBDA
from reitos.state.frames.frame_reader import SavedFunction
from reitos.state.process import modules
from reitos.wording.messages import message

MODULE_WORDS = CHANGED_CODE, CHANGED_MODULES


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
    """Returns the names of the user's running functions."""
    running = [saved["function"] for saved in position["functions"]]
    return {function.__name__ for function in running if not call_stack.is_library(function.__code__)}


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
        if host.is_script and AS_SAVED in continue_options.chosen():
            self._policy = Policy.NONE
        self._count = count
        self.saved_source = saved_source
        self.source = source
        self._draft = Draft()
        self._is_second_load = False
        self._ineffective_in_generators: list[str] = []  # found by the first load
        self._overwritten_in_generators: list[str] = []  # likewise
        self.earlier_cells: Sequence[earlier_cells.EarlierCell] = ()  # of a batch run
        self.saved_position: Position  # resume() sets it, and the next three
        self.position: Position  # in the corrected code
        self.needs_setup = False  # an edit may change what the code before the loop builds
        self.saved_modules: dict[str, bytes | None] = {}  # the texts of the edited ones, by path
        self.set_up: verdicts.SetUpResult | None = None  # whoever runs the set-up sets it
        self.has_refused = False  # because of an edit
        self.applied: list[str] = []  # the names of what has changed
        self.are_ahead = False  # no edited code runs before the outermost running loop has ended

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
        self._draft = Draft(takes_constants=self._policy is Policy.NOT_RUN)
        self.saved_position = position
        self.needs_setup = False
        self.set_up = None
        position = {**position, "functions": list(map(self._with_aliases, position["functions"]))}
        self.has_refused = True
        with self._draft.drafting():
            self._correct_modules(position)
            self._adopt(redefined)
            parse = running_code.RunningCode(self._host, self._transform, self._draft).parse_cell
            earlier_cells.correct(self.earlier_cells, self._count, parse, self._host.namespace, self._draft)
            self._correct_top_levels(position, bool(self._draft.revisions))
            preambles = self._correct_frames(position)
            if self._draft.revisions or self._draft.classes:
                self._find_library_settings()
                self._correct_objects(position)
        self.has_refused = False
        self.are_ahead = not redefined and self._are_ahead(position)
        self.position = position
        return Resumption(position, self._constants, preambles)

    def _with_aliases(self, saved: SavedFunction) -> SavedFunction:
        """Returns the frame, with those local variables added that were saved as the names of globals."""
        namespace = self._host.namespace
        aliases = saved.get("aliases", {})
        known = {name: namespace[alias] for name, alias in aliases.items() if alias in namespace}
        return {**saved, "variables": known | saved["variables"]}

    def _correct_top_levels(self, position: Position, has_others: bool) -> None:
        """Replaces the top-level frames of `position`.

        `has_others` says that there are corrections to the code that they call.
        """
        scripts = edited_scripts(position["top_levels"])
        if scripts and self._policy is Policy.NONE:
            raise NotResumable(message("script-changed", path=scripts[0]["path"]))
        is_edited = bool(scripts) or self.source != self.saved_source
        if not is_edited and not has_others:
            return
        if resource_requests.request_line(self.source) != resource_requests.request_line(self.saved_source):
            raise NotResumable(message("request-edited"))
        code = running_code.RunningCode(self._host, self._transform, self._draft)
        position["top_levels"] = code.correct(position["top_levels"], self.saved_source, self.source)

    def _adopt(self, redefined: dict[str, object]) -> None:
        """Prepares to update the savepoint's functions and classes from those that later cells defined."""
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
            adopter = Redefinitions(self._draft, namespace, is_later=True, assigned=assigned)
            adopter.adopt(name, namespace.get(name), new, old_node, new_node)

    def _correct_modules(self, position: Position) -> None:
        """Drafts the corrections to the user's modules, or raises NotResumable if the policy forbids them."""
        reimported = modules.others(position["modules"])
        takes_modules = not continue_options.chosen().isdisjoint(MODULE_WORDS)
        if self._policy is Policy.NONE and (self._host.is_script or not takes_modules):
            reimported = [name for name in reimported if not self._revert_module(name, position)]
        sources = [self.saved_source, *names.cell_sources(self._host.namespace)]
        for name in reimported:
            text = own_modules.saved_text(name, position)
            if self._policy is Policy.NOT_RUN and text and unused_code.is_out_of_reach(name, text, sources):
                self.needs_setup |= unused_code.has_edited_functions(name, text)
                continue
            path = str(sys.modules[name].__file__)
            self._ask_for_consent(os.path.basename(path), path, MODULE_WORDS)
        edited = modules.edited() if self._policy is Policy.ALL else {}
        for name in dict.fromkeys([*edited, *reimported]):
            self.saved_modules[str(sys.modules[name].__file__)] = own_modules.saved_text(name, position)
            own_modules.correct(self._draft, name, position["modules"].get(name), edited.get(name),
                                self._host.namespace)

    def _revert_module(self, name: str, position: Position) -> bool:
        """Drafts the return of a module to its saved code. Returns False if that was not kept."""
        text = own_modules.saved_text(name, position)
        if text is not None:
            own_modules.revert(self._draft, name, text)
        return text is not None

    def _ask_for_consent(self, label: str, what: str, words: tuple[str, ...]) -> None:
        """Makes an edit to a module doubtful. Raises NotResumable if the run is to continue as it was saved."""
        if self._policy is Policy.ALL:
            return
        chosen = continue_options.chosen()
        is_as_saved = self._policy is Policy.NONE or AS_SAVED in chosen
        if is_as_saved and chosen.isdisjoint(words):
            raise NotResumable(message("code-changed", what=what))
        self._draft.unaccepted[label] = words

    def _correct_frames(self, position: Position) -> dict[int, tuple[int, ...]]:
        """Replaces the function frames of `position` with frames in the corrected code.

        Returns each frame's *preamble* by the frame's index: the numbers of the statements that run before it
        continues.
        """
        corrected: list[SavedFunction] = []
        preambles = {}
        for saved in position["functions"]:
            code = frames.successor(saved, self._draft)
            if code is None:
                if not self._has_saved_module(saved, position):
                    _require_same_source(saved)
                corrected.append(saved)
                self._draft.depth += len(running_loops.frame_of(saved).loops())
                continue
            self._require_accepted(saved["function"], code)
            frame = frames.CorrectedFrame(saved, code, corrected, self._draft)
            preambles[len(corrected)] = frame.preamble
            corrected.append(frame.saved)
        position["functions"] = corrected
        for call in self._draft.calls:
            arguments.pass_to_command(call, position, self._draft)
            arguments.pass_on(call, corrected, self._draft)
        if self._policy is Policy.NOT_RUN and self.source != self.saved_source:
            self._review(position)
        return preambles

    def _has_saved_module(self, saved: SavedFunction, position: Position) -> bool:
        """Returns whether the function's module stays loaded as it was saved, whatever its file has now."""
        name = saved["function"].__globals__.get("__name__", "")
        if self._policy is not Policy.NONE or name not in position["modules"]:
            return False
        return bool(modules.sums().get(name) == position["modules"][name])

    def _require_accepted(self, function: types.FunctionType, code: types.CodeType) -> None:
        """Asks for the user's consent if `code` changes a module's running function."""
        if function.__module__ in MAIN_MODULES:
            return
        if differs(function.__code__, code):
            self._ask_for_consent(f"{code.co_name}()", f"{code.co_name}() in {code.co_filename}",
                                  (CHANGED_CODE,))

    def _review(self, position: Position) -> None:
        """Asks for the user's consent if edited code may have run already."""
        for edit in review.find_edits_that_ran(self._draft, _running(position)):
            self._draft.unaccepted[edit] = (CHANGED_CODE,)

    def _are_ahead(self, position: Position) -> bool:
        """The review does not know what a module or an import does, or what other cells' functions call."""
        draft = self._draft
        if self.saved_modules or draft.has_imported or (draft.edited_functions and not self._host.is_script):
            return False
        return not review.find_edits_that_ran(draft, _running(position))

    def _find_library_settings(self) -> None:
        for line in self._draft.skipped:
            if setting := library_settings.find(line.statement, line.namespace):
                self._draft.library_settings[line.text] = setting

    def _correct_objects(self, position: Position) -> None:
        """Drafts the changes to existing functions, generators, instances and caches."""
        draft = self._draft
        objects = gc.get_objects()
        namespaces = {id(each.namespace): each.namespace for each in draft.revisions}
        own = [value for value in objects
               if type(value) is types.FunctionType and id(value.__globals__) in namespaces]
        roots = [position, *(value for namespace in namespaces.values() for value in namespace.values())]
        running = [frames.running_call(saved) for saved in position["functions"]]
        functions.update(draft, own, running, roots)
        self._correct_generators(suspended.find_edited(objects, draft, roots))
        if draft.classes:
            draft.defer(unify_classes, draft.classes, objects)
        callers = self._find_callers(position, objects)
        self._name_functions(position, callers, {type(value).__qualname__ for value in objects})
        self.needs_setup |= self._policy is not Policy.NONE and self._may_change_set_up(position, callers)
        if draft.changed:
            compiled.refresh(draft, list(namespaces.values()), objects, self._policy is Policy.ALL)

    def _correct_generators(self, generators: list[Any]) -> None:
        """Raises LoadAgain if the first load has edited generators. The second load reports those left."""
        draft = self._draft
        if generators and not self._is_second_load:
            self._is_second_load = True
            draft.late.clear()
            draft.unbound.clear()
            draft.overwritten.clear()
            places = suspended.translate(generators, draft)
            self._ineffective_in_generators = list(draft.late)
            self._overwritten_in_generators = [line.name for line in draft.overwritten]
            for name, text in draft.unbound.items():
                raise NotResumable(message("new-line-passed", statement=text, name=name))
            raise suspended.LoadAgain(places)
        draft.late |= dict.fromkeys(self._ineffective_in_generators, NEVER)
        draft.overwritten += map(overwritten.kept, self._overwritten_in_generators)
        draft.notes += [message("generator-keeps-code", function=each.__name__)
                       for each in generators]

    def _find_callers(self, position: Position, objects: list[Any]) -> review.Callers:
        running = _running(position)
        own = {*MAIN_MODULES, *modules.sums()}
        others = [value.__code__ for value in objects if type(value) is types.FunctionType
                  and value.__globals__.get("__name__") in own and value.__code__.co_name not in running]
        earlier = names.cell_sources(self._host.namespace)[:self._count]
        return review.Callers(running_loops.frames_of(position, self.source, self._host), earlier, others)

    def _name_functions(self, position: Position, callers: review.Callers, kinds: set[str]) -> None:
        """Lists the edited functions in the draft, and those whose edits are late.

        `kinds` has the names of the classes that have instances.
        """
        draft = self._draft
        running = _running(position)
        for revision in draft.revisions:
            for name, code in revision.edited_functions():
                label = f"{'.'.join(name)}()"
                if name[-1] == "__init__" and ".".join(name[:-1]) in kinds:
                    draft.late[label] = 0
                    draft.callable_again.add(label)
                elif len(name) == 1 and name[0] not in running:
                    has_finished = callers.has_finished(code, revision)
                    if has_finished and not revision.edits_only_inner_functions(code):
                        draft.late[label] = 0
                    if not self._host.is_script:  # a later cell may call it, or may have done so
                        draft.callable_again.add(label)
                if revision.namespace.get("__name__") in MAIN_MODULES:
                    draft.changed.append(label)

    def _may_change_set_up(self, position: Position, callers: review.Callers) -> bool:
        """Returns whether any edit may change what the program builds before its loop."""
        def is_in_set_up(name: str) -> bool:
            return name not in running and callers.is_in_set_up(name)  # a running one is compared by line

        draft = self._draft
        running = _running(position)
        if draft.constants or any(0 <= depth <= callers.set_up_depth for depth in draft.late.values()):
            return True
        edited = [name[-1] for revision in draft.revisions for name, _ in revision.edited_functions()]
        if any(map(is_in_set_up, edited)) or any(map(callers.is_in_set_up, draft.edited_names)):
            return True
        return any(text is not None and own_modules.may_change_set_up(path, text, is_in_set_up)
                   for path, text in self.saved_modules.items())

    # ---- after resume() ----

    def previewing(self) -> contextlib.AbstractContextManager[None]:
        """Returns a context in which the corrected code's new functions, classes and imports exist."""
        return self._draft.previewing()

    def edits_settings(self) -> bool:
        """Returns whether a constant, a module's top level, or code that only the set-up runs was edited."""
        draft = self._draft
        if draft.constants:
            return True
        if any(depth == 0 and text not in draft.library_settings for text, depth in draft.late.items()):
            return True
        return any(text is not None and own_modules.may_change_set_up(path, text, lambda name: False)
                   for path, text in self.saved_modules.items())

    def accepting_words(self) -> tuple[str, ...]:
        """Returns the words of REITOS_CONTINUE that accept all edits, and so their effects too."""
        if self.source != self.saved_source or (CHANGED_CODE,) in self._draft.unaccepted.values():
            return (CHANGED_CODE,)
        return MODULE_WORDS

    def draft(self, changes: ChangePlan) -> None:
        """Adds the corrections to the plan for continuing, as its last lines. Raises NotResumable."""
        draft = self._draft
        if self._policy is Policy.NONE and not self.saved_modules:
            draft.changed.clear()  # what differs has only returned to its saved code
            return
        for name, text in draft.unbound.items():
            is_built = self.set_up is not None and draft.late.get(text, 0) <= self.set_up.depth
            if not is_built and not changes.has(Verdict.REFUSED):
                self.has_refused = True
                raise NotResumable(message("new-line-passed", statement=text, name=name))
        for line in verdicts.lines(draft, self.set_up, self.accepting_words()):
            changes.add(line)
        name = "the script" if self._host.is_script else "the cell"  # it gets a new number when it continues
        changed_lines.add(changes, name, self.saved_source, self.source)
        if all(change.is_unavoidable for change in changes.changes):  # as after an edit of a comment
            changes.edits.clear()

    def finish(self, changes: ChangePlan) -> list[str]:
        """Applies the corrections and the whole plan, reads both back, and returns notices.

        The plan writes after the corrections, because those were drafted with the old settings. Raises
        NotResumable.
        """
        draft = self._draft
        if self.set_up and self.set_up.has_changes:
            draft.defer(compiled.clear_traces)
        draft.apply()
        changes.apply(then=draft.last_steps)
        absent = [code.co_name for function, code in draft.new_code.items() if differs(function.__code__, code)]
        if absent:
            raise NotResumable(message("change-not-in-effect", names=abridged(absent)))
        for name, text in draft.unbound.items():
            running = running_loops.frames_of(self.position, self.source, self._host)
            scopes = [frame.namespace for frame in running]
            scopes += map(frames.values_of, self.position["functions"])
            if not any(name in scope for scope in scopes):
                raise NotResumable(message("new-line-passed", statement=text, name=name))
        self._draft = Draft()
        self.applied = list(dict.fromkeys(draft.changed))
        lines = []
        if self.applied:
            lines.append(message("edits-applied", names=abridged(self.applied)))
        return lines + list(dict.fromkeys(draft.notes))
