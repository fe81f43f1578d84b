"""Chooses the kind of pair for a saved and a live object, and has those of objects whose state is native.

| The saved object                              | The live one                                     |
| Has attributes, items or a closure            | Is written in place (pairs.py)                   |
| An array, a tensor or shared memory           | Has its memory written (arrays.py)               |
| A gap, or the process's plumbing              | Stays, and gets only the program's attributes    |
| A random generator, a variable of TensorFlow  | Imports the state of a copy, by its own protocol |
| An open file                                  | Goes on in the saved file (open_logs.py)         |
| Has a reducer that only fills an empty object | Is filled in the same way                        |
| Anything else, such as an iterator            | Is replaced, and only their parts are paired     |
"""

from __future__ import annotations

import collections
import contextlib
import copyreg
import functools
import marshal
import random
import sys
import types
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.walk import arrays, open_logs, pairs
from reitos.autosave.walk.graph import ATOMS, Call, Gap, Instance, Make, Node, is_made, name_of
from reitos.autosave.walk.pairs import Attributes, Builder, Entries, Items, Pair, Part, Replaced
from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import ABSENT, MRO, class_name, is_a, is_ndarray, lookup, solid_base
from reitos.state.frames import frame_reader
from reitos.state.objects import attributes, gaps, generators, guarded_reducer, reducers, shared_memory
from reitos.state.pytorch import process_groups, replicas, shards, wrapper_tensors

NEW_OBJECT = vars(copyreg)["__newobj__"], vars(copyreg)["_reconstructor"]
STATE_WRAPPERS = reducers.set_with_attributes, reducers.set_and_check, reducers.set_and_note_omitted
# Our own reducers whose first function makes an empty object, by that function.
OWN_REDUCERS: dict[Any, Callable[[Any], tuple[Any, ...]]] = {replicas.new_model: replicas.reduce_model,
                                                             shards.new_module: shards.reduce_module}
SECRET = "reitos.state.process.secret_values", "reveal"
GROUP = "reitos.state.pytorch.process_groups", "group_at"


def is_same_class(saved: Any, live: type) -> bool:
    """Returns whether a class of the graph is this one. One that was saved by value is known by its name."""
    if is_made(saved, "class"):
        return (saved.args[4], saved.args[2]) == class_name(live)
    return saved is live


def _is_same_code(saved: Any, live: types.CodeType) -> bool:
    if not is_made(saved, "code"):
        return False
    code = marshal.loads(saved.args[1])  # noqa: S302 - as in any load of a savepoint
    return (code.co_name, code.co_firstlineno, code.co_code, code.co_freevars) == (
        live.co_name, live.co_firstlineno, live.co_code, live.co_freevars)


class Imported(Pair):
    """An object with native state. transfer(live, copy) gives it that of a copy, which is built as usual."""

    def __init__(self, saved: Node, live: Any, transfer: Callable[[Any, Any], object]) -> None:
        super().__init__(saved, live)
        self._transfer = transfer

    def write(self, builder: Builder) -> None:
        self._transfer(self.live, builder.build(self.saved))


class Bytes(Pair):
    def write(self, builder: Builder) -> None:
        self.live[:] = self.saved


class BitSource(Pair):
    """A Generator of NumPy. Its state is in its bit generator, which is its reducer's argument."""

    def parts(self) -> Iterator[Part]:
        yield ".bit_generator", self.saved.args[0], self.live.bit_generator

    def write(self, builder: Builder) -> None:
        source = builder.value(self.saved.args[0])
        if source is not self.live.bit_generator:
            self.live.bit_generator.state = source.state


