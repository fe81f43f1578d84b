"""Records the fixtures of tests/system/compat with a released build.

    build/venv-test/bin/python tests/system/compat/record_release.py \\
        CHECKOUT tests/system/compat/VERSION [NAME...]

CHECKOUT is a checkout of the release after `make les`. Run it as root, because the broker's client has
another user ID. The programs run from a copy in STAGE with an empty environment, so that the fixtures
hold no path or variable of this machine. Each NAME selects one of FIXTURES; the default is all.
"""

import contextlib
import json
import os
import shutil
import sys
import tarfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from daemon import REPO, VENV, Daemon  # noqa: E402
from interface import DAEMON_OPTIONS, probe_interface, run_command  # noqa: E402
from job_cases import FINISHED, JOBS  # noqa: E402
from live_notebook import Notebook  # noqa: E402
from record_adapters import record_adapters  # noqa: E402
from record_cells import record_carried_cell, record_cells  # noqa: E402
from record_files import BOOT_ID, RECORDED_BOOT_ID, record_files, record_images  # noqa: E402
from record_in_place import PLACE, exclusive_place, note_inodes, record_in_place  # noqa: E402
from record_interrupted import record_rules, record_savepoints  # noqa: E402
from record_jobs import record_bucket, record_job  # noqa: E402
from record_on_demand import record_on_demand  # noqa: E402
from record_script import record_script  # noqa: E402
from s3_server import S3Server  # noqa: E402
from waiting import scaled, wait_until  # noqa: E402

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/interface.txt"))
FIXTURES = ("interface", "data", "images", "files", "interrupted", "on-demand", "in-place", "script",
            "adapters", "cells", "carried-cell", "result", *JOBS)
STAGE = Path("/tmp/reitos-compat")
PRIVATE = [bytes(REPO), bytes(Path.home()) + b"/."]
HEADERS = ["store/store.h", "store/hash.h", "base/err.h", "base/buf.h"]
CELLS = [
    """\
import collections, dataclasses, datetime, decimal, enum, random
@dataclasses.dataclass
class Point:
    x: int
    def double(self): return 2 * self.x
class Color(enum.Enum): RED = 1
def make_adder(n): return lambda x: x + n
step, point, color, add5 = 1, Point(21), Color.RED, make_adder(5)
cycle = ["größe", b"\\0", 2**80, {1, 2}]; cycle.append(cycle)
values = collections.OrderedDict(day=datetime.date(2020, 2, 29), price=decimal.Decimal("1.10"), cycle=cycle)
print("first cell")""",
    """\
import numpy as np, pandas as pd
array = np.arange(300_000.0) % 256; view = array[10:20]
rng = np.random.default_rng(1)
frame = pd.DataFrame({"n": pd.array([1, None], dtype="Int64"), "s": ["a", "b"],
                      "c": pd.Categorical(["x", "y"])}, index=pd.date_range("2020-01-01", periods=2, tz="UTC"))
step = 2""",
    """\
import torch
def train(model, optimizer):
    optimizer.zero_grad(); model(torch.ones(3)).square().sum().backward(); optimizer.step()
def make_model():
    model = torch.nn.Linear(3, 2)
    for p in model.parameters(): torch.nn.init.constant_(p, 0.5)
    return model, torch.optim.Adam(model.parameters(), lr=0.1)
model, optimizer = make_model(); train(model, optimizer)
tensor = torch.arange(6, dtype=torch.bfloat16).reshape(2, 3); row = tensor[1]
step = 3""",
    """\
%%reitos gpu=1
array[200_000] = -1
random.seed(7); np.random.seed(7); torch.manual_seed(7); pd.set_option("display.max_rows", 7)
step = 4
print("last cell")""",
]
# A second notebook: a savepoint, a deleted variable, archived inputs and a rename, but no session.
OTHER_CELLS = ["import reitos\ngone, counts = 0, []", "counts.append(1); reitos.savepoint(); counts.append(2)",
               "del gone  # " + "x" * 9000, "counts.append(3)"]
