"""Which cells %reitos recompute chooses, from records alone."""

import sys

import pytest

from lib_state import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.state.restoring.recompute import Earlier, NoPlan, Planner, plan  # noqa: E402
from reitos.state.restoring.recompute_risks import describe  # noqa: E402


def cell(n, source="", reads="", writes="", changed=None, missing="", removed="", **more):
    writes = writes.split()
    return {"version": n, "parent": n - 1 or None, "execution_count": n, "seconds": n, "status": "ok",
            "cell": {"source": source}, "reads": reads.split(), "writes": writes,
            "changed": writes if changed is None else changed.split(), "missing": missing.split(),
            "removed": removed.split(), **more}


def chosen(names, *cells):
    p = plan(names.split(), lambda what, version, limit: {"versions": list(reversed(cells))})
    return [c.version for c in p.cells], p.base


DATA = cell(1, writes="data")
MADE = cell(2, reads="data", writes="g", missing="g")


def test_maker_and_users():
    assert chosen("g", DATA, MADE) == ([2], 1)
    assert chosen("g", DATA, MADE, cell(3, reads="g", writes="x", missing="g")) == ([2, 3], 1)
    assert chosen("g", DATA, MADE, cell(3, writes="x", missing="g")) == ([2], 1)
    # after the process was restored, the name is not there, and nobody can have used it
    assert chosen("g", DATA, MADE, cell(3, reads="g", writes="x")) == ([2], 1)
    again = cell(3, reads="data", writes="g", changed="", missing="g")
    assert chosen("g", DATA, MADE, again) == ([3], 2)


def test_changed_objects_and_new_ones():
    """What the name may hold is changed for it, too; what is only called the same is not."""
    assert chosen("g", DATA, MADE, cell(3, reads="data", changed="data", missing="g")) == ([2, 3], 1)
    assert chosen("g", DATA, MADE, cell(3, writes="data", missing="g")) == ([2], 1)
    assert chosen("g", DATA, MADE, cell(3, writes="data", missing="g"),
                  cell(4, reads="g data", writes="y", missing="g")) == ([2, 3, 4], 1)


def test_needs_what_is_missing():
    cells = (DATA, MADE, cell(3, writes="x", missing="g"), cell(4, reads="g", writes="h", missing="g h"))
    assert chosen("h", *cells) == ([2, 4], 1)
    supplied = cell(4, reads="", writes="g h", missing="g h")
    assert chosen("h", *cells[:3], supplied) == ([4], 3)


def test_deleted_and_made_by_recomputing():
    assert chosen("g", DATA, MADE, cell(3, writes="g", changed="", removed="g")) == ([2], 1)
    own = cell(3, source="%reitos recompute g --yes", reads="*", writes="g", missing="g")
    assert chosen("g", DATA, MADE, own) == ([2], 1)


def test_versions_of_one_cell():
    """Published in its middle, or after it, for what changed in the background."""
    train = {"source": "train()", "reads": "data", "writes": "g", "missing": "g", "execution_count": 3}
    middle, end = cell(3, kind="savepoint", **train), cell(4, **train)
    assert chosen("g", DATA, cell(2, writes="x"), middle, end) == ([4], 2)
    idle = cell(3, source="g = 1", changed="data", missing="g", execution_count=2, kind="idle")
    assert chosen("g", DATA, MADE, idle, cell(4, writes="y", missing="g")) == ([2], 1)


def test_unknown():
    with pytest.raises(NoPlan, match="no version records the cell that created nix"):
        chosen("nix", DATA, MADE)
    with pytest.raises(NoPlan, match="was pruned"):
        chosen("g", DATA, cell(5, parent=1, writes="x", missing="g"))


def test_could_be_saved_until_a_cell_changed_it():
    saved = cell(2, reads="data", writes="g")
    assert chosen("g", DATA, saved, cell(3, reads="g", writes="", missing="g")) == ([2, 3], 1)


def test_reads_no_more_than_it_needs():
    cells = {n: cell(n, writes="x") for n in range(1, 400)}
    cells[350] = cell(350, writes="g", missing="g")
    asked = []

    def ask(what, version, limit):
        newest = 399 if version == "head" else version
        asked.append(newest)
        return {"versions": [cells[n] for n in range(newest, max(0, newest - limit), -1)]}

    assert [c.version for c in plan(["g"], ask).cells] == [350] and asked == [399]
    with pytest.raises(NoPlan):
        plan(["nix"], ask)
    assert asked[1:] == [399, 299, 199, 99]
    with pytest.raises(Earlier):
        Planner([], False).plan(["g"])


def test_uses_of_a_derived_handle_are_repeated_until_its_variable_is_reused():
    cells = (DATA, MADE, cell(3, reads="g", writes="page", missing="g page"),
             cell(4, reads="page", writes="page", changed="", removed="page", missing="g"),
             cell(5, writes="page", missing="g"), cell(6, reads="page", missing="g"))
    assert chosen("g", *cells) == ([2, 3, 4], 1)


def test_cell_of_an_earlier_release_may_have_written_anything():
    def risks(made):
        return describe(plan(["g"], lambda what, version, limit: {"versions": [made, DATA]}))

    assert risks(MADE) == ["They may have written or read files that were not recorded, in [2]"]
    assert risks({**MADE, "files": {}}) == []
