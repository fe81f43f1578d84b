"""Records an outline of a program's state: its objects as a graph, with digests instead of data."""

from __future__ import annotations

import enum
import functools
import io
import os
import types
from dataclasses import dataclass, field
from typing import Any

from reitos.autosave.continuing.comparing import containers, digests, fields, kinds, pipeline_graphs
from reitos.autosave.continuing.comparing.scopes import Scopes
from reitos.state.common import reflection
from reitos.state.objects.weights import is_weight

NODES_MAX = 1_000_000
SHORT_LIST = 8  # items; a longer list of like items counts as data
FEW_OBJECTS = 32  # the same for objects, such as agents, which may have settings
SHORT_DICT = 1000
TEXT_MAX = 4000  # characters that are kept of a value


class Form(enum.Enum):
    PLAIN = "plain"  # such as a number
    DATA = "data"  # compared as a whole, by its digest
    WEIGHT = "weight"  # likewise, but written in place
    OBJECT = "object"  # compared field by field
    UNREAD = "unread"  # it could not be compared


@dataclass(slots=True)
class Node:
    """One value. `parts` has the numbers of its fields' nodes."""

    form: Form
    kind: str
    text: str  # for people
    digest: bytes = b""
    value: Any = None  # of a number or range, or a pipeline's summary
    shape: tuple[int, ...] | None = None
    rows: bytes | None = None
    parts: dict[fields.Key, int] = field(default_factory=dict)

    def equals(self, other: Node) -> bool:
        """Returns whether two values are equal, apart from their fields."""
        return (self.form, self.kind, self.digest) == (other.form, other.kind, other.digest)


@dataclass
class Outline:
    """The first node stands for the Scopes."""

    nodes: list[Node]
    is_savepoint: bool = False  # it shows the state in the loop, and not at its start
    draws: dict[str, bytes] = field(default_factory=dict)  # the states of the global random generators


def _plain(value: Any, kind: str) -> Node:
    text = hex(value) if type(value) is int and value.bit_length() > TEXT_MAX else repr(value)
    node = Node(Form.PLAIN, kind, text[:TEXT_MAX], digests.of_text(text))
    if isinstance(value, enum.Enum):
        node.text = repr(value.value)
    elif type(value) in (int, range):
        node.value = value
    elif kinds.is_number(value):
        node.value = float(value)
    return node


def _array(value: Any, kind: str) -> Node:
    if kinds.is_a(value, "torch.UninitializedTensorMixin"):
        return Node(Form.WEIGHT, "torch.nn.parameter.Parameter", "Parameter")
    form = Form.WEIGHT if is_weight(value) else Form.DATA
    shape = tuple(value.shape)
    node = Node(form, kind, f"{type(value).__name__}{list(shape)}", shape=shape)
    if kinds.is_a(value, *kinds.TABLES):
        node.digest, node.rows = digests.of_table(value)
    elif kinds.is_a(value, "numpy.memmap") and value.filename and value.mode == "r":
        ends = value.flat[:TEXT_MAX].tobytes() + value.flat[-TEXT_MAX:].tobytes()  # it may exceed the memory
        node.digest = digests.of_text(repr((os.path.basename(value.filename), shape, value.dtype, ends)))
    else:
        node.digest, node.rows = digests.of_array(value, has_rows=form is Form.DATA)
    if kinds.is_a(value, "keras.Variable") and not shape and value._value is not None:
        node.value = float(value.numpy())
        node.text = f"{node.value:.6g}"
    return node


def _is_data(items: Any) -> bool:
    if isinstance(items, dict):
        return len(items) > SHORT_DICT
    if not isinstance(items, (list, tuple)):
        return True
    if len(items) > SHORT_LIST and len(set(map(type, items))) == 1:
        return len(items) > FEW_OBJECTS or not fields.attributes(items[0])
    return not hasattr(items, "_fields") and all(map(kinds.is_plain, items))