# Commands whose answers must not change when a later build reads the folder.
QUERIES = ["log a.ipynb", "show a.ipynb plain", "show a.ipynb arrays", "show a.ipynb trained",
           "diff a.ipynb plain trained", "why a.ipynb array", "verify a.ipynb trained",
           "usage --by notebook --carbon 381", "log sub/renamed.ipynb", "show sub/renamed.ipynb 2"]


class ReleasedDaemon(Daemon):
    def command(self):
        return [str(STAGE / "build/reitosd"), *super().command()[1:]]


def stage_release(checkout):
    shutil.copytree(checkout / "build/python", STAGE / "build/python",
                    ignore=shutil.ignore_patterns("__pycache__", "*.p"))
    for program in "reitosd", "reitos", "reitos-shim", "libreitos-audit.so", "libreitos-trace.so":
        shutil.copy(checkout / "build" / program, STAGE / "build")
    (STAGE / "venv-plain").symlink_to(VENV)
    (STAGE / "venv").symlink_to(REPO / "build/venv-ml")
    for header in HEADERS:
        (STAGE / "client" / header).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(next((checkout / "src").rglob(header)), STAGE / "client" / header)
    shutil.copy(checkout / "examples/store.c", STAGE / "client")


def write_other_notebook(daemon):
    notebook = Notebook(daemon, "sub/b.ipynb")
    for cell in OTHER_CELLS:
        notebook.run(cell, timeout=scaled(300))
        notebook.calm()
    notebook.server.api("DELETE", f"api/sessions/{notebook.session['id']}", expect=204)
    notebook.server.api("PATCH", "api/contents/sub/b.ipynb", {"path": "sub/renamed.ipynb"}, expect=200)


def write_data_folder():
    daemon = ReleasedDaemon(root=str(STAGE / "root"), python=STAGE / "venv/bin/python", spares=0,
                            simulated_devices=1)
    daemon.data = str(STAGE / "data")
    try:
        write_other_notebook(daemon.start())
        notebook = Notebook(daemon, cells=len(CELLS))
        for number, (cell, tag) in enumerate(zip(CELLS, ["plain", "arrays", "model", "trained"])):
            notebook.run(cell, cell_id=f"c{number}", timeout=scaled(300))
            notebook.calm()
            notebook.run(f"%reitos tag {tag}")
        notebook.run("%reitos branch side arrays")
        notebook.server.api("POST", "api/contents/a.ipynb/trust").raise_for_status()

        def ask(command):
            done = run_command(STAGE / "build", daemon, *command.split(), "-o", "json")
            done.check_returncode()
            return done.stdout

        recorded = {"kernel": notebook.kid, "session": notebook.session["id"],
                    "answers": {query: json.loads(ask(query)) for query in QUERIES},
                    "messages": list(map(json.loads, ask(f"log {notebook.kid} --messages").splitlines()))}
        (STAGE / "recorded.json").write_text(json.dumps(recorded, indent=1))
        # A clean stop would delete the kernel and its journal.
        daemon.lose()
        wait_until(lambda: not daemon.processes(), "all processes to exit")
    finally:
        daemon.close()
    shutil.rmtree(STAGE / "data/run")  # sockets, locks and the token


def record_interface(checkout):
    daemon = ReleasedDaemon(python=VENV / "bin/python", **DAEMON_OPTIONS)
    try:
        return probe_interface(checkout, checkout / "build", daemon.start())
    finally:
        daemon.close()


def record_interrupted(checkout, folder):
    record_savepoints(checkout, ReleasedDaemon, STAGE / "venv-plain/bin/python", folder)
    record_rules(folder)


def is_private(content):
    return any(word in content for word in PRIVATE)


