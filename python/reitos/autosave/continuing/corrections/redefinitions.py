"""Takes over functions and classes that were defined again.

The savepoint's object stays, because instances, optimizers and frames refer to it, and is updated to match the
new one. Data of a class keeps its saved value, which may be the loop's state, unless the user changed its line.
A variable that merely got another function, as in `loss = other_loss`, is assigned.

For example, a later cell runs `class Model` again with an edited forward(). The variable `Model` gets the *old*
class back, the savepoint's, whose forward() takes the code of the *new* one. All changes go into a Draft, and
happen only when that is applied. A *plain* value is a scalar or a tuple of plain values.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import sys
import types
from collections.abc import Iterator
from typing import Any

from reitos.autosave.continuing.corrections import compiled, edits
from reitos.autosave.continuing.corrections.draft import ABSENT, Draft
from reitos.autosave.continuing.corrections.functions import is_plain
from reitos.autosave.continuing.corrections.revision import Revision, Source
from reitos.state.frames import NotResumable
from reitos.wording.messages import in_file, message

WRAPPERS_MAX = 32
# What Python and dataclasses derive from the body of a class.
DERIVED = "__annotations__", "__dataclass_fields__", "__dataclass_params__", "__match_args__"
GENERATED = "__init__", "__repr__", "__eq__", "__hash__"


def _wrapped_by(value: object) -> list[object]:
    """Returns the objects that a decorator's result may have wrapped directly."""
    if isinstance(value, property):
        return [value.fget, value.fset, value.fdel]
    if isinstance(value, (functools.cached_property, functools.partial, functools.partialmethod)):
        return [value.func]
    if isinstance(value, (staticmethod, classmethod)):
        return [value.__func__]
    if isinstance(value, type) or not callable(value):
        return []
    inner = [inspect.getattr_static(value, "__wrapped__", None)]
    if not inspect.isfunction(value) or value.__closure__ is None:
        return inner
    for cell in value.__closure__:
        with contextlib.suppress(ValueError):  # it is empty
            inner.append(cell.cell_contents)
    return inner


def defined_functions(value: object, name: str, namespace: dict[str, Any]) -> list[types.FunctionType]:
    """Returns the functions that `def name` has made: the value itself, or what decorators wrapped in it."""
    found = [value]
    for each in found:
        if len(found) < WRAPPERS_MAX:
            found += [inner for inner in _wrapped_by(each) if not any(inner is known for known in found)]
    functions = [each for each in found if type(each) is types.FunctionType]
    return [each for each in functions if each.__globals__ is namespace and _is_named(each.__code__, name)]


def _is_named(code: types.CodeType, name: str) -> bool:
    """Returns whether the code comes from a `def` in the user's source that binds `name`."""
    if code.co_filename == "<string>":  # as dataclasses generate them
        return False
    if code.co_name.startswith("__"):  # Python stores the method __step of Model as _Model__step
        return name.endswith(code.co_name)
    return name == code.co_name


def functions_in(value: object, name: str, namespace: dict[str, Any]) -> list[types.FunctionType]:
    """Returns the methods of a class, or defined_functions() of any other value."""
    members = vars(value) if isinstance(value, type) else {name: value}
    return [each for key, member in members.items() for each in defined_functions(member, key, namespace)]


def _decorators(source: Source, code: types.CodeType) -> list[str] | None:
    """Returns dumps of a function's decorators, or None if its text is not known."""
    node = source.node_of(code)
    if node is None:
        return None
    return [ast.dump(each) for each in getattr(node, "decorator_list", ())]


def _have_same_decorators(old_source: Source, old: types.FunctionType, new_source: Source,
                          new: types.FunctionType) -> bool:
    """Returns whether the texts of both functions are known, and have the same decorators."""
    decorators = _decorators(old_source, old.__code__)
    if decorators is None:
        return False
    return decorators == _decorators(new_source, new.__code__)


def _assignments(node: ast.ClassDef | None) -> dict[str, ast.stmt]:
    """Returns the last statement that binds each attribute in a class's body."""
    if node is None:
        return {}
    return {name: statement for statement in node.body for name in edits.bindings(statement)}