def _match_random(saved: Call, live: Any) -> Pair | None:
    module, maker = name_of(saved.function)
    if saved.function is type(live) and is_a(live, random.Random):
        return pairs.Refilled(saved, live, ())
    numpy_random = sys.modules.get("numpy.random")
    if numpy_random is None or not module.startswith("numpy.random"):
        return None
    if maker == "__generator_ctor" and type(live) is numpy_random.Generator:
        if isinstance(saved.args[0], Node):
            return BitSource(saved, live)
        return Imported(saved, live, lambda live, copy: setattr(live.bit_generator, "state",
                                                                copy.bit_generator.state))
    if maker == "__randomstate_ctor" and type(live) is numpy_random.RandomState:
        return Imported(saved, live, lambda live, copy: live.set_state(copy.get_state(legacy=False)))
    if maker == "__bit_generator_ctor" and saved.args[0] in (type(live), type(live).__name__):
        return pairs.Refilled(saved, live, ())
    return None


def _is_variable(live: Any) -> bool:
    """Returns whether it is a variable of TensorFlow, whose compiled functions hold on to its memory."""
    return any(class_name(base) == ("tensorflow.python.ops.variables", "Variable") for base in MRO(type(live)))


def _exports_weights(saved: Call, live: Any) -> bool:
    """Returns whether a model has pickled itself as one archive, and takes weights as those of Keras do."""
    has_protocol = all(lookup(type(live), name) for name in ("get_weights", "set_weights"))
    is_same_package = name_of(saved.function)[0].partition(".")[0] in {
        str(class_name(base)[0]).partition(".")[0] for base in MRO(type(live))}
    return has_protocol and is_same_package and list(map(type, saved.args)) == [bytes]


def _transfer_weights(live: Any, copy: Any) -> None:
    """Gives a model the weights of its copy, and its optimizer that one's. Raises ValueError if they differ."""
    live.set_weights(copy.get_weights())
    saved, optimizer = getattr(copy, "optimizer", None), getattr(live, "optimizer", None)
    if saved is None or optimizer is None:
        return
    optimizer.build(live.trainable_variables)  # it would otherwise do so in its first step
    for variable, value in zip(optimizer.variables, saved.variables, strict=True):
        variable.assign(value)
    if _is_variable(optimizer._learning_rate):  # a callback may have changed it
        optimizer._learning_rate.assign(saved._learning_rate)


def plain_state(saved: Call) -> Any:
    """Returns the state of the object's own reducer, without what we have added around it."""
    state, setter = saved.state, saved.setter
    while any(setter is wrapper for wrapper in STATE_WRAPPERS):
        state, setter, *_ = state
    return state


def _state_parts(saved: Call, live: Any) -> Iterator[Part]:
    """Yields the entries of the dicts in a reducer's state that have the name of a live attribute."""
    held = attributes.snapshot(live)
    states = [saved.state]
    for state in states:
        if type(state) is tuple:
            states += state
        elif type(state) is dict:
            yield from pairs.attribute_parts(state, held)


def _fields_of(saved: Call, live: Any) -> Pair | None:
    state = plain_state(saved)
    return Attributes(saved, live, state) if type(state) is dict else None


def _match_collection(saved: Call, live: Any) -> Pair | None:
    """For OrderedDict, defaultdict, Counter, deque and their subclasses, whose reducers list the contents."""
    if type(plain_state(saved)) not in (dict, type(None)):
        return None
    if is_a(live, collections.Counter) and saved.args and type(saved.args[0]) is dict:
        return Entries(saved, live, saved.args[0].items(), _fields_of(saved, live))
    if is_a(live, collections.deque) and (saved.args or (None, None))[1] == live.maxlen:
        return Items(saved, live, saved.items, _fields_of(saved, live))
    has_factory = is_a(live, collections.defaultdict) and live.default_factory is not None
    if is_a(live, dict) and bool(saved.args) == has_factory:  # the loop may have frozen a defaultdict
        return Entries(saved, live, saved.pairs, _fields_of(saved, live))
    return None


