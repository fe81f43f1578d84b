"""Reads a state image (docs/internals/formats.md) as a graph of objects that depends only on their values.

An image's bytes also show which strings are interned or shared, which variable was written first, and where
Python has put a class's special attributes. All of these change when a value is restored, and the graph has
none of them. Text, numbers, code and importable objects are leaves without identity; all else is a node.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from reitos.state.common.image_layout import Cursor, Segment

# Reading takes a few microseconds for each record. A larger image is identified by its bytes.
RECORDS_MAX = 200_000
LEAF_BYTES_MAX = 64  # a longer leaf is replaced by its digest

INT, BIGINT, FLOAT, COMPLEX, REF, SLOT, XREF, NAN, STR, NAME, BYTES, BYTEARRAY = range(5, 17)
BIGSTR, BIGBYTES, BIGBYTEARRAY, TUPLE, LIST, DICT, SET, FROZENSET, GLOBAL, MODULE = range(17, 27)
OBJECT, REDUCE, MAKE, ARRAY, VIEW = range(27, 32)
SMALL_INT = 128
FNV_BASIS, FNV_PRIME, SLOTS = 2166136261, 16777619, 512


class TooLarge(Exception):
    """The work would exceed RECORDS_MAX."""


def leaf(operation: int, data: bytes) -> bytes:
    """Returns bytes that identify a record without children, and that are not the start of any other."""
    if len(data) > LEAF_BYTES_MAX:
        return bytes([operation, 255]) + hashlib.sha256(data).digest()
    return bytes([operation, len(data)]) + data


NONE, EMPTY_TUPLE = leaf(0, b""), leaf(TUPLE, b"")
CELL, CLASS, CODE, FUNCTION, AFTER = (
    leaf(MAKE, tag) for tag in (b"cell", b"class", b"code", b"function", b"instance")
)
METHOD_WRAPPERS = leaf(MAKE, b"staticmethod"), leaf(MAKE, b"classmethod")
COPIED_ATTRIBUTES = [leaf(STR, b"__%s__" % name) for name in b"module name qualname doc annotations".split()]
CLOSURE, CELL_CONTENTS = 3, 7  # positions in a function's arguments and state (state/objects/code_objects.py)
BASES = 3  # in a class's arguments (state/objects/classes.py)
ARROW_ARRAY = leaf(GLOBAL, b"pyarrow.lib\0_restore_array")
NULL_COUNT, ARROW_BUFFERS = 2, 4  # in the tuple that describes such an array


class Node:
    """An object with an identity. `label` has its operation and operands."""

    __slots__ = "label", "children"

    def __init__(self, label: bytes) -> None:
        self.label = label
        self.children: list[Part] = []


Part = Node | bytes


def find_slot(name: bytes) -> int:
    """Returns the slot of a name or module, or of a module and a name in it with a zero byte between them."""
    value = FNV_BASIS
    for byte in name:
        value = (value ^ byte) * FNV_PRIME & 0xFFFFFFFF
    return (value ^ value >> 16) % SLOTS


def children_of(part: Part) -> list[Part]:
    """Returns the parts of a node. A leaf has none."""
    return part.children if isinstance(part, Node) else []


class Reader(Cursor):
    """Builds the graph of one image.

    `buffers` has a digest for each buffer. `substitutes` maps bytes objects to those that identify them.
    """

    def __init__(self, records: bytes, buffers: list[bytes], substitutes: dict[bytes, bytes]) -> None:
        super().__init__(records)
        self._buffers, self._substitutes = buffers, substitutes
        self._budget = RECORDS_MAX
        self._objects: list[list[Part]] = []  # by segment and number
        self._slots: dict[int, bytes] = {}
        self._references: dict[Node, tuple[int, int]] = {}  # a segment can refer to one that comes later
        self._nodes: list[Node] = []

    def read(self, segments: list[Segment]) -> dict[str, Part]:
        """Returns each variable's value. Raises TooLarge."""
        if sum(segment.objects for segment in segments) > RECORDS_MAX:
            raise TooLarge
        roots = {segment.name: self._read_segment(segment) for segment in segments}
        for node in self._nodes:
            node.children = [part if type(part) is bytes else self._resolve(part) for part in node.children]
        for node in self._nodes:
            if node.label == FUNCTION:
                fill_cells(node)
            elif node.label in METHOD_WRAPPERS:
                drop_copied_attributes(node)
            elif node.label == CLASS:
                order_attributes(node)
            elif node.label[0] == REDUCE and node.children[0] == ARROW_ARRAY:
                drop_unused_bitmap(children_of(node.children[1])[0])
        return {name: self._resolve(root) for name, root in roots.items()}

    def has_subclass(self) -> bool:
        """Returns whether a saved class derives from another, which can then find it without a reference."""
        bases = (children_of(node.children[0])[BASES] for node in self._nodes if node.label == CLASS)
        return any(type(base) is Node and base.label == CLASS for part in bases for base in children_of(part))

    def _resolve(self, part: Part) -> Part:
        """Returns the object that a record stands for."""
        while isinstance(part, Node):
            if part in self._references:
                segment, number = self._references[part]
                part = self._objects[segment][number]
            elif part.label == AFTER:  # it only makes the decoder create another object first
                part = children_of(part.children[0])[1]
            elif part.label == CODE:  # the encoder repeats it in each segment, so it has no identity
                arguments = children_of(part.children[0])
                texts = [item for item in arguments if isinstance(item, bytes)]
                return leaf(MAKE, b"".join(texts)) if texts == arguments else part  # a secret is a node
            else:
                break
        return part

    def _read_segment(self, segment: Segment) -> Part:
        """Returns the segment's first record with all its descendants."""
        self.position, self._slots = segment.offset, {}
        objects: list[Part] = []
        self._objects.append(objects)
        top: list[Part] = []
        unfinished = [(top, 1)]
        while unfinished:
            parts, count = unfinished[-1]
            if len(parts) == count:
                unfinished.pop()
                continue
            operation = self.data[self.position]
            self.position += 1
            if operation < NAN or operation >= SMALL_INT:
                parts.append(self._read_value(operation, segment, objects))
                continue
            part, count = self._read_object(operation, segment)
            parts.append(part)
            objects.append(part)
            if isinstance(part, Node):
                self._budget -= count
                if self._budget < 0:
                    raise TooLarge
                self._nodes.append(part)
                unfinished.append((part.children, count))
        assert len(objects) == segment.objects, "references count the objects as the encoder does"
        return top[0]

    def _read_value(self, operation: int, segment: Segment, objects: list[Part]) -> Part:
        """Reads a record that creates no object."""
        if operation == REF:
            return objects[-self.varint()]
        if operation == SLOT:
            return self._slots[self.varint()]
        if operation == XREF:
            reference = Node(b"")
            self._references[reference] = segment.imports[self.varint()], self.varint()
            return reference
        if operation == INT:
            return leaf(INT, b"%d" % self.varint())
        if operation == BIGINT:
            return leaf(BIGINT, self.text())
        return leaf(operation, self.take(8 if operation == FLOAT else 16 if operation == COMPLEX else 0))

    def _read_object(self, operation: int, segment: Segment) -> tuple[Part, int]:
        """Reads the operands of a record that creates an object. Returns it and the count of its children."""
        if operation == STR:
            return leaf(STR, self.text()), 0
        if operation in (NAME, MODULE, GLOBAL):
            texts = (self.text(), self.text()) if operation == GLOBAL else (self.text(),)
            joined = b"\0".join(texts)
            named = self._slots[find_slot(joined)] = leaf(STR if operation == NAME else operation, joined)
            return named, 0
        if operation == BYTES:
            data = self.text()
            return leaf(BYTES, self._substitutes.get(data, data)), 0
        if operation in (BIGSTR, BIGBYTES, BIGBYTEARRAY):
            large = leaf(operation, self._buffers[segment.buffers[self.varint()]])
            return Node(large) if operation == BIGBYTEARRAY else large, 0
        if operation in (ARRAY, VIEW):
            return self._read_array(operation, segment)
        if operation == MAKE:
            return Node(leaf(MAKE, self.text())), 2
        start = self.position
        count = self._count_children(operation)
        if operation == TUPLE and not count:
            return EMPTY_TUPLE, 0
        return Node(leaf(operation, self.data[start : self.position])), count

    def _count_children(self, operation: int) -> int:
        """Reads the operands of a container or instance, and returns the count of its children."""
        if operation in (TUPLE, LIST):
            return self.varint()
        if operation == DICT:
            return 2 * self.varint()
        if operation in (NAN, BYTEARRAY):
            self.take(8 if operation == NAN else self.varint())
            return 0
        flags = self.take(1)[0]
        if operation in (SET, FROZENSET):
            if flags & 128:
                self.text()
            return self.varint()
        if operation == OBJECT:
            attributes = self.varint()
            slots = self.varint() if flags & 2 else 0
            return 1 + (1 if flags & 1 else 2 * attributes) + 2 * slots
        assert operation == REDUCE, "the image has an operation that this reader does not know"
        return 2 + self.varint() + 2 * self.varint() + bool(flags & 1) + bool(flags & 2)

    def _read_array(self, operation: int, segment: Segment) -> tuple[Node, int]:
        """Reads the operands of an array or view. Returns it and the count of its children."""
        flags, dimensions = self.take(2)
        layout = bytes([flags, dimensions]) + self.take(16 * dimensions)
        if operation == VIEW:
            return Node(leaf(VIEW, layout + b"%d" % self.varint())), 2
        if flags & 4:
            return Node(leaf(ARRAY, layout)), 1 + self.varint()
        elements = self._buffers[segment.buffers[self.varint()]] if flags & 2 else self.text()
        return Node(leaf(ARRAY, layout + elements)), 1