def write_archive(path, folder, names):
    def anonymize(member):
        assert not (member.isfile() and is_private((folder / member.name).read_bytes())), member.name
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        # Savepoints and undo logs compare nanoseconds, which tarfile would round.
        seconds, rest = divmod((folder / member.name).lstat().st_mtime_ns, 10 ** 9)
        member.pax_headers["mtime"] = f"{seconds}.{rest:09}"
        return member

    with tarfile.open(path, "w:xz") as archive:
        for name in names:
            archive.add(folder / name, name, filter=anonymize)


def record(name, checkout, output, s3_server):
    archive, folder = output / f"{name}.tar.xz", STAGE / name
    # The usual cues create files, which an undo log would list.
    cues = (checkout / "tests/lib/autosave_cues.py").read_text() + "\nfirst_time = lambda name: True\n"
    in_place = {"in-place": lambda: record_in_place(ReleasedDaemon, STAGE, cues),
                "script": lambda: record_script(STAGE, cues),
                "adapters": lambda: record_adapters(ReleasedDaemon, cues),
                "cells": lambda: record_cells(checkout, STAGE, ReleasedDaemon),
                "carried-cell": lambda: record_carried_cell(checkout, STAGE, ReleasedDaemon),
                **dict.fromkeys(JOBS, lambda: record_job(checkout, STAGE, JOBS[name])),
                "verdict": lambda: record_job(checkout, STAGE, JOBS[name], {"REITOS_STATE_AUTOSAVE": "30"}),
                "result": lambda: record_job(checkout, STAGE, FINISHED, finishes=True),
                "bucket": lambda: record_bucket(checkout, STAGE, JOBS[name], s3_server)}
    movable = {"images": lambda: record_images(checkout, STAGE, folder, is_private),
               "files": lambda: record_files(checkout, STAGE, folder),
               "interrupted": lambda: record_interrupted(checkout, folder),
               "on-demand": lambda: record_on_demand(checkout, STAGE, folder)}
    if name == "interface":
        (output / "interface.txt").write_text("\n".join(sorted(record_interface(checkout))) + "\n")
    elif name == "data":
        write_data_folder()
        write_archive(archive, STAGE, ["data", "root", "client", "recorded.json"])
    elif name in movable:
        movable[name]()
        write_archive(archive, folder, sorted(os.listdir(folder)))
    else:
        with exclusive_place():
            in_place[name]()
            note_inodes()
            write_archive(archive, PLACE, sorted(os.listdir(PLACE)))


def hide_machine():
    """Runs this program again with a neutral host name and boot ID, because the formats record both."""
    script = ('id=$(mktemp) && echo "$0" >"$id" && chmod 644 "$id" && '
              'mount --bind "$id" /proc/sys/kernel/random/boot_id && rm "$id" && '
              'hostname localhost && exec "$@"')
    os.execvp("unshare", ["unshare", "--mount", "--uts", "sh", "-c", script, RECORDED_BOOT_ID,
                          sys.executable, *sys.argv])


def main():
    if len(sys.argv) < 3 or not set(sys.argv[3:]) <= set(FIXTURES):
        sys.exit(__doc__)
    if BOOT_ID != RECORDED_BOOT_ID:
        hide_machine()
    checkout, output = (Path(argument).resolve() for argument in sys.argv[1:3])
    output.mkdir(exist_ok=True)
    PRIVATE.append(bytes(checkout))
    names = sys.argv[3:] or FIXTURES
    with contextlib.ExitStack() as stack:
        s3_server = None
        if "bucket" in names:  # installing it needs the user's environment
            s3_server = stack.enter_context(contextlib.closing(S3Server()))
        os.environ.clear()
        os.environ.update(PATH="/usr/bin:/bin", LANG="C.UTF-8")
        STAGE.mkdir()
        stack.callback(shutil.rmtree, STAGE)
        stage_release(checkout)
        for name in names:
            record(name, checkout, output, s3_server)


if __name__ == "__main__":
    main()