def _is_empty_constructor(saved: Call, live: Any) -> bool:
    """Returns whether the call only makes an empty object like the live one, whose state is attributes."""
    if solid_base(type(live)) not in (object, types.SimpleNamespace) or saved.items or saved.pairs:
        return False
    if any(saved.function is function for function in NEW_OBJECT):
        is_bare = len(saved.args) == 1 or saved.args[1:] == (object, None)
        return is_bare and is_same_class(saved.args[0], type(live))
    if not saved.args and saved.function is type(live):
        return True
    has_reducer = lookup(type(live), "__reduce__") is not lookup(object, "__reduce__")
    if not has_reducer or saved.state is None or not pairs.has_only_atoms(saved.args):
        return False
    fresh = _reduce(live)
    if len(fresh) < 2 or fresh[0] is not saved.function:
        return False
    return pairs.has_only_atoms(fresh[1]) and bool(fresh[1] == saved.args)


def _reduce(live: Any) -> tuple[Any, ...]:
    """Returns the result of a live object's reducer, or an empty tuple if it has none to compare with."""
    try:
        reduced = guarded_reducer.reduce(live, attributes.snapshot(live))
    except Exception:  # noqa: BLE001 - the saved object then replaces it
        return ()
    return reduced if type(reduced) is tuple else ()


class Compiled(Pair):
    """A native wrapper of a function, such as the result of jax.jit(). Only that function can have state."""

    def __init__(self, saved: Call, live: Any, function: Any) -> None:
        super().__init__(saved, live)
        self._function = function

    def parts(self) -> Iterator[Part]:
        yield ".__wrapped__", self._function, self.live.__wrapped__


def _match_compiled(saved: Call, live: Any) -> Pair | None:
    state = plain_state(saved)
    if saved.function is not NEW_OBJECT[0] or saved.args[0] is not type(live) or type(state) is not dict:
        return None
    wrapped = attributes.instance_dict(live).get("__wrapped__")
    if not callable(live) or type(wrapped) is not types.FunctionType:
        return None
    for part in state.values():
        if part is wrapped or (is_made(part, "function") and _is_same_code(part.args[0], wrapped.__code__)):
            return Compiled(saved, live, part)
    return None


def _match_empty_constructor(saved: Call, live: Any) -> Pair:
    module_class = getattr(sys.modules.get("torch.nn"), "Module", None)
    setter = lookup(type(live), "__setstate__")
    is_plain = setter is None or (module_class and setter is lookup(module_class, "__setstate__"))
    if is_plain and saved.setter is None and type(saved.state) is dict:
        return Attributes(saved, live, saved.state, next(iter(saved.args), None))
    return pairs.Refilled(saved, live, _state_parts(saved, live))


def _argument_parts(saved: Call, live: Any) -> Iterator[Part]:
    """Yields the parts of a named tuple, a partial function or a combination of iterators."""
    if is_a(live, tuple) and saved.function is NEW_OBJECT[0]:
        yield from pairs.item_parts(saved.args[1:], tuple.__iter__(live))
    elif type(live) is functools.partial and saved.function is functools.partial:
        yield from pairs.item_parts(saved.state, live.__reduce__()[2])
    elif saved.function is generators.restore_combinator and saved.args[0] is type(live):
        yield from pairs.item_parts(saved.args[1], live.__reduce__()[1])
    elif saved.function is getattr and type(live) is types.BuiltinMethodType:
        yield ".__self__", saved.args[0], live.__self__
    elif saved.function is iter and type(live) in (type(iter([0])), type(iter((0,)))):
        yield from pairs.item_parts(saved.args, live.__reduce__()[1])
    else:
        yield from _state_parts(saved, live)


