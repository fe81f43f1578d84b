"""Takes over functions and classes that were defined again.

The savepoint's object stays, because instances, optimizers and frames refer to it, and is updated to match the
new one. Data of a class keeps its saved value, which may be the loop's state, unless the user changed its line.
A variable that merely got another function, as in `loss = other_loss`, is assigned.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.corrections import compiled, edits
from reitos.autosave.corrections.functions import is_plain
from reitos.autosave.corrections.plan import ABSENT, Plan
from reitos.autosave.corrections.revision import Revision, Source
from reitos.state.frames import NotResumable

WRAPPERS_MAX = 32
# What Python and dataclasses derive from the body of a class.
DERIVED = "__annotations__", "__dataclass_fields__", "__dataclass_params__", "__match_args__"
GENERATED = "__init__", "__repr__", "__eq__", "__hash__"


def _wrapped_by(value: object) -> list[object]:
    if isinstance(value, property):
        return [value.fget, value.fset, value.fdel]
    if isinstance(value, (functools.cached_property, functools.partial, functools.partialmethod)):
        return [value.func]
    if isinstance(value, (staticmethod, classmethod)):
        return [value.__func__]
    if isinstance(value, type) or not callable(value):
        return []
    inner = [inspect.getattr_static(value, "__wrapped__", None)]
    cells: tuple[types.CellType, ...] = ()
    if inspect.isfunction(value):
        cells = value.__closure__ or ()
    for cell in cells:
        with contextlib.suppress(ValueError):  # it is empty
            inner.append(cell.cell_contents)
    return inner


def defined_functions(value: object, name: str, namespace: dict[str, Any]) -> list[types.FunctionType]:
    """Those that `def name` has made: the value itself, or what decorators have wrapped in it."""
    found = [value]
    for each in found:
        if len(found) < WRAPPERS_MAX:
            found += [inner for inner in _wrapped_by(each) if not any(inner is known for known in found)]
    return [each for each in found if type(each) is types.FunctionType and each.__globals__ is namespace
            and _is_named(each.__code__, name)]


def _is_named(code: types.CodeType, name: str) -> bool:
    if code.co_filename == "<string>":  # as dataclasses generate them
        return False
    return name == code.co_name or code.co_name.startswith("__") and name.endswith(code.co_name)


def functions_in(value: object, name: str, namespace: dict[str, Any]) -> list[types.FunctionType]:
    """Like defined_functions(), but of a class, its methods."""
    members = vars(value) if isinstance(value, type) else {name: value}
    return [each for key, member in members.items() for each in defined_functions(member, key, namespace)]


def _decorators(source: Source, code: types.CodeType) -> list[str] | None:
    node = source.node_of(code)
    return None if node is None else [ast.dump(each) for each in getattr(node, "decorator_list", ())]


def _assignments(node: ast.ClassDef | None) -> dict[str, ast.stmt]:
    """The last statement that binds each attribute."""
    return {name: statement for statement in (node.body if node else ()) for name in edits.bindings(statement)}


def _header(node: ast.ClassDef) -> list[str]:
    return [ast.dump(part) for part in (*node.decorator_list, *node.keywords)]


class Redefinitions:
    """Of one namespace.

    is_later: the new objects come from a later cell, which may also have changed the variables that they read.
    assigned: the attributes that later cells have assigned, as in `Config.rate = 0.1`.
    """

    def __init__(self, plan: Plan, namespace: dict[str, Any], is_later: bool,
                 assigned: frozenset[str] = frozenset()) -> None:
        self._plan, self._namespace, self._is_later, self._assigned = plan, namespace, is_later, assigned

    def adopt(self, name: str, old: object, new: object, old_node: ast.AST | None,
              new_node: ast.AST | None) -> None:
        """Binds `name`. The nodes are the statements that defined the two objects, if they are known."""
        if self._is_same_class(old, new, name):
            assert isinstance(old, type) and isinstance(new, type)
            self._update_class(old, new, old_node, new_node)
        elif not self._update_function(name, old, new, old_node):
            self._plan.bind(self._namespace, name, new)
            self._plan.changed.append(f"{name}()" if callable(new) and not isinstance(new, type) else name)
            return
        self._plan.bind(self._namespace, name, old)

    def _is_same_class(self, old: object, new: object, name: str) -> bool:
        module = self._namespace.get("__name__")
        return all(isinstance(each, type) and (each.__name__, each.__module__) == (name, module)
                   and "<locals>" not in each.__qualname__ for each in (old, new))

    def _update_function(self, name: str, old: object, new: object, old_node: ast.AST | None,
                         class_variables: dict[str, Any] | None = None) -> bool:
        """Returns whether `old` will then act as `new`. Otherwise the caller replaces it."""
        olds, news = (defined_functions(each, name, self._namespace) for each in (old, new))
        if not olds or len(olds) != len(news) or any("<locals>" in each.__qualname__ for each in olds + news):
            return False
        is_equivalent = type(old) is type(new) and not compiled.is_compiled(old)
        for saved, present in zip(olds, news, strict=True):
            outer = tuple(saved.__qualname__.split(".")[:-1])
            sources = (Source.of_function(saved.__code__, outer, old_node),
                       Source.of_function(present.__code__, outer))
            if saved.__code__ is not present.__code__:
                revision = Revision(self._namespace, *sources, class_variables=class_variables)
                self._plan.revisions.insert(0, revision)
            if self._is_later:
                self._plan.present[id(saved)] = present
            if saved.__code__.co_freevars != present.__code__.co_freevars:
                self._plan.superseded.add(id(saved))
                is_equivalent = False
            decorators = _decorators(sources[0], saved.__code__), _decorators(sources[1], present.__code__)
            is_bare = old is saved and new is present
            if not is_bare and (decorators[0] != decorators[1] or None in decorators):
                is_equivalent = False
            if (old is saved) != (new is present):
                is_equivalent = False
        return is_equivalent

    def _update_class(self, old: type, new: type, old_node: ast.AST | None, new_node: ast.AST | None) -> None:
        if old is new:
            return
        old_node = old_node if isinstance(old_node, ast.ClassDef) else None
        new_node = new_node if isinstance(new_node, ast.ClassDef) else None
        kinds = [(type(each).__name__, [base.__qualname__ for base in each.__bases__],
                  vars(each).get("__slots__")) for each in (old, new)]
        if kinds[0] != kinds[1] or old_node and new_node and _header(old_node) != _header(new_node):
            line = f" on line {new_node.lineno}" if new_node else ""
            raise NotResumable(f"class {old.__name__}{line} has other bases, slots or decorators, which its "
                               "existing objects cannot take")
        self._plan.classes[new] = old
        old_lines, new_lines = _assignments(old_node), _assignments(new_node)
        has_new_data = False
        above: dict[str, Any] = {}  # the attributes so far, in the order of the class's body
        for name, value in vars(new).items():
            saved = vars(old).get(name, ABSENT)
            if self._is_same_class(saved, value, name):
                self._update_class(saved, value, old_lines.get(name), new_lines.get(name))
            elif defined_functions(value, name, self._namespace):
                if not self._update_function(name, saved, value, old_node, dict(above)):
                    self._set(old, name, value, "()")
            elif self._is_edited(name, saved, value, old_lines.get(name), new_lines.get(name)):
                self._set(old, name, value, "")
                has_new_data = True
                saved = value
            above[name] = value if saved is ABSENT or is_plain(value) else saved
        if new_node and old_node:
            for name in old_lines.keys() - vars(new).keys():
                if name in vars(old):
                    self._plan.defer(type.__delattr__, old, name)
                    self._plan.changed.append(f"{old.__qualname__}.{name}")
        if "__dataclass_fields__" in vars(new):
            self._update_dataclass(old, new, has_new_data)

    def _is_edited(self, name: str, saved: object, value: object, old_line: ast.stmt | None,
                   new_line: ast.stmt | None) -> bool:
        if saved is value or is_plain(value) and type(saved) is type(value) and saved == value:
            return False
        if name in self._assigned:
            return True
        if new_line is None or edits.is_text(new_line) or isinstance(value, types.MemberDescriptorType):
            return False
        if old_line is None or ast.dump(old_line) != ast.dump(new_line):
            return True
        reads_variables = bool(edits.names_in([getattr(new_line, "value", new_line)]))
        return self._is_later and is_plain(value) and reads_variables

    def _update_dataclass(self, old: type, new: type, has_new_data: bool) -> None:
        fields = [list(vars(each).get("__dataclass_fields__", ())) for each in (old, new)]
        if not has_new_data and fields[0] == fields[1]:
            return
        for name in *DERIVED, *GENERATED:
            if name in vars(new) and not defined_functions(vars(new)[name], name, self._namespace):
                self._plan.defer(type.__setattr__, old, name, vars(new)[name])
        self._plan.notes.append(f"Existing objects of {old.__name__} keep the values of their fields.")

    def _set(self, owner: type, name: str, value: object, suffix: str) -> None:
        self._plan.defer(type.__setattr__, owner, name, value)
        self._plan.changed.append(f"{owner.__qualname__}.{name}{suffix}")
        for cell in _class_cells(value, name, self._namespace):
            self._plan.defer(setattr, cell, "cell_contents", owner)


def _class_cells(method: object, name: str, namespace: dict[str, Any]) -> Iterator[types.CellType]:
    """Through which super() finds the method's class."""
    for function in defined_functions(method, name, namespace):
        for variable, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            if variable == "__class__":
                yield cell


def unify_classes(classes: dict[type, type], objects: list[Any]) -> None:
    """Objects and subclasses that later cells made get the class that stays."""
    kept = {id(new): old for new, old in classes.items()}
    for value in objects:
        with contextlib.suppress(TypeError):  # a native layout forbids it; the object works as it is
            if id(type(value)) in kept:
                object.__setattr__(value, "__class__", kept[id(type(value))])
            elif issubclass(type(value), type) and id(value) not in kept:
                if any(id(base) in kept for base in value.__bases__):
                    value.__bases__ = tuple(kept.get(id(base), base) for base in value.__bases__)
