"""Corrects suspended generators.

A generator's code cannot be replaced, and native iterators such as enumerate() may hold it. If one of the
savepoint's has been edited, the savepoint is therefore loaded a second time, to create it from the new code.

For example, the user edits batches() while `for batch in batches():` is running. After the first load,
find_edited() finds that generator, and translate() maps its *place* (its code, its text and the point at which
it stopped) to the new code. The caller then raises LoadAgain with that map.
"""

from __future__ import annotations

import ast
import types
from typing import Any

from reitos.autosave.continuing.corrections import frames, functions
from reitos.autosave.continuing.corrections.draft import Draft
from reitos.autosave.continuing.corrections.revision import differs
from reitos.state.common.errors import Unsaveable
from reitos.state.frames import NotResumable, frame_reader, reentry
from reitos.state.objects import generators
from reitos.state.objects.generators import Place
from reitos.wording.messages import in_file, message


class LoadAgain(NotResumable):
    """Asks the caller to repeat the load within generators.translating(places)."""

    def __init__(self, places: dict[Place, Place]) -> None:
        super().__init__(message("generator-not-corrected"))
        self.places = places


def _signature(code: types.CodeType) -> str | None:
    """Returns a dump of a function's parameters and defaults, or None if its text is not known."""
    try:
        return ast.dump(frame_reader.source_of(code)[0].node.args)
    except NotResumable:
        return None


def _is_edited(generator: Any, draft: Draft) -> bool:
    """Returns whether the generator is suspended, and its function's body or signature was edited."""
    frame = generator.gi_frame
    if frame is None or generator.gi_running:
        return False
    entry = reentry.entry_of(frame.f_code)
    code = frame.f_code
    if entry and entry.copy:  # a restored generator runs a copy of its code
        code = entry.copy.definition.code
    revision = draft.revision_of(frame.f_globals, code)
    if revision is None or code.co_name.startswith("<"):
        return False
    candidates = revision.new.named(code.co_name)
    if all(differs(code, new) for new in candidates):
        return True
    # A code object does not have its defaults, so only the text shows an edit to one.
    signatures = {_signature(each) for each in (frame.f_code, *candidates)}
    return len(candidates) == 1 and len(signatures - {None}) == 2


def find_edited(objects: list[Any], draft: Draft, roots: list[object]) -> list[Any]:
    """Returns the edited generators among `objects` that can be reached from `roots`."""
    edited = [value for value in objects if type(value) is types.GeneratorType and _is_edited(value, draft)]
    if not edited:
        return []
    return functions.reachable(roots, edited, set())


def _needs_nothing_new(old: frame_reader.SavedFunction, new: frames.CorrectedFrame) -> bool:
    """Returns whether the corrected frame can be created from the saved variables alone."""
    if new.saved["cells"].keys() != old["cells"].keys():
        return False
    if new.preamble or new.new_lines:  # statements would have to run first
        return False
    return new.saved["variables"].keys() <= old["variables"].keys()


def translate(edited: list[Any], draft: Draft) -> dict[Place, Place]:
    """Returns the new place for each generator's old one, and reports the edits to `draft`.

    Raises NotResumable if a generator cannot continue in its new code.
    """
    places = {}
    for generator in edited:
        try:
            old = generators.read(generator)
        except Unsaveable:  # so it is not the savepoint's
            continue
        code = frames.successor(old, draft)
        assert code is not None
        point = old["point"]
        if point != generators.START:
            new = frames.CorrectedFrame(old, code, [], draft)
            point = new.saved["point"]
            is_unchanged = _needs_nothing_new(old, new)
        else:
            was = old["function"].__code__
            is_unchanged = (code.co_cellvars, code.co_freevars) == (was.co_cellvars, was.co_freevars)
        if not is_unchanged:
            raise NotResumable(message("generator-lacks-variables", function=code.co_name,
                                       line=in_file(code.co_firstlineno, code.co_filename)))
        old_place = (old["function"].__code__, old["text"], old["point"])
        places[old_place] = (code, frames.text_of(code), point)
    return places
