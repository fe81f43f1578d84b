"""Reads and writes the fields of any value in one way: variables, attributes, items, closures and defaults.

Each kind of holder has one Access class, which both reads and writes it. Containers are in containers.py, and
the exceptions for a library's classes are in its adapter (state/objects/field_rules.py).
"""

from __future__ import annotations

import collections
import functools
import re
import types
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from reitos.autosave.continuing.comparing import containers, iterators, kinds, scopes
from reitos.autosave.continuing.comparing.scopes import Frame, Scopes
from reitos.state.common import names, reflection
from reitos.state.common.reflection import ABSENT
from reitos.state.common.user_code import is_own, own_modules
from reitos.state.objects import field_rules
from reitos.state.objects.attributes import assign, instance_dict, snapshot

Key = tuple[str, Any]  # one of the following, and a name or an index
SCOPE = "scope"
VARIABLE = "variable"
ATTRIBUTE = "attribute"
ITEM = "item"
NAMED_ITEM = "named item"
CELL = "cell"
DEFAULT = "default"
FIXED = "fixed"  # it cannot be written
SOURCE = "source"  # a range or sequence that the outermost loop runs over

WRAPPED = FIXED, "__wrapped__"
ADDRESSES = range(1 << 44, 1 << 48, 8)  # a key in this range is the id() of an object
SHELL_NAMES = re.compile(r"_+|_\d+|In|Out|exit|quit|_exit_code|_+reitos.*")
# These hold the state of a process or a display, and no settings of the program.
OPAQUE_PACKAGES = {"logging", "threading", "_thread", "multiprocessing", "concurrent", "asyncio", "queue",
                   "socket", "subprocess", "weakref", "_weakrefset", "os", "tempfile", "typing", "IPython",
                   "ipykernel", "ipywidgets", "zmq", "matplotlib", "rich", "loguru", "psutil", "tensorboard",
                   "reitos", "_abc", "click"}


def is_opaque(value: object) -> bool:
    """Returns whether the value has the state of a process or a display, which an outline leaves out."""
    if type(value) in (Scopes, Frame) or is_own(type(value)) or kinds.is_a(value, *kinds.PASSES):
        return False
    return kinds.package_of(type(value)) in OPAQUE_PACKAGES or kinds.rule_for(value).is_opaque


def _is_special(name: object) -> bool:
    return type(name) is not str or (name.startswith("__") and name.endswith("__"))


def attributes(value: object) -> dict[str, Any]:
    """Returns the object's own dictionary, without running its code, or an empty one."""
    return instance_dict(value)


def _wrapped_by(wrapper: Any) -> Any:
    """Returns the callable that an object wraps, or None."""
    if entry := kinds.rule_for(wrapper).wrapped_in:
        return wrapper.__getstate__().get(entry)
    return attributes(wrapper).get("__wrapped__")


def wraps_own_code(value: object) -> bool:
    """Returns whether an object has the user's function in `__wrapped__`, as the result of jax.jit() does."""
    if not callable(value) or kinds.is_code(value):
        return False
    inner = _wrapped_by(value)
    if type(inner) is functools.partial:
        inner = inner.func
    if type(inner) in (types.FunctionType, types.MethodType):
        return is_own(inner)
    return inner is not value and wraps_own_code(inner)


def global_settings() -> dict[str, Any]:
    """Returns the libraries' variables that have a program's settings, and not a placeholder without a rule."""
    return {name: value for name, value in field_rules.global_settings().items() if any(kinds.rule_for(value))}


