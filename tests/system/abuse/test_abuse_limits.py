"""Texts of an absurd length, each where it would be told to everyone again and again."""

import pytest

from daemon_vitals import alive
from jupyter_ws import Result, Server, message
from lab_notebook import Book
from variations import quick_and_extended
from waiting import DEADLINE, UNTIL_INTERRUPTED

LONG = "n" * 40_000_000


@pytest.fixture
def other(daemon):
    """A kernel that has nothing to do with it, and its page."""
    server = Server(daemon.url, daemon.token)
    client = server.connect(server.start_kernel(name="python3"))
    client.execute("x = 1")
    yield client
    client.close()
    server.stop_kernel(client.kid)


def unharmed(daemon, client):
    assert client.execute("x").value == "1"
    assert {k["id"] for k in client.server.api("GET", "api/kernels", expect=200).json()} > {
        client.kid}
    alive(daemon)


@pytest.mark.parametrize("field", quick_and_extended(["path", "name", "type"], quick=["path"]))
def test_session(daemon, other, field):
    b = Book(daemon, "1")
    for method, path in (("PATCH", f"api/sessions/{session_of(b)}"), ("POST", "api/sessions")):
        body = {"path": "p", "name": "n", "type": "notebook", "kernel": {"id": b.kid}, field: LONG}
        r = b.server.api(method, path, body)
        assert r.status_code == 400 and field in r.json()["message"], r.text[:300]
        unharmed(daemon, other)
    b.close()


def session_of(b):
    sessions = b.server.api("GET", "api/sessions", expect=200).json()
    return next(s["id"] for s in sessions if s["kernel"]["id"] == b.kid)


@pytest.mark.parametrize("field", ["msg_id", "session", "username"])
@pytest.mark.extended
def test_header_of_a_request(daemon, other, field):
    b = Book(daemon, "1")
    client = b.connect()
    m = message("execute_request", {"code": "y = 2", "silent": False}, client.session)
    m["header"][field] = LONG[:16_000_000]
    client.collect(client.send(m))
    unharmed(daemon, other)
    late = b.server.connect(b.kid)
    assert late.execute("y").value == "2"
    late.drop()
    client.drop()
    b.close()


@pytest.mark.extended
def test_environment(daemon, other):
    """More than the system gives to a program: the kernel says so and nothing else ends."""
    env = {f"V{i}": "x" * 60_000 for i in range(600)}
    r = other.server.api("POST", "api/kernels", {"name": "python3", "env": env})
    assert r.status_code in (201, 500), r.text[:300]
    if r.status_code == 201:
        kid = r.json()["id"]
        reason = other.server.wait_state(kid, "dead")["reason"]
        assert "Argument list too long" in reason
        other.server.stop_kernel(kid)
    else:
        assert "Argument list too long" in r.text
    assert other.execute("x").value == "1"
    alive(daemon)


@pytest.mark.extended
def test_more_cells_than_the_queue_takes(daemon, other):
    """280 MB of cells wait behind a running one: the one too many gets an error, not silence."""
    client = other.server.connect(other.server.start_kernel(name="python3"), timeout=DEADLINE)
    client.wait_busy(client.execute_async(UNTIL_INTERRUPTED))
    code = "z = 5\n#" + "x" * 140_000_000
    waiting = [client.execute_async(code) for _ in range(2)]
    refused = Result(client.collect(waiting[1])).reply
    assert refused["status"] == "error" and refused["ename"] == "QueueFull", refused
    assert other.server.model(client.kid)["execution_state"] == "busy"
    unharmed(daemon, other)
    other.server.api("POST", f"api/kernels/{client.kid}/interrupt", expect=204)
    assert Result(client.collect(waiting[0])).status == "aborted"
    assert client.execute("6 * 7").value == "42"
    client.drop()
    other.server.stop_kernel(client.kid)
