"""Parts of variables that cannot be saved, and classes and attributes that only their library knows."""

import json
import textwrap

import pytest
from lib_state import python

LIBRARY = """
import collections, copyreg, functools, socket, threading

class Connection:
    def __init__(self): self.pool = Pool()
    def close(self): pass

class Pool:
    def __init__(self): self.handle = Native()

class Native:
    def fileno(self): pass
    def __reduce__(self): raise NotImplementedError("There is no advantage over pickling its owner. " * 9)

class Response:
    def __init__(self, pool): self.closed, self.pool, self.text = True, pool, "body"

class Model:
    def __init__(self, part): self.weights, self.part = [1, 2], part

class Probing:
    def __init__(self, part): self.part = part
    def __reduce__(self): return rebuild, (self.part,)

def rebuild(part):
    import os
    return part.fileno()

class Trace:
    def __init__(self): self._owner = threading.current_thread
    def __eq__(self, other): return True

class Busy:
    def __init__(self):
        self.value, self._local, self._trace = 1, threading.local(), Trace()
        self._cache_misses = collections.Counter(a=1)
    def __getstate__(self): return {"value": self.value}
    def __setstate__(self, state):
        import os
        self.__init__(); self._cache_misses["b"] = 1

def constructor(cls):
    return functools.wraps(cls, updated=())(lambda: cls())

def hide(cls):
    return lambda: cls()

make = constructor(Pool)
class Renamed: pass
Renamed.__qualname__ = "native.Renamed"
@constructor
class Wrapped: pass
class Shadowed: pass
class Shadowed(Shadowed): pass
@hide
class Hidden:
    def method(self): pass
def create():
    class Local:
        def method(self): pass
    return Local()
"""
PRELUDE = """
import json, os, sys
sys.path.insert(0, os.getcwd())
import reitos.state
from reitos.wording import losses
from reitos.state.common.restored import missing_of
from reitos.state.process import ambient
from reitos.state.saving.changes import Changes
ns, notes, changes = {"__name__": "__main__"}, [], None
if os.path.exists("image"):
    with open("image", "rb") as f:
        reitos.state.load(f.fileno(), ns, notes=notes)
exec('''import socket, library as lib
def is_lost(v): return repr(v).startswith("<not restored")
''' + sys.argv[1], ns)
changes = Changes(ns)
with open("next", "w+b") as f:
    changes.save(reitos.state.collect(ns), ambient.capture(), f.fileno())
os.rename("next", "image")
print(json.dumps({"missing": missing_of(changes.report), "notes": notes,
                  **losses.variables_of(losses.join(notes))}))
"""


@pytest.fixture
def session(tmp_path):
    """Each call is a process that restores the last one's state, runs the code and saves."""
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/library.py").write_text(LIBRARY)
    prelude = PRELUDE.replace("os.getcwd()", "os.path.abspath('site-packages')")
    return lambda code: json.loads(python("-c", prelude, textwrap.dedent(code), cwd=tmp_path).stdout)


def test_a_leaf_does_not_take_its_container(session):
    saved = session("""
        import collections, numpy
        class Agent:
            def __init__(self): self.link, self.history = socket.socket(), ["answer"]
            def close(self): self.link.close()
        agent, link = Agent(), socket.socket()
        run = {"scores": [0.8], "log": open("run.log", "w")}
        queue = collections.deque([1, lib.Native()])
        table = numpy.array([2, link], dtype=object)
        model = lib.Model(lib.Native())
        team, history = [agent], agent.history
        """)
    assert set(saved["missing"]) == {"agent.link", "link", "run['log']", "part of queue", "table.flat[1]",
                                     "model.part"}
    check = """
        assert agent.history is history and history == ["answer"] and is_lost(agent.link) and team[0] is agent
        assert run["scores"] == [0.8] and is_lost(run["log"]) and is_lost(queue[1])
        assert table[0] == 2 and is_lost(table[1]) and model.weights == [1, 2] and is_lost(model.part)
        """
    for restored in session(check), session(check):  # the second state was saved with the placeholders
        assert restored["partial"] == ["agent", "model", "queue", "run", "table", "team"]
        assert restored["notes"][0] == (
            "Restored without model.part, part of queue (Native object, which cannot be copied); using that "
            "part raises an error.")


def test_an_object_that_depends_on_the_leaf_is_replaced_whole(session):
    saved = session("""
        clients = [lib.Connection() for _ in range(50)] + [lib.Probing(lib.Native()), 7]
        client = clients[0]
        """)
    assert "client" in saved["missing"] and "clients" not in saved["missing"]
    assert saved["missing"]["clients[0]"].startswith("Connection object, which cannot be copied")
    session("assert all(map(is_lost, clients[:-1])) and clients[-1] == 7 and 'client' not in globals()")


def test_too_many_leaves_fail_the_variable(session):
    assert list(session("tokens = [lib.Native() for _ in range(2001)]")["missing"]) == ["tokens"]


def test_a_part_of_a_closed_object_counts_for_those_that_share_it(session):
    saved = session("""
        alone, reply = lib.Response(lib.Pool()), lib.Response(lib.Pool())
        client = lib.Model(reply.pool)
        replies = [reply]
        """)
    assert list(saved["missing"]) == ["part of client"]
    assert session("assert reply.text == 'body' and is_lost(client.part.handle)")["partial"] == ["client"]


def test_classes_are_found_by_identity(session):
    session("classes = lib.Renamed, type(lib.Wrapped()), lib.Shadowed.__base__; local = lib.create()\n"
            "make = lib.make")
    restored = session("assert classes == (lib.Renamed, type(lib.Wrapped()), lib.Shadowed.__base__)\n"
                       "assert make is lib.make")
    assert restored["notes"] == []


def test_a_copied_class_is_reported(session):
    session("hidden = lib.Hidden()")
    assert session("")["notes"] == ["Not restored exactly: hidden (the class library.Hidden is a copy, which "
                                    "its library does not recognize)."]


def test_attributes_that_another_library_has_set(session):
    saved = session("""
        import pandas
        frame, other = pandas.DataFrame({"a": [1]}), pandas.DataFrame({"a": [1]})
        vars(frame)["design_" + "info"], vars(other)["_sour" + "ce"] = lib.Model(3), lib.Connection()
        """)
    assert [path.startswith("other") for path in saved["missing"]] == [True]
    assert session("assert frame.design_info.part == 3 and other.a[0] == 1")["partial"] == ["other"]


def test_internals_get_no_notice(session):
    session("busy = lib.Busy()")
    assert session("assert busy.value == 1")["notes"] == []
