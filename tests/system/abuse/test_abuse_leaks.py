"""A whole life of daemon and shim, then SIGTERM: both end by themselves and give back everything.
In a build with sanitizers (REITOS_BUILD) the leak checker has the last word."""

import os
import signal
import socket
from pathlib import Path

from daemon import VENV
from jupyter_ws import Server
from lab_notebook import Book, nb, text_of
from terminal_client import Socket
from waiting import DEADLINE, UNTIL_INTERRUPTED, wait_until


PYTHON = VENV / "bin" / "python"  # so that there are zygotes, wherever the build is


def logs(d):
    return d.log + Path(d.data, "run", "shim.log").read_text()


def no_reports(d):
    text = logs(d)
    for word in ("Sanitizer", "runtime error"):
        assert word not in text, text[text.index(word):][:8000]


def cells(d):
    """Runs, errors, aborted cells, two clients with different framings, one that leaves."""
    b = Book(d, "print('one')", "1/0", "import time; time.sleep(1); print('late')")
    b.connect()
    second = b.server.connect(b.kid, v1=False)
    assert b.done(b.run(0))
    b.run(1)
    queued = [b.run(0), b.run(0)]
    for mid in queued:
        b.done(mid)
    assert second.execute("'y' * 300_000").value
    b.client.wait_busy(b.run(2))  # a page that leaves at once may take the request with it
    second.drop()
    b.leave()
    wait_until(lambda: "late" in text_of(b.disk()["cells"][2]))
    b.save(b.load())
    return b


def files(d, b):
    s = b.server
    s.api("PUT", "api/contents/folder", {"type": "directory"}, expect=201)
    s.api("PATCH", f"api/contents/{b.name}", {"path": "folder/x.ipynb"}, expect=200)
    s.api("POST", "api/contents/folder/x.ipynb/checkpoints", expect=201)
    s.api("POST", "api/contents/folder", {"copy_from": "folder/x.ipynb"}, expect=201)
    s.api("GET", "api/contents/folder?content=1", expect=200)
    s.api("PUT", "api/contents/bad.ipynb", {"type": "notebook", "content": nb()["cells"]})
    s.api("DELETE", "api/contents/folder/x.ipynb", expect=204)
    s.api("GET", "api/contents/folder/x.ipynb", expect=404)
    for path in ("api/kernelspecs", "api/sessions", "api/status", "lab/api/settings", "lab",
                 "api/contents/none", "metrics"):
        s.api("GET", path)


def terminal(d, s):
    name = s.api("POST", "api/terminals").json()["name"]
    t = Socket(d, name)
    t.run("echo a$((1+1))b")
    t.until("a2b")
    s.api("DELETE", f"api/terminals/{name}", expect=204)
    s.api("POST", "api/terminals")  # this one is left to the end


def end(d):
    assert d.stop() == 0, logs(d)
    wait_until(lambda: not d.processes())
    no_reports(d)


def test_a_whole_life(daemon_factory):
    d = daemon_factory(python=PYTHON)
    b = cells(d)
    files(d, b)
    terminal(d, b.server)
    b.server.api("POST", f"api/kernels/{b.kid}/restart", expect=200)
    b.server.api("POST", f"api/kernels/{b.kid}/interrupt", expect=204)
    b.close()
    end(d)


def half_a_request(d):
    s = socket.create_connection(("127.0.0.1", d.port))
    s.sendall(f"POST /api/sessions HTTP/1.1\r\nHost: x\r\nAuthorization: token {d.token}\r\n"
              "Content-Length: 1000\r\n\r\n{".encode())
    return s


def test_ended_in_the_middle(daemon_factory):
    """SIGTERM while cells run and wait, pages are connected, a kernel starts and a body arrives."""
    d = daemon_factory(python=PYTHON)
    b = Book(d, UNTIL_INTERRUPTED)
    watchers = [b.connect()] + [b.server.connect(b.kid, v1=i % 2 == 0) for i in range(5)]
    requests = [b.run(0) for _ in range(10)]
    b.client.wait_busy(requests[0])
    t = Socket(d, b.server.api("POST", "api/terminals").json()["name"])
    t.run("yes")
    dead = Server(d.url, d.token)
    dead.api("POST", "api/kernels", {"name": "none such"})
    half = half_a_request(d)
    d.process.terminate()
    assert d.process.wait(DEADLINE) == 0, logs(d)
    for w in watchers:
        w.drop()
    half.close()
    wait_until(lambda: not d.processes())
    no_reports(d)


def test_daemon_handed_over(daemon_factory):
    """SIGUSR1 ends the daemon alone; the next one takes the kernel over, and both end cleanly."""
    d = daemon_factory(grace=30, python=PYTHON)
    b = Book(d, "x = 1")
    b.connect()
    b.done(b.run(0))
    os.kill(d.pid, signal.SIGUSR1)
    assert d.process.wait(DEADLINE) == 0, logs(d)
    d.start()
    server = Server(d.url, d.token)
    client = server.connect(b.kid)
    assert client.execute("x").value == "1"
    client.close()
    end(d)
