"""The types of a savepoint keep their stored keys, and read the forms of earlier releases."""

import json
import sys

import pytest
from cli import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.files.stored import SavedInputs, Written
from reitos.autosave.records.savepoint import Details, SavedCell
from reitos.autosave.records.verdict import CHECKED, Verdict
from reitos.autosave.records.verification import VERIFIED, Verification
from reitos.autosave.records.ways import Gaps
from reitos.wording.losses import code_of
from reitos.wording.messages import message

FRAMES = {"top_levels": [], "functions": []}
OLDEST_WRITTEN = {"log": "key-1", "time_ns": 1, "final": False, "signatures": {"/a.pt": [10, 20]}}
OLDEST_DETAILS = {"resumable": True, "where": "before line 3", "obstacle": None}


def test_cell_has_the_released_keys_and_reads_back():
    written = Written("key-1", 1, False, {"/a.pt": [10, 20]}, first={}, outputs={"/a.pt": [10, 20, 0, 7]})
    saved = SavedCell(FRAMES, "at i=3", inputs=SavedInputs("{}", arguments=["--fast"]), written=written)
    record = saved.to_record()
    assert list(record) == ["frames", "where", "clocks", "includes", "inputs", "amendments", "checked_classes",
                            "transcript", "witnessed", "work", "workers", "written"]
    assert list(record["inputs"]) == ["record", "contents", "arguments", "job", "packages", "scratch"]
    assert list(record["written"]) == ["log", "time_ns", "final", "signatures", "first", "removed", "revised",
                                       "outputs", "host", "delays", "seconds", "loss_name", "attempts"]
    assert SavedCell.from_record(record) == saved
    written.later = {"gaps": [], "inodes": []}
    assert saved.to_record()["written"]["later"] == written.later


def test_older_cell_gets_what_it_lacks():
    saved = SavedCell.from_record({"frames": FRAMES, "where": "at i=3", "written": OLDEST_WRITTEN,
                                   "configuration": {"/run.yaml": 7}})
    assert saved.position is FRAMES
    assert saved.written.outputs == OLDEST_WRITTEN["signatures"]
    assert saved.written.first is None
    assert (saved.inputs.record, saved.inputs.configuration) == ("", {"/run.yaml": 7})


def test_cell_without_frames_is_left_to_the_legacy_code():
    record = {"position": [], "files": {}, "workers": ["a loader"]}
    assert SavedCell.from_record(record) == SavedCell(legacy=record)


def test_keys_of_a_later_release_are_ignored():
    known = {"frames": FRAMES, "inputs": {"record": "{}"}, "written": OLDEST_WRITTEN}
    later = {"frames": FRAMES, "inputs": {"record": "{}", "new": 1}, "written": {**OLDEST_WRITTEN, "new": 1},
             "new": 1}
    assert SavedCell.from_record(later) == SavedCell.from_record(known)


def test_oldest_details_get_a_code_and_no_optional_keys():
    details = Details.from_record({"autosave": OLDEST_DETAILS})
    assert code_of(details.where) == "place-before-line"
    assert details.to_record({}).keys() == {*OLDEST_DETAILS, "where_message"}
    assert Details.from_record({"kind": "cell"}) is None


@pytest.mark.parametrize("obstacle", [None, message("being-traced")])
def test_details_have_the_released_keys_and_read_back(obstacle):
    why = message("being-traced")
    details = Details(where=message("place-before-line", line=3), obstacle=obstacle, inexact=obstacle,
                      caveat=why, gaps=Gaps(why, ("env",), ("Env",)), recorded_verdict=Verdict(CHECKED),
                      verification=Verification(VERIFIED, why, 2), in_gpu_job=True, first_unsaved=2,
                      undo_log="key-1", ranks={"generation": "1-a"}, run={"file": "{}"})
    record = json.loads(json.dumps(details.to_record({"counters": "i=3"})))
    assert record.keys() == {"resumable", "where", "where_message", "obstacle", "caveat", "gaps", "protection",
                             "verification", "gpu_job", "first_unsaved", "undo_log", "ranks", "run", "counters",
                             *(("obstacle_message", "inexact") if obstacle else ())}
    assert record["resumable"] is (obstacle is None)
    assert Details.from_record({"autosave": record}) == details