class Access:
    """Reads and writes the attributes of an ordinary object. Subclasses do that for other kinds of holder."""

    def read(self, holder: Any) -> dict[Key, Any]:
        """Returns all fields."""
        inner = kinds.rule_for(holder).attributes_in
        found = attributes(holder)[inner] if inner else snapshot(holder)
        return {(ATTRIBUTE, name): part for name, part in found.items()}

    def read_settings(self, holder: Any) -> dict[Key, Any]:
        """Returns the fields that can be compared with those in another process."""
        rule = kinds.rule_for(holder)
        if rule.only:
            return {(ATTRIBUTE, name): getattr(holder, name, None) for name in rule.only}
        return {(how, name): part for (how, name), part in self.read(holder).items()
                if how != ATTRIBUTE or not (_is_special(name) or name in rule.ignored)}

    def get(self, holder: Any, key: Key) -> Any:
        """Returns one field, or ABSENT."""
        how, name = key
        is_native = type(reflection.lookup(type(holder), name)) is types.GetSetDescriptorType
        if how == ATTRIBUTE and (is_native or name in kinds.rule_for(holder).only):
            return getattr(holder, name, None)
        return self.read(holder).get(key, ABSENT)

    def write(self, holder: Any, key: Key, value: object) -> None:
        """Sets a field, or removes it if the value is ABSENT. Bypasses __setattr__(), which may reject that."""
        if inner := kinds.rule_for(holder).attributes_in:
            CONTAINER.write(attributes(holder)[inner], (ITEM, key[1]), value)
        else:
            assign(holder, key[1], value)


class _ContainerAccess(Access):
    def read(self, holder: Any) -> dict[Key, Any]:
        found = {(ITEM, key): item for key, item in containers.of(holder).items(holder)}
        if type(holder) is not containers.of(holder).base and attributes(holder) is not holder:
            found.update(super().read(holder))
        return found

    def read_settings(self, holder: Any) -> dict[Key, Any]:
        found: dict[Key, Any] = {}
        for key, item in containers.of(holder).items(holder):
            if not kinds.is_plain(key) or (type(key) is int and key in ADDRESSES):
                continue
            if is_own(type(key)):  # another process could not unpickle a member of the user's enumeration
                found[NAMED_ITEM, repr(key)] = item
            else:
                found[ITEM, key] = item
        return found | OBJECT.read_settings(holder)

    def get(self, holder: Any, key: Key) -> Any:
        if key[0] == ITEM:
            return containers.of(holder).get(holder, key[1])
        return self.read_settings(holder).get(key, ABSENT)

    def write(self, holder: Any, key: Key, value: object) -> None:
        how, name = key
        if how == ATTRIBUTE:
            super().write(holder, key, value)
            return
        if how == NAMED_ITEM:
            name = next(each for each in holder if repr(each) == name)
        containers.of(holder).put(holder, name, value)


class _FrameAccess(Access):
    def read(self, holder: Frame) -> dict[Key, Any]:
        return {(VARIABLE, name): value for name, value in holder.read().items()
                if not (_is_special(name) or names.is_kernels(name) or SHELL_NAMES.fullmatch(name))}

    def get(self, holder: Frame, key: Key) -> Any:
        variables = holder.read() if key[1] in holder.cells else holder.variables
        return variables.get(key[1], ABSENT)

    def write(self, holder: Frame, key: Key, value: object) -> None:
        holder.write(key[1], value)


class _FunctionAccess(Access):
    @staticmethod
    def _positional_defaults(function: types.FunctionType) -> dict[str, Any]:
        values = function.__defaults__ or ()
        count = function.__code__.co_argcount
        return dict(zip(function.__code__.co_varnames[count - len(values):count], values, strict=False))

    def read(self, holder: Any) -> dict[Key, Any]:
        cells = zip(holder.__code__.co_freevars, holder.__closure__ or (), strict=True)
        found = {(CELL, name): value for name, cell in cells for value in reflection.cell_content(cell)
                 if not _is_special(name)}
        defaults = self._positional_defaults(holder) | (holder.__kwdefaults__ or {})
        return found | {(DEFAULT, name): value for name, value in defaults.items()}

    def read_settings(self, holder: Any) -> dict[Key, Any]:
        return {key: part for key, part in self.read(holder).items() if key[0] == CELL or is_own(holder)}

    def get(self, holder: Any, key: Key) -> Any:
        return OBJECT.get(holder, key) if key[0] == ATTRIBUTE else super().get(holder, key)

    def write(self, holder: Any, key: Key, value: object) -> None:
        how, name = key
        positional = self._positional_defaults(holder)
        if how == ATTRIBUTE:
            super().write(holder, key, value)
        elif how == CELL:
            holder.__closure__[holder.__code__.co_freevars.index(name)].cell_contents = value
        elif name in positional:
            holder.__defaults__ = tuple((positional | {name: value}).values())
        else:
            holder.__kwdefaults__[name] = value