def fill_cells(function: Node) -> None:
    """Gives the cells of a closure their contents, which the encoder stores with the function instead."""
    arguments, state = map(children_of, function.children)
    for cell, content in zip(children_of(arguments[CLOSURE]), children_of(state[CELL_CONTENTS])):
        if isinstance(cell, Node) and cell.label == CELL:  # a library's cell may be saved by name
            cell.children = list(children_of(content))


def drop_copied_attributes(wrapper: Node) -> None:
    """Removes what a static or class method has copied from its function, if it has no other attributes.

    Python copies nothing when it wraps a method such as __new__ by itself, but does when that is restored.
    """
    function, state = children_of(wrapper.children[0])[0], children_of(wrapper.children[1])
    if not isinstance(function, Node) or function.label != FUNCTION or state[::2] != COPIED_ATTRIBUTES:
        return
    arguments, (qualified_name, module, doc, _, _, annotations, *_) = map(children_of, function.children)
    if state[1:-1:2] == [module, arguments[1], qualified_name, doc]:
        if state[-1] is annotations or not children_of(state[-1]):
            wrapper.children[1] = NONE


def order_attributes(cls: Node) -> None:
    """Sorts a class's special attributes, whose order changes on restoring. The others keep theirs."""
    attributes = children_of(cls.children[1])[0]
    assert isinstance(attributes, Node)
    ordinary: list[Part] = []
    special: dict[bytes, Part] = {}
    for name, value in zip(attributes.children[::2], attributes.children[1::2]):
        if isinstance(name, bytes) and name[2:].startswith(b"__") and name.endswith(b"__"):
            special[name] = value
        else:
            ordinary += name, value
    special.pop(leaf(STR, b"__slotnames__"), None)  # copyreg caches it when an instance is first copied
    attributes.label = leaf(DICT, b"")
    attributes.children = ordinary + [part for name in sorted(special) for part in (name, special[name])]


def drop_unused_bitmap(array: Part) -> None:
    """Removes the validity bitmap of an Arrow array without nulls, as PyArrow does when it restores one."""
    fields = children_of(array)
    if len(fields) <= ARROW_BUFFERS or fields[NULL_COUNT] != leaf(SMALL_INT, b""):
        return
    if buffers := children_of(fields[ARROW_BUFFERS]):
        buffers[0] = NONE


def walk(roots: list[Part], numbers: dict[Node, int]) -> Iterator[bytes]:
    """Yields bytes that identify everything that `roots` reach, and numbers the nodes in the order met."""
    top = Node(b"")
    top.children = roots
    queue = [top]
    for node in queue:
        yield node.label + len(node.children).to_bytes(4, "little")
        for part in node.children:
            if isinstance(part, bytes):
                yield part
                continue
            if part not in numbers:
                numbers[part] = len(numbers)
                queue.append(part)
            yield bytes([REF]) + numbers[part].to_bytes(4, "little")
