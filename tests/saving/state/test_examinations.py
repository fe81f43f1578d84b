"""A save examines each object once. The tests count calls, and compare each short cut with the long way."""

import textwrap

import pytest
from lib_state import python

PRELUDE = """
import collections, os, sys
from unittest import mock
from reitos import _state
from reitos.state.daemon.channel import memory_file

def image(value):
    fd = memory_file("image")
    report = _state.encode({"x": value}, fd, {"globals": globals()})
    assert report["x"] == ("exact", None), report
    return os.pread(fd, 1 << 24, 0)

def restored(value):
    found = {}
    _state.decode(image(value), found)
    return found["x"]

def counting(owner, name):
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))
"""

LIBRARY = """
import collections, copy

Transition = collections.namedtuple("Transition", "state action following")
TABLES = [{"size": [n]} for n in range(30)]

class Metadata:
    def __init__(self, key): self.key = key

class Node:
    '''As OmegaConf's. An attribute `key` with a long value looks like a credential.'''
    def __init__(self, parent, key, depth):
        self._metadata, self._parent, self._cache = Metadata(key), parent, {}
        self._content = {f"{key}{n}": Node(self, f"{key}{n}", depth - 1) for n in range(8 if depth else 0)}
    def __getstate__(self):
        return {name: copy.copy(v) if name == "_metadata" else v
                for name, v in vars(self).items() if name != "_cache"}

TREE, TREE_WITH_BUFFER = Node(None, "k", 2), Node(None, "k", 2)
TREE_WITH_BUFFER._content["k7"]._content["k77"].buffer = bytearray(1)  # a poll would miss a change to it

class Client:
    def __init__(self, **attributes): vars(self).update(attributes)
    def __getstate__(self):
        return {name: v for name, v in vars(self).items() if name != "session"}

class Forgetful:
    def __init__(self): self.headers = {"Authorization": "hunter2"}
    def __getstate__(self):
        self.headers.pop("Authorization")
        return {name: v for name, v in vars(self).items()}
    def __setstate__(self, state): vars(self).update(state)
"""


@pytest.fixture
def check(tmp_path):
    site = tmp_path / "site-packages"
    (site / "library-1.dist-info").mkdir(parents=True)
    (site / "library.py").write_text(LIBRARY)

    def run(source, *options):
        script = f"{PRELUDE}\nsys.path.append({str(site)!r})\n{textwrap.dedent(source)}\nprint('ok')"
        done = python(*options, "-c", script, cwd=tmp_path)
        assert (done.stdout, done.stderr) == ("ok\n", "")

    return run


@pytest.mark.parametrize("key", ["k", "learning_rate"])
def test_credential_search_examines_each_node_of_a_tree_once(check, key):
    check(f"""
        import library
        from reitos.state.objects import held_credentials as search
        nodes, tree = 1 + 8 + 64 + 512, library.Node(None, {key!r}, 3)
        with (counting(search, "_attributes") as read, counting(search, "_is_credential") as judged,
              counting(search.Finder, "_children") as visited):
            image(tree)
        objects = [id(call.args[1]) for call in read.call_args_list]
        assert len(objects) == len(set(objects)) >= nodes
        texts = [call.args for call in judged.call_args_list]
        assert len(texts) == len(set(texts)) == nodes
        assert visited.call_count < 30 * nodes, visited.call_count / nodes
    """)


def test_remembered_answers_hide_no_credential(check):
    check("""
        from types import SimpleNamespace as Space
        from library import Client, Forgetful, Node
        from reitos.state.objects import round_trip
        from reitos.state.objects.held_credentials import Finder

        def is_withheld(*clients):
            return b"hunter2" not in image(clients)

        shared = Space(headers={"Authorization": "hunter2"})
        assert is_withheld(Client(session=shared), Client(session=shared), Client(session=[shared]))
        # The first owner is too far from it, or gives it a harmless label.
        first = Client(session=[[[[shared]]]])
        finder, words = Finder(), ["hunter2"]
        assert not finder.find(first, vars(first), False)
        assert finder.find(first, {"session": [shared]}, False)
        assert not finder.find(first, {"session": {"names": words}}, False)
        assert finder.find(first, {"session": {"password": words}}, False)
        # Many harmless objects come first.
        assert is_withheld(Client(session={"data": [[[n] for n in range(150)] for _ in range(20)],
                                           "token": "hunter2"}))
        tree = Node(None, "learning_rate", 2)
        tree._content["learning_rate3"]._cache["password"] = "hunter2"
        assert is_withheld(tree)

        # An attribute that only leads back to its owner's credential is saved.
        client = Client(password="pickled")
        client.session = Space(owner=client)
        client = restored(client)
        assert client.session.owner is client and not round_trip.take_notes()

        assert restored(Forgetful()).headers == {}
        assert "Forgetful does not pickle its headers" in round_trip.take_notes()[0]
    """)