class _ClassAccess(Access):
    def read_settings(self, holder: Any) -> dict[Key, Any]:
        return self.read(holder) if is_own(holder) else {}

    def read(self, holder: Any) -> dict[Key, Any]:
        return {(ATTRIBUTE, name): item for name, item in reflection.DICT(holder).items()
                if name in ("__init__", "__call__") or not _is_special(name)}

    def write(self, holder: Any, key: Key, value: object) -> None:
        if value is ABSENT:
            type.__delattr__(holder, key[1])
        else:
            type.__setattr__(holder, key[1], value)


class _ModuleAccess(Access):
    def read_settings(self, holder: Any) -> dict[Key, Any]:
        return super().read_settings(holder) if vars(holder).get("__name__") in own_modules else {}


class _PartialAccess(Access):
    def read(self, holder: Any) -> dict[Key, Any]:
        return {(FIXED, "func"): holder.func, (ATTRIBUTE, "args"): holder.args,
                (FIXED, "keywords"): holder.keywords}

    def write(self, holder: Any, key: Key, value: object) -> None:
        assert key == (ATTRIBUTE, "args")
        holder.__setstate__((holder.func, value, holder.keywords, vars(holder)))


class _WrapperAccess(Access):
    def read_settings(self, holder: Any) -> dict[Key, Any]:
        found = {} if is_opaque(holder) else super().read_settings(holder)
        inner = _wrapped_by(holder)
        if not any(part is inner for part in found.values()):
            found[WRAPPED] = inner
        return found

    def get(self, holder: Any, key: Key) -> Any:
        return _wrapped_by(holder) if key == WRAPPED else super().get(holder, key)


class _ScopesAccess(Access):
    def read(self, holder: Scopes) -> dict[Key, Any]:
        found: dict[Key, Any] = {(SCOPE, ""): holder.top_level}
        counts: collections.Counter[str] = collections.Counter()
        for frame in holder.frames:
            if frame.code is not None:
                counts[frame.name] += 1
                found[SCOPE, f"{frame.name} {counts[frame.name]}"] = frame
        found.update(((FIXED, name), module) for name, module in scopes.own_modules().items())
        found.update(((FIXED, name), settings) for name, settings in global_settings().items())
        found.update(((SOURCE, index), each) for index, each in enumerate(iterators.sources(holder.iterator)))
        return found


@dataclass
class _ReadOnlyAccess(Access):
    read_parts: Callable[[Any], dict[Any, Any]]

    def read(self, holder: Any) -> dict[Key, Any]:
        return {(FIXED, name): part for name, part in self.read_parts(holder).items()}


def _settings_of_pass(iterator: Any) -> dict[str, Any]:
    """Returns the settings of a loader's iterator, since nothing else may hold the loader."""
    held = attributes(attributes(iterator).get("_live") or iterator)
    names = "dataset", "collate_fn", "num_workers"
    if "_loader" in held:
        loader = held["_loader"]
        return {name: getattr(loader, name) for name in names} | {"batch_sampler": loader._index_sampler}
    return {name: held[f"_{name}"] for name in names} | {"batch_sampler": held["_index_sampler"]}