def _match_call(saved: Call, live: Any) -> Pair | None:
    name = name_of(saved.function)
    if name == GROUP and type(live).__name__ == "ProcessGroup":
        return Pair(saved, live) if process_groups.may_stand_for(live, *saved.args) else None
    if saved.function is shared_memory.allocate:
        return arrays.match_shared_value(saved, live)
    if saved.function is wrapper_tensors.unflatten:
        is_alike = is_same_class(saved.args[0], type(live)) and saved.args[3] == tuple(live.size())
        return arrays.Wrapper(saved, live) if is_alike and "graph" not in (saved.state or {}) else None
    if name[0].startswith("reitos.") and saved.function in OWN_REDUCERS and is_a(live, saved.args[0]):
        state = OWN_REDUCERS[saved.function](live)[2]
        return pairs.Refilled(saved, live, [*pairs.attribute_parts(saved.state[0], state[0]),
                                            *pairs.item_parts(saved.state[1:], state[1:])])
    if _is_variable(live):
        return Imported(saved, live, lambda live, copy: live.assign(copy))
    if _exports_weights(saved, live):
        return Imported(saved, live, _transfer_weights)
    if saved.function is type(live) and (pair := _match_collection(saved, live)):
        return pair
    if _is_empty_constructor(saved, live):
        return _match_empty_constructor(saved, live)
    return open_logs.match(saved, live) or _match_random(saved, live) or _match_compiled(saved, live)


def _match_container(saved: Make, live: Any) -> Pair | None:
    """For an instance of a subclass of dict or list."""
    items, held, slots = saved.state
    if held is saved:  # its items are its attributes
        return Entries(saved, live, items.items()) if attributes.instance_dict(live) is live else None
    if held is not None and type(held) is not dict:  # it shares another object's, so it is made anew
        return None
    fields = Attributes(saved, live, {**(held or {}), **(slots or {})}, saved.args[0])
    if saved.args[1] is dict:
        return Entries(saved, live, items.items(), fields)
    return Items(saved, live, items, fields) if saved.args[1] is list else None


def _match_made(saved: Make, live: Any, memories: arrays.Memories) -> Pair | None:
    tag, args, kind = saved.tag, saved.args, type(live)
    if tag == "tensor":
        plain = getattr(sys.modules.get("torch"), "Tensor", None)
        return arrays.match_tensor(saved, live, is_same_class(args[7] or plain, kind))
    if tag == "storage":
        return arrays.match_storage(saved, live, memories)
    if tag == "cell" and kind is types.CellType:
        return pairs.Cell(saved, live)
    if tag == "function" and kind is types.FunctionType and _is_same_code(args[0], live.__code__):
        return pairs.Function(saved, live)
    if tag == "class" and is_a(live, type) and is_same_class(saved, live):
        return pairs.Class(saved, live)
    if tag == "optimizer" and is_same_class(args[0], kind):
        return Attributes(saved, live, saved.state, args[0])
    if tag == "derived" and is_same_class(args[0], kind) and args[1] is object:
        return Attributes(saved, live, {**(saved.state[0] or {}), **(saved.state[1] or {})}, args[0])
    if tag == "container" and is_same_class(args[0], kind):
        return _match_container(saved, live)
    if tag == "generator" and class_name(kind) == ("torch._C", "Generator") and str(live.device) == args[0]:
        return Imported(saved, live, lambda live, copy: live.set_state(copy.get_state()))
    return None


def _made_parts(saved: Make, live: Any) -> Iterator[Part]:
    """Yields the parts of an object that is replaced."""
    tag, kind = saved.tag, type(live)
    if tag == "method" and kind is types.MethodType:
        yield ".__func__", saved.args[0], live.__func__
        yield ".__self__", saved.args[1], live.__self__
    elif tag in ("staticmethod", "classmethod") and kind.__name__ == tag:
        yield "", saved.args[0], live.__func__
    elif tag == "lru_cache":
        yield ".__wrapped__", saved.args[0], getattr(live, "__wrapped__", ABSENT)
    elif tag == "container" and saved.args[1] is tuple and is_a(live, tuple):
        yield from pairs.item_parts(saved.args[2], tuple.__iter__(live))
    elif tag == "derived" and is_same_class(saved.args[0], kind):
        yield from pairs.attribute_parts(saved.state[0] or {}, attributes.snapshot(live))
    elif tag == "suspended" and kind is types.GeneratorType and live.gi_frame is not None:
        variables = frame_reader.read_variables(live.gi_frame)
        yield from pairs.attribute_parts({**saved.state[0], **dict(saved.args[4:])}, variables)
        with contextlib.suppress(Unsaveable):  # it is running
            yield from pairs.item_parts(saved.state[1], generators.read(live)["stack"])