def _header(node: ast.ClassDef) -> list[str]:
    return [ast.dump(part) for part in (*node.decorator_list, *node.keywords)]


def _layout(kind: type) -> object:
    """Returns a value that is equal for classes with the same metaclass, bases and slots."""
    return type(kind).__name__, [base.__qualname__ for base in kind.__bases__], vars(kind).get("__slots__")


def _require_same_structure(old: type, new: type, old_node: ast.ClassDef | None,
                            new_node: ast.ClassDef | None) -> None:
    """Raises NotResumable if the classes differ in a way that assigning attributes cannot make up for."""
    is_same = _layout(old) == _layout(new)
    if old_node is not None and new_node is not None:
        is_same &= _header(old_node) == _header(new_node)
    if not is_same:
        file = getattr(sys.modules.get(old.__module__), "__file__", None) or ""
        line = in_file(f" on line {new_node.lineno}", file) if new_node else ""
        raise NotResumable(message("class-layout-changed", name=old.__name__, where=line))


def _is_same_value(saved: object, value: object) -> bool:
    """Returns whether the two are one object, or equal plain values of one type."""
    if saved is value:
        return True
    if not is_plain(value):
        return False
    return type(saved) is type(value) and saved == value


class Redefinitions:
    """Drafts the updates of the redefined functions and classes of one namespace.

    is_later: the new objects come from a later cell, which may also have changed the variables that they read.
    assigned: the attributes that later cells have assigned, as in `Config.rate = 0.1`.
    """

    def __init__(self, draft: Draft, namespace: dict[str, Any], is_later: bool,
                 assigned: frozenset[str] = frozenset()) -> None:
        self._draft = draft
        self._namespace = namespace
        self._is_later = is_later
        self._assigned = assigned

    def adopt(self, name: str, old: object, new: object, old_node: ast.AST | None,
              new_node: ast.AST | None) -> None:
        """Binds `name` to `old` if that can be updated to act as `new`, and otherwise to `new`.

        The nodes are the statements that defined the two objects, if they are known.
        """
        if self._is_same_class(old, new, name):
            assert isinstance(old, type) and isinstance(new, type)
            self._update_class(old, new, old_node, new_node)
            self._draft.bind(self._namespace, name, old)
        elif self._update_function(name, old, new, old_node):
            self._draft.bind(self._namespace, name, old)
        else:
            self._draft.bind(self._namespace, name, new)
            is_function = callable(new) and not isinstance(new, type)
            self._draft.changed.append(f"{name}()" if is_function else name)

    def _is_same_class(self, old: object, new: object, name: str) -> bool:
        """Returns whether both objects come from a `class name` in this module, outside any function."""
        module = self._namespace.get("__name__")
        for each in (old, new):
            if not isinstance(each, type):
                return False
            if (each.__name__, each.__module__) != (name, module):
                return False
            if "<locals>" in each.__qualname__:
                return False
        return True

    def _update_function(self, name: str, old: object, new: object, old_node: ast.AST | None,
                         class_variables: dict[str, Any] | None = None) -> bool:
        """Prepares to give the functions in `old` the code of those in `new`. Both may be decorators' results.

        Returns whether `old` will then act as `new`. Otherwise the caller replaces it.
        """
        olds = defined_functions(old, name, self._namespace)
        news = defined_functions(new, name, self._namespace)
        if not olds or len(olds) != len(news):
            return False
        if any("<locals>" in each.__qualname__ for each in olds + news):
            return False
        is_equivalent = type(old) is type(new) and not compiled.is_compiled(old)
        for saved, present in zip(olds, news, strict=True):
            outer = tuple(saved.__qualname__.split(".")[:-1])
            old_source = Source.of_function(saved.__code__, outer, old_node)
            new_source = Source.of_function(present.__code__, outer)
            if saved.__code__ is not present.__code__:
                revision = Revision(self._namespace, old_source, new_source, class_variables=class_variables)
                self._draft.revisions.insert(0, revision)
            if self._is_later:
                self._draft.present[id(saved)] = present
            if saved.__code__.co_freevars != present.__code__.co_freevars:
                self._draft.superseded.add(id(saved))
                is_equivalent = False
            was_wrapped = old is not saved
            is_wrapped = new is not present
            if was_wrapped != is_wrapped:
                is_equivalent = False
            elif is_wrapped and not _have_same_decorators(old_source, saved, new_source, present):
                is_equivalent = False
        return is_equivalent

    def _update_class(self, old: type, new: type, old_node: ast.AST | None, new_node: ast.AST | None) -> None:
        """Prepares to give `old` the methods, inner classes and edited data of `new`. Raises NotResumable."""
        if old is new:
            return
        old_node = old_node if isinstance(old_node, ast.ClassDef) else None
        new_node = new_node if isinstance(new_node, ast.ClassDef) else None
        _require_same_structure(old, new, old_node, new_node)
        self._draft.classes[new] = old
        old_lines = _assignments(old_node)
        new_lines = _assignments(new_node)
        has_new_data = False
        above: dict[str, Any] = {}  # the attributes so far, which the defaults of the next method can read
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
            self._remove(old, old_lines.keys() - vars(new).keys())
        if "__dataclass_fields__" in vars(new):
            self._update_dataclass(old, new, has_new_data)

    def _is_edited(self, name: str, saved: object, value: object, old_line: ast.stmt | None,
                   new_line: ast.stmt | None) -> bool:
        """Returns whether the user has changed a class's data, so that `value` must replace `saved`.

        The lines are the statements that assign the attribute in the old and new class, if they are known.
        """
        if _is_same_value(saved, value):
            return False
        if name in self._assigned:
            return True
        if new_line is None or edits.is_text(new_line):
            return False
        if isinstance(value, types.MemberDescriptorType):  # a slot
            return False
        if old_line is None or ast.dump(old_line) != ast.dump(new_line):
            return True
        if not self._is_later or not is_plain(value):
            return False
        # The line is the same, as in `rate = RATE`, but a later cell may have changed what it reads.
        return bool(edits.names_in([getattr(new_line, "value", new_line)]))

    def _update_dataclass(self, old: type, new: type, has_new_data: bool) -> None:
        """Prepares to copy what @dataclass has generated, if the fields or the class's data have changed."""
        old_fields = list(vars(old).get("__dataclass_fields__", ()))
        new_fields = list(vars(new).get("__dataclass_fields__", ()))
        if not has_new_data and old_fields == new_fields:
            return
        for name in *DERIVED, *GENERATED:
            if name in vars(new) and not defined_functions(vars(new)[name], name, self._namespace):
                self._draft.defer(type.__setattr__, old, name, vars(new)[name])
        self._draft.notes.append(message("objects-keep-fields", name=old.__name__))

    def _remove(self, owner: type, names: set[str]) -> None:
        """Prepares to delete those of the attributes that the class still has."""
        for name in names:
            if name in vars(owner):
                self._draft.defer(type.__delattr__, owner, name)
                self._draft.changed.append(f"{owner.__qualname__}.{name}")

    def _set(self, owner: type, name: str, value: object, suffix: str) -> None:
        """Prepares to assign an attribute of a class. `suffix` follows the attribute's name in the notice."""
        self._draft.defer(type.__setattr__, owner, name, value)
        self._draft.changed.append(f"{owner.__qualname__}.{name}{suffix}")
        for cell in _class_cells(value, name, self._namespace):
            self._draft.defer(setattr, cell, "cell_contents", owner)


def _class_cells(method: object, name: str, namespace: dict[str, Any]) -> Iterator[types.CellType]:
    """Yields the closure cells through which super() finds the method's class."""
    for function in defined_functions(method, name, namespace):
        for variable, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            if variable == "__class__":
                yield cell


def unify_classes(classes: dict[type, type], objects: list[Any]) -> None:
    """Gives the old classes to the instances and subclasses that later cells made from the new ones.

    `classes` has the old class for each new one.
    """
    kept = {id(new): old for new, old in classes.items()}
    for value in objects:
        with contextlib.suppress(TypeError):  # a native layout forbids it; the object works as it is
            if id(type(value)) in kept:
                object.__setattr__(value, "__class__", kept[id(type(value))])
            elif issubclass(type(value), type) and id(value) not in kept:
                if any(id(base) in kept for base in value.__bases__):
                    value.__bases__ = tuple(kept.get(id(base), base) for base in value.__bases__)
