"""Names what the loop has computed from a setting that now changes, and has kept for later use.

Both set-ups end before the loop, so their comparison cannot show such values. They are found in the savepoint:
a field that was missing, None or shorter after the set-up, or an lru_cache with results. One is named if a
setting of its object changes, or if the code that fills it mentions a changed setting. Nothing is cleared,
because a cache cannot be told from a record of results. A cache in a file or in native code is not seen.
"""

from __future__ import annotations

import ast
import types
from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.fields import Place
from reitos.autosave.continuing.comparing.outline import Form, Node
from reitos.autosave.continuing.comparing.scopes import Frame
from reitos.autosave.continuing.settings import libraries, naming, own_code
from reitos.autosave.continuing.settings.edit import Edit, Remark, State, Write, reachable
from reitos.state.common.reflection import ABSENT, is_a, lookup
from reitos.state.common.user_code import is_own
from reitos.wording.messages import message


def _is_filled(edit: Edit, value: Any, start: Node) -> bool:
    """Returns whether a field has gained results since the set-up, which left it as `start`."""
    if start.kind == "builtins.NoneType":
        return value is not None
    length = start.shape[0] if start.shape else len(start.parts)
    if is_a(value, dict):
        return len(value) > length
    if is_a(value, list) and len(value) == length:  # it may have been `[None] * length`
        return start.equals(edit.describe([None] * length)) and edit.has_changed(value)
    return False


class _Search:
    def __init__(self, edit: Edit) -> None:
        self._edit = edit
        self._functions = own_code.loop_functions(edit)
        self._writes = [write for write in edit.having(State.WRITE, State.RULE)
                        if write.difference and write.saved is not ABSENT]
        self._changed = {place.key[1] for write in self._writes for place in write.place.chain()[1:]
                         if place is write.place or kinds.is_from_library(place.get())}

    def reads_change(self, functions: list[Any]) -> bool:
        """Returns whether the functions, or any that they call, mention a changed setting."""
        names = own_code.mentioned_by(functions, self._functions)
        called = [value for value in map(self._edit.saved.namespace.get, names) if callable(value)]
        return not self._changed.isdisjoint(names) or self._holds_change(*functions, *called)

    def _holds_change(self, *values: object) -> bool:
        held = reachable(values)
        return any(id(write.target) in held for write in self._writes)

    def is_stale_attribute(self, place: Place, value: Any, start: Node | None) -> bool:
        """Judges a field of an instance. `start` is None if the set-up has not created the field."""
        kind = type(place.holder)
        name = place.key[1]
        if start is None:
            is_filled = value is not None
        elif hasattr(kind, "__getitem__") and start.shape:  # a data set may append, or fill an array
            is_filled = self._edit.has_changed(value)
        else:
            is_filled = _is_filled(self._edit, value, start)
        if not is_filled or kinds.is_iterator(value):
            return False
        users = [method for method in own_code.methods_of(kind)
                 if method.__name__ != "__init__" and name in own_code.names_in(method)]
        if getter := own_code.function_of(lookup(kind, name)):  # of a cached_property
            users = [getter]
        if not is_own(kind):
            return not kinds.is_plain(value) and self._holds_change(place.holder)
        read = own_code.mentioned_by(users, self._functions) - {name}
        parts = [part for key, part in fields.read(place.holder).items() if key[1] in read]
        return self.reads_change(users) or self._holds_change(*parts)

    def is_stale_variable(self, place: Place, value: Any, start: Node | None) -> bool:
        """Judges a variable of a frame, module, class or closure, or a default argument."""
        if start is None or kinds.is_plain(value) or not _is_filled(self._edit, value, start):
            return False
        name = place.key[1]
        if type(place.holder) is types.FunctionType:
            return self.reads_change([place.holder, *fields.read(place.holder).values()])
        users: list[Any] = [function for function in self._functions if name in own_code.names_in(function)]
        for node in own_code.loop_nodes(self._edit):
            if isinstance(node, ast.Assign) and name in map(own_code.field_named_by, ast.walk(node.targets[0])):
                read = set(map(own_code.field_named_by, ast.walk(node.value)))
                if read & self._changed:
                    return True
                users += [function for function in self._functions if function.__name__ in read]
        return self.reads_change(users)

    def stale_fields(self, holder: Any, start: Node) -> list[Place]:
        if is_a(holder, (Frame, type, types.ModuleType, types.FunctionType)):
            is_stale = self.is_stale_variable
        elif is_own(type(holder)) or libraries.has_role(holder, libraries.Role.DATA_SET):
            is_stale = self.is_stale_attribute
        else:
            return []
        found = []
        for key, value in fields.read(holder).items():
            place = Place(holder, key, self._edit.places.get(id(holder)))
            part = self._edit.nodes[start.parts[key]] if key in start.parts else None
            if is_stale(place, value, part):
                found.append(place)
        return found


def _has_stale_copy(edit: Edit, write: Write) -> bool:
    """Returns whether the loop has made an object like the one that is written, with the old value in it."""
    holder, key = write.place.holder, write.place.key
    if not (type(holder) is dict or is_own(type(holder))) or not kinds.is_plain(write.saved):
        return False
    for other in edit.objects.values():
        if type(other) is type(holder) and id(other) not in edit.starts:
            held = fields.read(other)
            if held.keys() >= fields.read(holder).keys() and repr(held.get(key)) == repr(write.saved):
                return True
    return False


def name_stale(edit: Edit) -> None:
    """Adds a line for each cache that may hold results of an old setting."""
    if not edit.having(State.WRITE, State.RULE):
        return
    search = _Search(edit)
    names = [f"{function.__qualname__}()" for function in edit.instances("functools._lru_cache_wrapper")
             if function.cache_info().currsize and search.reads_change([function])]
    for holder, start in edit.starts.values():
        if start.form is Form.OBJECT and not naming.is_library_frame(holder):
            names += map(naming.name_of, search.stale_fields(holder, start))
    edit.remarks += [Remark(name, message("setting-cached")) for name in names]
    edit.remarks += [Remark(naming.name_of(write.place), message("setting-copied"))
                     for write in edit.having(State.WRITE) if write.difference and _has_stale_copy(edit, write)]
