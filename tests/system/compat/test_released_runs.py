"""What a release left unfinished is one row of `reitos runs`, with all its steps, ranks and children."""

import pytest
from daemon import BUILD, VENV
from record_files import Installation
from record_in_place import PLACE, extracted_in_place
from record_release import RELEASES

ARCHIVES = [release / f"{name}.tar.xz" for release in RELEASES
            for name in ("script", "steps", "ranks", "children", "cell-children")]


@pytest.mark.parametrize("archive", [path for path in ARCHIVES if path.exists()],
                         ids=lambda path: f"{path.parent.name}-{path.name}")
def test_unfinished_run_is_listed_and_deleted(archive):
    with extracted_in_place(archive):
        reitos = Installation(BUILD, PLACE, VENV / "bin/python")
        listed = reitos.json("runs")["runs"]
        states = {"stopped", "unknown"}
        if any(PLACE.rglob("run-status/*")):  # from 0.5.0 on, a run publishes how it has ended
            states |= {"killed", "failed", "interrupted"}
        assert listed and all(row["state"] in states for row in listed), [row["state"] for row in listed]
        assert all(row["bytes"] and row["saved_at"] and not row["damaged"] for row in listed)
        assert len(listed) == 1 or {row["kind"] for row in listed} == {"notebook"}
        for row in listed:
            assert reitos.json("runs", "show", row["id"])["savepoints"]
            reitos("runs", "delete", row["id"], "--force")
        assert not any(row["unfinished"] or row["kind"] == "script" for row in reitos.json("runs")["runs"])
        assert not list(reitos.work.rglob("*.resume*"))
        reitos("store", "verify")
