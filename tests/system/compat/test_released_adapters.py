"""The objects that a release's adapters saved are restored. See record_adapters.py."""

import json
import re
from contextlib import closing

import pytest
from adapter_cases import CASES, TRAINING_CHECK
from daemon import Daemon
from live_notebook import Notebook
from record_adapters import daemon_with_libraries, echo_server
from record_in_place import IDLE_CUES, PLACE, extracted_in_place
from record_release import RELEASES
from waiting import scaled


@pytest.fixture(params=[release for release in RELEASES if (release / "adapters.tar.xz").exists()],
                ids=lambda release: release.name)
def daemon(request):
    with (extracted_in_place(request.param / "adapters.tar.xz"),
          closing(daemon_with_libraries(Daemon, IDLE_CUES)) as daemon):
        daemon.env["REITOS_CONTINUE"] = "changed-modules"  # the cues are not the release's
        yield daemon.start()
        daemon.lose()  # a clean stop would spend time on saving


def test_objects_are_restored(daemon):
    notebook = Notebook(daemon, "objects/a.ipynb", create=False)
    errors = {}
    with echo_server() as url:
        notices = notebook.shown(notebook.run(f"url = {url!r}", timeout=scaled(150)))
        for name in json.loads((PLACE / "cases.json").read_text()):
            for error in notebook.c.execute(CASES[name].check, timeout=scaled(60)).of("error"):
                errors[name] = "{ename}: {evalue}".format(**error["content"])
    assert not errors, f"{errors}\n{notices}"
    assert not re.search("Not restored(?! exactly)|[Rr]ecomputed", notices), notices


@pytest.mark.extended
def test_training_continues(daemon):
    notebook = Notebook(daemon, "training/a.ipynb", create=False)
    continued = notebook.run("%reitos continue", timeout=scaled(150))
    assert continued.text == "".join(f"step {step}\n" for step in range(2, 6)), notebook.shown(continued)
    notebook.run(TRAINING_CHECK)
