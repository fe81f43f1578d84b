"""A daemon's code decides, and not its wording."""

import re
import sys
from pathlib import Path

import pytest
from lib_state import BUILD, REPO

sys.path.insert(0, str(BUILD / "python"))

from reitos.state.daemon import codes  # noqa: E402


@pytest.mark.parametrize("code", [codes.MEASURED, None])
def test_a_failed_stream_has_its_code_before_its_reason(code):
    assert codes.split_stream_failure(f"{code or ''}\0no version 7".encode()) == ("no version 7", code)


def test_kernel_and_daemon_list_the_same_codes():
    header = (Path(__file__).parents[3] / "src/saving/history/statecodes.h").read_text()
    ours = {name: code for name, code in vars(codes).items() if re.fullmatch(r"[A-Z][A-Z_]*", name)}
    assert dict(re.findall(r'#define STATECODE_(\w+) "(.*?)"', header)) == ours


def test_kernel_knows_the_marks_in_images():
    marks = re.findall(r'#define STATE_MARK_\w+ "(.*?)"', (REPO / "src/saving/state/image.h").read_text())
    assert marks and all(codes.is_not_fetched(f"{mark} reworded") for mark in marks)
    assert codes.is_not_fetched("the mirror cannot be read; see reitos status")  # of a released daemon
    assert codes.is_not_fetched("the mirror /shared does not respond")
    assert not codes.is_not_fetched("its bytes are damaged: chunk 01")