def test_libraries_are_polled_once_for_all_objects_that_they_share(check):
    check("""
        from reitos.state.process import ambient, baseline
        import library
        with counting(baseline, "poll") as polled:
            image(list(library.TABLES))
        assert 0 < polled.call_count < 5  # an import during the save polls too
        assert all(a is b for a, b in zip(restored(list(library.TABLES)), library.TABLES))
    """)


def test_tree_in_a_library_is_not_examined_from_each_node(check):
    check("""
        from reitos.state.process import ambient, baseline
        import library
        watched, unwatched = (list(tree._content.values())
                              for tree in (library.TREE, library.TREE_WITH_BUFFER))
        with counting(_state, "watch_items") as read:
            copies = restored(watched)
        assert all(a is b for a, b in zip(copies, watched))
        objects = [id(call.args[0]) for call in read.call_args_list]
        assert len(objects) == len(set(objects)) > 64
        assert not any(a is b for a, b in zip(restored(unwatched), unwatched))
    """)


def test_named_tuples_are_written_as_by_the_general_handlers(check):
    check("""
        import library, numpy as np
        from reitos.state.objects import classes
        Own = collections.namedtuple("Own", "state action following")
        states = [np.full(4, n) for n in range(101)]
        buffer = collections.deque((kind(states[n], np.int64(n), states[n + 1])
                                    for kind in (Own, library.Transition) for n in range(100)), maxlen=500)
        buffer.append(buffer[0])
        with counting(classes, "container") as general:
            quick = image(buffer)
        assert general.call_count == 1 and classes.is_pickled_as_named_tuple(library.Transition)
        strategy = classes.named_tuple_strategy
        with (mock.patch.object(classes, "named_tuple_strategy", lambda save: strategy(save)[:2]),
              mock.patch.object(classes, "is_pickled_as_named_tuple", lambda _: False)):
            assert image(buffer) == quick
        copy = restored(buffer)
        assert copy[0].following is copy[1].state is copy[101].state and copy[-1] is copy[0]

        for kind in Own, library.Transition:
            cycle = []
            cycle.append(kind(cycle, 1, 2))
            copy = restored(cycle)
            assert copy[0].state is copy
    """)


def test_search_for_needs_reads_data_in_c_with_the_same_result(check):
    check("""
        import library, numpy as np
        from reitos.state.objects.reachable import Reachable
        part, hidden, unseen = object(), [1], [2]
        states = [np.zeros(4) for _ in range(1001)]
        buffer = collections.deque(library.Transition(states[n], np.int64(n), states[n + 1])
                                   for n in range(1000))
        objects = np.empty(1, object)
        objects[0] = hidden
        others = [objects, {"part": part}, (part, states[3]), library.Metadata(unseen), lambda: states]

        def search(visits_max):
            reached = Reachable(globals(), visits_max, [id(part)], lambda v: type(v) is library.Metadata)
            reached.add(buffer, "buffer")
            reached.add(others, "others")
            reached.search()
            return reached.labels, reached.referrers, reached.packages, reached.variables, reached.is_complete

        with counting(Reachable, "_children") as in_python:
            labels, referrers, packages, variables, is_complete = search(10_000)
        assert in_python.call_count < 40 and len(labels) > 3000 and is_complete
        assert labels[id(hidden)] == "others" and id(unseen) not in labels and len(referrers[id(part)]) == 2
        quick = [search(visits_max) for visits_max in (10_000, 1500)]
        with mock.patch.object(_state, "walk_data", lambda queue, position, *_: position):
            assert [search(visits_max) for visits_max in (10_000, 1500)] == quick
        assert not quick[1][-1]
    """)


MODULE = r'''
import logging
def name(): return "{name}"
def unrelated(): return "\d"
log = logging.getLogger(name())
class Config:
    logger = logging.getLogger("config")
'''


def test_modules_are_parsed_before_the_save_and_only_in_part(check, tmp_path):
    for module in "early", "edited", "late":
        (tmp_path / f"{module}.py").write_text(MODULE.format(name="first"))
    check("""
        import ast, json, pathlib, warnings
        sys.path.remove("")
        from reitos.state.process import ambient, modules
        from reitos.state.restoring import reloaded
        sys.path.insert(0, os.getcwd())
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            import early, edited
        filters = list(warnings.filters)
        with counting(ast, "parse") as parsed, counting(ast, "dump") as dumped:
            reloaded.prepare(0)
            assert parsed.call_count == 0
            for _ in range(2):
                reloaded.prepare(60)
                assert parsed.call_count == 2
            assert not any(getattr(call.args[0], "name", "") == "unrelated" for call in dumped.call_args_list)
            path = pathlib.Path("edited.py")
            path.write_text(path.read_text().replace("first", "second"))
            list(modules.variables())
            reloaded.capture()
            assert parsed.call_count == 3
        assert warnings.filters == filters
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            import late
        list(modules.variables())
        early, edited, late = (list(json.loads(reloaded.capture())[name]["values"].values())
                               for name in ("early", "edited", "late"))
        assert early == late and None not in early and early[0] != edited[0] and early[1] == edited[1]
    """, "-Walways")