class Synchronizer(Attributes):
    """A lock or shared value of multiprocessing. A replaced one would unlink its semaphore."""

    def parts(self) -> Iterator[Part]:
        yield from super().parts()
        held = attributes.snapshot(self.live)
        for step, part, partner in pairs.attribute_parts(self.saved.state[0] or {}, held):
            if gaps.is_plumbing(partner):  # so that the gaps in it are named
                yield step, part, partner


def _match_plumbing(saved: Node, live: Any) -> Pair | None:
    """For a live object that belongs to the process. Its adapter may have saved it under any function."""
    if isinstance(saved, Instance):
        return Attributes(saved, live, saved.attributes) if is_same_class(saved.cls, type(live)) else None
    if isinstance(saved, Call):
        state = plain_state(saved)
        return Attributes(saved, live, state if type(state) is dict else {})
    if isinstance(saved, Make) and saved.tag == "derived" and is_same_class(saved.args[0], type(live)):
        return Synchronizer(saved, live, saved.state[0] or {})
    is_lock = isinstance(saved, Make) and saved.tag in ("lock", "recursive_lock", "finalizer")
    return Pair(saved, live) if is_lock else None


def _match_in_place(saved: Any, live: Any, memories: arrays.Memories) -> Pair | None:
    kind = type(saved)
    if kind is type(live):
        if kind is dict:
            return Entries(saved, live, saved.items())
        if kind is list:
            return Items(saved, live, saved)
        if kind is set and pairs.can_refill(saved, live):
            return pairs.Members(saved, live)
        if kind is bytearray and len(saved) == len(live):
            return Bytes(saved, live)
    if is_ndarray(saved):
        return arrays.match_array(saved, live, memories)
    if kind is Gap:
        is_alike = saved.kind in ("", gaps.name_class(live))
        return pairs.Unsaved(saved, live) if is_alike else None
    if issubclass(kind, Node) and gaps.is_plumbing(live):
        return _match_plumbing(saved, live)
    if kind is Instance and is_same_class(saved.cls, type(live)):
        if saved.shared is not None:
            return pairs.SharedDict(saved, live)
        return Attributes(saved, live, {**saved.attributes, **saved.slots}, saved.cls)
    if kind is Call:
        return _match_call(saved, live)
    return _match_made(saved, live, memories) if kind is Make else None


def match(saved: Any, live: Any, memories: arrays.Memories, is_free: bool) -> Pair | None:
    """Returns the pair of two objects at the same path, or None. Raises Mismatch.

    `is_free` says that the live object has no partner yet.
    """
    if isinstance(saved, Call) and name_of(saved.function) == SECRET and type(live) in (str, bytes):
        return Pair(saved, live)
    if type(live) in ATOMS:
        return None
    is_gap = isinstance(saved, Gap)  # the encoder may have written one object as several placeholders
    if (is_free or is_gap) and (pair := _match_in_place(saved, live, memories)):
        return pair
    if not is_free:
        return None
    if type(saved) is tuple and type(live) is tuple:
        return Replaced(saved, live, pairs.item_parts(saved, live))
    parts: list[Part] = []
    if isinstance(saved, Call):
        parts = list(_argument_parts(saved, live))
    elif isinstance(saved, Make):
        parts = list(_made_parts(saved, live))
    return Replaced(saved, live, parts) if parts else None
