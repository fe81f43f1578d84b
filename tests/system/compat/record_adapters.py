"""Has a released build save the objects of adapter_cases.py. See record_release.py.

Connections name their files by absolute paths, so this fixture too is recorded and tested in PLACE.
"""

import contextlib
import json
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from adapter_cases import CASES, TRAINING_CELL, TRAINING_SETUP
from daemon import REPO
from live_notebook import Notebook
from long_cells import CUES
from record_in_place import PLACE, daemon_in_place
from record_interrupted import run_until_killed
from waiting import scaled

# What build/venv-ml lacks, by the environment that has it. One kernel can then hold all objects.
BORROWED = {"venv": ["bs4", "beautifulsoup4", "soupsieve"], "venv-objects": ["h5py", "sqlalchemy"],
            "venv-tuning": ["httpx", "httpcore"]}
# The test lacks this file, so a restore cannot hide an unreadable object by running its cell again.
GUARD = "open('certificate.pem').close()\n"


class Echo(BaseHTTPRequestHandler):
    """Answers with the request's header Echo, and keeps the connection open."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.headers["Echo"].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def echo_server():
    """Yields its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def borrow_libraries(library):
    for environment, names in BORROWED.items():
        (packages,) = (REPO / "build" / environment).glob("lib/*/site-packages")
        for name in names:
            for path in packages.glob(f"{name}*"):
                (library / path.name).symlink_to(path)


def make_certificate(folder):
    certificate = folder / "certificate.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=compat",
                    "-keyout", "/dev/null", "-out", certificate], check=True, capture_output=True)
    return certificate


def daemon_with_libraries(daemon_class, cues):
    (PLACE / "venv").symlink_to(REPO / "build/venv-ml")
    daemon = daemon_in_place(daemon_class, cues, python=PLACE / "venv/bin/python")
    daemon.env.update(REITOS_PRELOAD="json", OMP_NUM_THREADS="1", HF_HUB_OFFLINE="1", no_proxy="127.0.0.1",
                      MPLCONFIGDIR=str(PLACE / "cache/matplotlib"))
    library = PLACE / "site-packages"
    (library / "safetensors.py").unlink()  # the mock would hide the real one
    borrow_libraries(library)
    return daemon


def record_objects(daemon, url):
    notebook = Notebook(daemon, "objects/a.ipynb")
    certificate = make_certificate(PLACE / "root/objects")
    notebook.run(f"url, certificate = {url!r}, {certificate.read_text()!r}")
    for case in CASES.values():
        notebook.run(GUARD + case.setup, timeout=scaled(300))
    notebook.calm()
    certificate.unlink()
    (PLACE / "cases.json").write_text(json.dumps(list(CASES)))


def record_adapters(daemon_class, cues):
    with contextlib.closing(daemon_with_libraries(daemon_class, cues)) as daemon, echo_server() as url:
        record_objects(daemon.start(), url)
        run_until_killed(daemon, "training", f"{CUES}\n{TRAINING_SETUP}", TRAINING_CELL)
    (PLACE / "venv").unlink()
    for name in "site-packages", "cache", "data/run":  # the last has sockets, locks and the token
        shutil.rmtree(PLACE / name)