def _collection(value: Any, kind: str) -> Node:
    node = Node(Form.OBJECT, kind, f"{type(value).__name__}[{len(value)}]")
    if not isinstance(value, dict):
        node.shape = (len(value),)
    if not _is_data(value):
        if isinstance(value, list) and len(value) <= SHORT_LIST:
            node.text = f"[{', '.join(type(item).__name__ for item in value)}]"
        return node
    try:
        rows = digests.of_samples(value.items() if isinstance(value, dict) else value)
    except digests.NotData:
        return node
    if isinstance(value, (set, frozenset)):
        rows = b"".join(sorted(digests.split(rows)))
    if len(value) <= SHORT_LIST and all(map(kinds.is_plain, value)):
        node.text = repr(value)[:TEXT_MAX]
    return Node(Form.DATA, kind, node.text, digests.of_bytes(rows), shape=(len(value),), rows=rows)


def _describe(value: Any, kind: str) -> Node:
    if reflection.is_a(value, containers.CLASSES):
        return _collection(value, kind)
    if kinds.is_plain(value):
        return _plain(value, kind)
    if kind == kinds.PIPELINE:
        summary = pipeline_graphs.summarize(value)
        return Node(Form.DATA, kind, summary.text, digests.of_text(repr(summary)), summary)
    if kinds.is_a(value, "tensorflow.EagerTensor") and value.dtype.name in ("resource", "variant"):
        return _plain(value.dtype.name, kind)  # it is a handle
    if kinds.is_a(value, *kinds.ARRAYS, *kinds.TABLES):
        return _array(value, kind)
    node = Node(Form.OBJECT, kind, kind.rpartition(".")[2])
    if type(value) is types.FunctionType and value.__name__ == "<lambda>":
        node.digest = digests.of_code(value.__code__)
    elif reflection.is_a(value, io.IOBase):
        name = getattr(value, "name", None)
        return _plain(name if type(name) is str else "", "file")
    elif _is_native(value) and not fields.wraps_own_code(value):
        node.form = Form.DATA
        node.digest = digests.of_native(value)
    return node


def _is_native(value: Any) -> bool:
    if kinds.is_a(value, "random.Random", "PIL.Image", "numpy.ufunc"):
        return True
    if fields.is_opaque(value) or kinds.is_iterator(value) or reflection.python_class(type(value)):
        return False
    return not reflection.is_a(value, (type, types.ModuleType, types.FunctionType, types.MethodType,
                                       types.BuiltinFunctionType, types.SimpleNamespace, functools.partial,
                                       staticmethod, classmethod, functools._lru_cache_wrapper))


def describe(value: object) -> Node:
    """Returns the node of a value, without its parts."""
    kind = kinds.name_of(value)
    try:
        return _describe(value, kind)
    except Exception as error:  # of any library; the plan names the value
        return Node(Form.UNREAD, kind, type(error).__name__)


def _has_parts(node: Node, value: object) -> bool:
    if kinds.rule_for(value).only or fields.wraps_own_code(value):
        return True
    return node.form is Form.OBJECT and not fields.is_opaque(value)


def walk(scopes: Scopes) -> tuple[list[Node], list[Any]]:
    """Returns the nodes of all that the scopes lead to, and the value of each."""
    values: list[Any] = [scopes]
    numbers = {id(scopes): 0}
    nodes = []
    for value in values:  # the list grows
        node = describe(value)
        nodes.append(node)
        if not _has_parts(node, value):
            continue
        parts = fields.read(value)
        if len(values) + len(parts) > NODES_MAX:
            node.form = Form.UNREAD
            continue
        for key, part in parts.items():
            if id(part) not in numbers:
                numbers[id(part)] = len(values)
                values.append(part)
            node.parts[key] = numbers[id(part)]
    return nodes, values


def record(scopes: Scopes, is_savepoint: bool = False) -> Outline:
    """Returns the outline of a program that is about to start its loop, or else of a savepoint."""
    return Outline(walk(scopes)[0], is_savepoint, {} if is_savepoint else digests.of_global_generators())
