"""Corrects suspended generators.

A generator's code cannot be replaced, and native iterators such as enumerate() may hold it. If one of the
savepoint's has been edited, the savepoint is therefore loaded a second time, to create it from the new code.
"""

from __future__ import annotations

import ast
import types
from typing import Any

from reitos.autosave.corrections import frames, functions
from reitos.autosave.corrections.plan import Plan
from reitos.autosave.corrections.revision import differs
from reitos.state.common.errors import Unsaveable
from reitos.state.frames import NotResumable, frame_reader, reentry
from reitos.state.objects import generators
from reitos.state.objects.generators import Place


class LoadAgain(NotResumable):
    """Repeat the load within generators.translating(places)."""

    def __init__(self, places: dict[Place, Place]) -> None:
        super().__init__("a generator cannot take its correction")
        self.places = places


def _signature(code: types.CodeType) -> str | None:
    try:
        return ast.dump(frame_reader.source_of(code)[0].node.args)
    except NotResumable:
        return None


def _is_edited(generator: Any, plan: Plan) -> bool:
    frame = generator.gi_frame
    if frame is None or generator.gi_running:
        return False
    entry = reentry.entry_of(frame.f_code)
    code = entry.copy.definition.code if entry and entry.copy else frame.f_code
    revision = plan.revision_of(frame.f_globals, code)
    if revision is None or code.co_name.startswith("<"):
        return False
    candidates = revision.new.named(code.co_name)
    if all(differs(code, new) for new in candidates):
        return True
    signatures = {_signature(each) for each in (frame.f_code, *candidates)}
    return len(candidates) == 1 and len(signatures - {None}) == 2


def find_edited(objects: list[Any], plan: Plan, roots: list[object]) -> list[Any]:
    edited = [value for value in objects if type(value) is types.GeneratorType and _is_edited(value, plan)]
    return functions.reachable(roots, edited, set()) if edited else []


def translate(edited: list[Any], plan: Plan) -> dict[Place, Place]:
    """Also reports the edits to `plan`."""
    places = {}
    for generator in edited:
        try:
            old = generators.read(generator)
        except Unsaveable:  # so it is not the savepoint's
            continue
        code = frames.successor(old, plan)
        assert code is not None
        point = old["point"]
        if point != generators.START:
            new = frames.CorrectedFrame(old, code, [], plan, is_called_again=False)
            point = new.saved["point"]
            is_unchanged = (new.saved["cells"].keys() == old["cells"].keys() and not new.preamble
                            and new.saved["variables"].keys() <= old["variables"].keys())
        else:
            was = old["function"].__code__
            is_unchanged = (code.co_cellvars, code.co_freevars) == (was.co_cellvars, was.co_freevars)
        if not is_unchanged:
            raise NotResumable(f"the generator {code.co_name}() on line {code.co_firstlineno} is suspended, "
                               "and its correction needs variables that it lacks")
        places[old["function"].__code__, old["text"], old["point"]] = code, frames.text_of(code), point
    return places
