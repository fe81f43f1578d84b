"""The common search of objects: its order, its bounds, and that it runs none of the user's code."""

import textwrap

from lib_state import python


def check(code):
    python("-c", "from reitos.state.common import reach\n" + textwrap.dedent(code))


def test_objects_come_once_and_nearest_first():
    check("""
        far = []
        near, other = [far], {}
        root = [near, other, near]
        far.append(root)
        traversal = reach.Traversal()
        found = list(map(id, traversal.visit(root)))
        assert found[0] == id(root) and {*found[1:3]} == {id(near), id(other)} and found[3:] == [id(far)]
        assert traversal.is_complete and not list(traversal.visit(near))
        assert len(list(reach.Traversal().visit(root, depth=1))) == 3
    """)


def test_limit_cuts_parts_but_no_root():
    check("""
        wide = [[] for _ in range(1000)]
        traversal = reach.Traversal(limit=10)
        assert len(list(traversal.visit(wide))) == 10 and not traversal.is_complete
        assert len(list(reach.Traversal(limit=10).visit(*wide))) == 1000
    """)


def test_no_code_of_the_objects_runs():
    check("""
        calls = []

        class Meta(type):
            def __hash__(cls):
                calls.append("hash")
                return 1

        class Proxy(list, metaclass=Meta):
            def __getattribute__(self, name):
                calls.append(name)

            def __iter__(self):
                calls.append("iter")

        target = []
        proxy = Proxy([target])
        for reader in None, reach.data_in:
            assert id(target) in map(id, reach.Traversal(reader).visit([proxy]))
        assert not calls, calls
    """)


def test_only_references_enter_code():
    check("""
        target = []
        def function(default=target): pass
        assert id(target) in map(id, reach.Traversal().visit(function))
        assert list(reach.Traversal(reach.data_in).visit(function)) == [function]
        assert id(globals()) not in map(id, reach.Traversal().visit(function, reach))
    """)


def test_find_stops_at_barriers():
    check("""
        class Closed: pass
        target, closed, shared = [], Closed(), [[]]
        closed.inner = target
        variables = {"clean": shared, "open": [shared, [target]], "closed": [closed], "itself": target}
        assert reach.find(variables, {id(target)}) == dict.fromkeys(["open", "closed", "itself"], [id(target)])
        assert list(reach.find(variables, {id(target)}, lambda value: value is closed)) == ["open", "itself"]
        reach.VISITS_MAX = 3
        assert list(reach.find(variables, {id(target)})) == ["itself"]
    """)