OBJECT = Access()
CONTAINER = _ContainerAccess()
WRAPPER = _WrapperAccess()
PASS = _ReadOnlyAccess(_settings_of_pass)
ITERATOR = _ReadOnlyAccess(lambda iterator: dict(enumerate(iterators.sources(iterator))))
ACCESS_BY_CLASS: dict[Any, Access] = {
    containers.CLASSES: CONTAINER,
    Scopes: _ScopesAccess(),
    Frame: _FrameAccess(),
    type: _ClassAccess(),
    types.FunctionType: _FunctionAccess(),
    types.ModuleType: _ModuleAccess(),
    functools.partial: _PartialAccess(),
    types.MethodType: _ReadOnlyAccess(lambda method: {"__self__": method.__self__}),
    (staticmethod, classmethod): _ReadOnlyAccess(lambda method: {"__func__": method.__func__}),
    functools._lru_cache_wrapper: _ReadOnlyAccess(lambda cached: {"__wrapped__": cached.__wrapped__}),
    types.GeneratorType: _ReadOnlyAccess(iterators.variables_of),
}


def _access_to(holder: object) -> Access:
    kind = type(holder)
    for classes, access in ACCESS_BY_CLASS.items():
        if issubclass(kind, classes):
            return access
    if wraps_own_code(holder):
        return WRAPPER
    if not kinds.is_iterator(holder):
        return OBJECT
    if kinds.is_a(holder, *kinds.PASSES):
        return PASS
    return ITERATOR if kinds.package_of(kind) in ("builtins", "itertools") else OBJECT


def read(value: object) -> dict[Key, Any]:
    """Returns the fields of a value that an outline records: those that mean the same in any process."""
    return _access_to(value).read_settings(value)


def read_all(value: object) -> dict[Key, Any]:
    """Returns all fields of a value, for a comparison within this process."""
    access = _access_to(value)
    return (OBJECT if access is PASS else access).read(value)


def has_plain_keys(value: Any) -> bool:
    """Returns whether each part of a value has a key that also finds the part in a copy of the value."""
    if reflection.is_a(value, dict):
        return kinds.are_scalars(dict.keys(value)) or all(map(kinds.is_plain_key, dict.keys(value)))
    return not reflection.is_a(value, (set, frozenset))


def data_members(definition: object) -> dict[str, Any]:
    """Returns the attributes of a function or class that are data, as `Config.rate` is."""
    found = {}
    for name, member in vars(definition).items():
        is_code = reflection.is_a(member, type) or reflection.lookup(type(member), "__get__") is not None
        if not is_code and not name.startswith(("__", "_abc_")):
            found[name] = member
    return found


@dataclass(eq=False)
class Place:
    """A field of an object. `parent` is where that object was found."""

    holder: Any
    key: Key
    parent: Place | None = None

    def chain(self) -> list[Place]:
        """Returns the places that lead here, ending with this one."""
        places = [self]
        while (parent := places[-1].parent) is not None:
            places.append(parent)
        return places[::-1]

    def _present_holder(self) -> Any:
        """Returns the holder, or the tuple that an earlier write has put in its place."""
        if reflection.is_a(self.holder, tuple) and self.parent is not None:
            return self.parent.get()
        return self.holder

    def get(self) -> Any:
        """Returns the field's value, or ABSENT."""
        holder = self._present_holder()
        return _access_to(holder).get(holder, self.key)

    def is_writable(self) -> bool:
        if reflection.is_a(self.holder, tuple):
            return self.parent is not None and self.parent.is_writable()
        if self.key[0] == NAMED_ITEM:
            return self.get() is not ABSENT
        return self.key[0] not in (FIXED, SCOPE, SOURCE)

    def set(self, value: object) -> None:
        """Writes the field, or removes it if the value is ABSENT."""
        assert self.is_writable()
        index = self.key[1]
        holder = self._present_holder()
        if reflection.is_a(holder, tuple):
            assert self.parent is not None
            self.parent.set(tuple.__new__(type(holder), (*holder[:index], value, *holder[index + 1:])))
        else:
            _access_to(holder).write(holder, self.key, value)
