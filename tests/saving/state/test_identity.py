"""A new object at the address of one that has died is never taken for it."""

from lib_state import python

PRELUDE = """
import datetime, gc, sys, types, weakref
from reitos._state import Identity

def bind_at_same_address(namespace, make, remember):
    '''Calls remember() with x = make(1), then replaces x by make(2) at its address.'''
    neighbours = [make(1) for _ in range(99)]  # so that the allocator keeps their pool
    namespace["x"] = neighbours.pop(90)
    address, remembered = id(namespace["x"]), remember()
    attempts = iter([None] * 100_000)
    namespace["x"] = None
    for _ in attempts:
        neighbours.append(make(2))
        if id(neighbours[-1]) == address:
            namespace["x"] = neighbours[-1]
            return remembered
    raise AssertionError(f"no address of a {type(neighbours[0])} was reused")
"""


def check(source):
    assert python("-c", f"{PRELUDE}{source}\nprint('ok')").stdout == "ok\n"


def test_every_kind_of_object():
    check("""
import numpy as np
class Plain: pass
class Slots: __slots__ = ()
class Pair(tuple): pass
for make in (lambda n: [n], lambda n: {n: n}, lambda n: (n,) * 7, lambda n: {n}, lambda n: str(n) * 300,
             lambda n: b"%300d" % n, lambda n: Plain(), lambda n: Slots(), lambda n: Pair([n] * 30), bytearray,
             np.zeros, np.float64, ValueError, range, datetime.date.fromordinal, lambda n: iter([n])):
    ns = {}
    def remember():
        identities = Identity(ns["x"]), Identity(ns["x"])
        assert all(identity.matches(ns["x"]) for identity in identities)
        return identities
    for identity in bind_at_same_address(ns, make, remember):
        assert not identity.matches(ns["x"]), ns
""")


def test_objects_behave_as_before():
    check("""
import numpy as np
class Plain: pass
array, plain = np.zeros(3), Plain()
identities = [Identity(value) for value in (array, plain, [], {}, (plain,), ValueError())]
assert sys.getrefcount(array) == 2 and not weakref.getweakrefs(array)  # or resize() would fail
assert sys.getrefcount(plain) == 2 and not weakref.getweakrefs(plain)
for wrap in lambda v: [v], lambda v: (v,), lambda v: {0: v}, ValueError:
    nested = Plain()
    innermost = weakref.ref(nested)
    for _ in range(200_000):
        nested = wrap(nested)
    del nested  # must not overflow the C stack
    assert innermost() is None
""")


def test_rebinding_that_no_cell_mentions():
    check("""
from reitos.state.daemon.channel import memory_file
from reitos.state.restoring.unloaded import Source
from reitos.state.saving.changes import Changes
from reitos.state.saving.effects import Watch
from reitos.state.saving.held import Held
Record, ns, fd = types.SimpleNamespace, {"other": []}, memory_file("image")
changes, held, watch = Changes(ns), Held(), Watch(Record(namespace=ns))
missing = dict.fromkeys(["x", "other"], ("missing", ""))
def remember():
    changes.save(dict(ns), {}, fd)
    held.saw(missing, ns, Record(names={}, started=0))
    watch.begin(Record(raw_cell="pass", transformed_cell="pass"))
    return Source({}, list(ns), ns)
source = bind_at_same_address(ns, lambda n: (n,) * 7, remember)
assert changes.save(dict(ns), {}, fd, compile("pass", "<cell>", "exec")) == {"x"}
assert watch.fields()["writes"] == ["x"]
assert source.unchanged(ns) == ["other"]
held.saw(missing, ns, Record(names={}, started=1e9))
assert held.at("1999") == {"other"}
""")
