"""A kernel that speaks the protocol well enough to be used and then says what it should not, in
mid-cell: daemon and shim live on, other kernels answer, the notebook stays valid."""

import json
import os
from pathlib import Path

import nbformat
import pytest

from daemon_vitals import SANITIZED, alive, vitals
from jupyter_ws import Channels, Server
from lab_notebook import Book, nb, text_of
from variations import quick_and_extended
from waiting import wait_until

FAKE = r'''
import hashlib, hmac, json, os, sys, time, uuid, zmq

conn = json.load(open(sys.argv[1]))
key = conn["key"].encode()
ctx = zmq.Context()
socks = {}
for name, kind in (("shell", zmq.ROUTER), ("control", zmq.ROUTER), ("stdin", zmq.ROUTER),
                   ("iopub", zmq.PUB), ("hb", zmq.REP)):
    socks[name] = s = ctx.socket(kind)
    s.setsockopt(zmq.SNDHWM, 0)
    s.bind(f"ipc://{conn['ip']}-{conn[name + '_port']}")


def parts_of(type, content, parent, header=None, **more):
    head = {"msg_id": uuid.uuid4().hex, "msg_type": type, "session": "fake", "username": "k",
            "date": "2026-01-01T00:00:00Z", "version": "5.3", **(header or {})}
    return [p if isinstance(p, bytes) else json.dumps(p).encode()
            for p in (head, parent, more.get("metadata", {}), content)] + list(more.get("buffers", ()))


def put(channel, parts, ids=(), sign=None):
    sig = hmac.new(key, digestmod=hashlib.sha256)
    for p in parts[:4]:
        sig.update(p)
    sign = sig.hexdigest().encode() if sign is None else sign
    socks[channel].send_multipart([*ids, b"<IDS|MSG>", sign, *parts])


class Cell:
    """What the code of a cell can use."""

    def __init__(self, ids, parent):
        self.ids, self.parent = ids, parent

    def say(self, type, content, parent=None, **more):
        put("iopub", parts_of(type, content, self.parent if parent is None else parent, **more),
            [b"x"], more.get("sign"))

    def status(self, state, **more):
        self.say("status", {"execution_state": state}, **more)

    def reply(self, content=None, channel="shell", parent=None, **more):
        content = {"status": "ok", "execution_count": 1} if content is None else content
        put(channel, parts_of("execute_reply", content, self.parent if parent is None else parent,
                              **more), self.ids, more.get("sign"))

    def raw(self, channel, frames):
        socks[channel].send_multipart(frames if channel == "iopub" else [*self.ids, *frames])


INFO = {"status": "ok", "protocol_version": "5.3", "implementation": "fake", "banner": "",
        "implementation_version": "1", "language_info": {"name": "none", "version": "1",
        "mimetype": "text/plain", "file_extension": ".txt"}, "help_links": []}
while True:
    for name in ("shell", "control", "hb"):
        if not socks[name].poll(5):
            continue
        frames = socks[name].recv_multipart()
        if name == "hb":
            socks["hb"].send_multipart(frames)
            continue
        at = frames.index(b"<IDS|MSG>")
        ids, parent, content = frames[:at], json.loads(frames[at + 2]), json.loads(frames[at + 5])
        c = Cell(ids, parent)
        if parent["msg_type"] == "kernel_info_request":
            c.status("busy")
            put(name, parts_of("kernel_info_reply", INFO, parent), ids)
            c.status("idle")
        elif parent["msg_type"] == "shutdown_request":
            put(name, parts_of("shutdown_reply", content, parent), ids)
            os._exit(0)
        elif parent["msg_type"] == "execute_request":
            c.status("busy")
            c.say("execute_input", {"code": content["code"], "execution_count": 1})
            exec(content["code"], {"c": c, "time": time, "json": json, "parts_of": parts_of,
                                   "put": put, "INFO": INFO})
            c.reply()
            c.status("idle")
'''

STREAM = "c.say('stream', {'name': 'stdout', 'text': 'after\\n'})\n"
CASES = {
    "idle without busy": "for i in range(300): c.status('idle')",
    "busy without idle": "for i in range(300): c.status('busy')",
    "states that do not exist": """
for state in ('banana', '', 'x' * 300_000, 5, None, [], {'a': 1}, True, 'restarting', 'dead'):
    c.status(state)
c.say('status', [])
c.say('status', b'null')
c.say('status', {})
c.status('busy')""",
    "no parent": """
for parent in ({}, [], b'null', b'', b'"x"', {'msg_id': None}, {'msg_id': 5, 'session': []},
               {'msg_id': {'a': 1}}, {'msg_id': 'x' * 1000}):
    c.say('stream', {'name': 'stdout', 'text': 'lost'}, parent=parent)
    c.status('idle', parent=parent)
    c.reply(parent=parent)
    c.reply(parent=parent, channel='control')""",
    "execution counts": """
for count in (2 ** 80, -5, 'x', 1e308, None, [], {}, True, 2 ** 63 - 1, -2 ** 63, 2 ** 31, 0.5):
    c.say('execute_input', {'code': '1', 'execution_count': count})
    c.say('execute_result', {'data': {'text/plain': '1'}, 'metadata': {}, 'execution_count': count})
    c.reply({'status': 'ok', 'execution_count': count}, parent={'msg_id': 'other'})
for text in (b'{"execution_count": NaN}', b'{"execution_count": 1e999}', b'{"execution_count": 01}',
             b'{"execution_count": 1, "execution_count": 2}'):
    c.say('execute_input', text)
c.reply({'status': 'ok', 'execution_count': 2 ** 70})""",
    "not UTF-8": r"""
for bad in (b'\xff\xfe', b'{"name": "stdout", "text": "\xff"}', b'{"text": "\xed\xa0\x80"}',
            b'{"name": "stdout", "text": "\\ud800"}', b'{"name": "stdout", "text": "\\u0000"}',
            b'{"\\u0000": 1, "name": "stdout", "text": "x"}'):
    c.say('stream', bad)
    c.say('display_data', bad)
    c.say('error', bad)
    c.say('status', bad)
    c.say('stream', {'name': 'stdout', 'text': 'x'}, metadata=bad)
    c.say('stream', {'name': 'stdout', 'text': 'x'}, parent=bad)
    put('iopub', [bad, b'{}', b'{}', b'{}'], [b'x'])
    c.reply(bad, parent={'msg_id': 'other'})
c.say('stream', {'name': 'stdout', 'text': 'x'}, header={'msg_type': 'a\0b', 'msg_id': '\0'})""",
    "signatures": """
for sign in (b'', b'0' * 64, b'0' * 63, b'x' * 100_000):
    c.say('stream', {'name': 'stdout', 'text': 'lost'}, sign=sign)
    c.reply({'status': 'error'}, sign=sign)""",
    "parts": """
for n in range(7):
    c.raw('iopub', [b'<IDS|MSG>'] + [b'{}'] * n)
    c.raw('shell', [b'<IDS|MSG>'] + [b'{}'] * n)
    c.raw('shell', [b'<IDS|MSG>'] * n + [b''])
c.raw('iopub', [b''])
p = parts_of('stream', {'name': 'stdout', 'text': 'x'}, c.parent)
put('iopub', p + [b'b'] * 4000, [b'x'])
put('iopub', p + [b'b'] * 5000, [b'x'])
put('iopub', p + [b''] * 3, [b'i'] * 50)
put('iopub', p + [b'B' * 30_000_000], [b'x'])
put('iopub', [b'', b'', b'', b''], [b'x'])""",
    "outputs of a wrong form": """
for content in ({}, [], 5, {'name': 5, 'text': []}, {'name': 'nowhere', 'text': 'x'},
                {'data': [], 'metadata': 5}, {'data': {'text/plain': {}}, 'metadata': []},
                {'data': {'x': ['a', 5]}, 'metadata': {}, 'transient': 7},
                {'data': {}, 'metadata': {}, 'transient': {'display_id': []}},
                {'ename': 5, 'evalue': {}, 'traceback': 'x'}, {'ename': 'E', 'traceback': [1, []]},
                {'comm_id': 7, 'data': 5}, {'comm_id': 'x', 'data': {'state': 5}}):
    for type in ('stream', 'display_data', 'execute_result', 'update_display_data', 'error',
                 'execute_input', 'comm_open', 'comm_msg', 'comm_close',
                 'no_such_type', '', 'status', 'shutdown_reply', 'iopub_welcome'):
        c.say(type, content)
c.say('execute_result', {'data': {'text/plain': 2 ** 70, 'image/png': ['a', 1]},
                         'execution_count': -1, 'metadata': {}, 'transient': {'display_id': 'd'}})
c.say('update_display_data', {'data': {'text/html': {'a': 1}}, 'transient': {'display_id': 'd'}})
for content in ({}, [], {'wait': 'maybe'}, {'wait': True}):
    c.say('clear_output', content, parent={**c.parent, 'msg_id': 'other'})""",
    "depth": """
deep = b'[' * 200_000 + b']' * 200_000
for content in (deep, b'{"a":' * 200_000, b'{"name": "stdout", "text": "x", "y": ' + deep + b'}'):
    c.say('stream', content)
    c.say('display_data', content)
    c.say('status', content)
    c.reply(content, parent={'msg_id': 'other'})""",
    "headers of megabytes": """
big = 'h' * 2_000_000
for field in ('msg_id', 'msg_type', 'session', 'username', 'date', 'version', 'other'):
    c.say('stream', {'name': 'stdout', 'text': 'x'}, header={field: big})
    c.say('stream', {'name': 'stdout', 'text': 'x'}, parent={**c.parent, field: big})
c.say('stream', {'name': 'stdout', 'text': 'x'}, header={str(i): i for i in range(100_000)})
c.say('stream', {'name': 'stdout', 'text': 'x'}, metadata={'m': big})""",
    "replies": """
for i in range(50):
    c.reply()
    c.reply({'status': 'error', 'ename': 'E', 'evalue': '', 'traceback': []}, channel='control')
    c.reply({'status': 'aborted'}, channel='stdin')
    put('shell', parts_of('kernel_info_reply', {'banner': 'z' * 100_000}, {}), c.ids)
    put('shell', parts_of('kernel_info_reply', INFO, c.parent), c.ids)
    put('stdin', parts_of('input_request', {'prompt': 5}, {}), c.ids)
    put('control', parts_of('shutdown_reply', {'restart': False}, {}), c.ids)""",
    "many displays": """
for i in range(20_000):
    c.say('display_data', {'data': {'text/plain': str(i)}, 'metadata': {},
                           'transient': {'display_id': str(i % 50)}})""",
    "a flood of statuses": """
for i in range(50_000):
    c.status('busy')
    c.status('idle', parent={})""",
}


@pytest.fixture(scope="module")
def other_kernel(daemon):
    """Installs the fake kernelspec, and starts a real kernel."""
    folder = Path(daemon.jupyter_data, "kernels", "fake")
    folder.mkdir(parents=True)
    (folder / "fake.py").write_text(FAKE)
    python = Path(__file__).resolve().parents[3] / "build" / "venv" / "bin" / "python"
    (folder / "kernel.json").write_text(json.dumps({
        "argv": [str(python), str(folder / "fake.py"), "{connection_file}"],
        "display_name": "Fake", "language": "none"}))
    server = Server(daemon.url, daemon.token)
    good = server.start_kernel(name="python3")
    yield server, good
    server.stop_kernel(good)


@pytest.fixture
def fake(other_kernel):
    server, good = other_kernel
    client = server.connect(good)
    client.execute("1")
    yield client
    client.drop()


def shim_pid(d):
    return int(Path(d.data, "run", "shim.lock").read_text())


def run_cells_until(client, done):
    """Another kernel keeps working meanwhile."""
    def step():
        assert client.execute("6 * 7").value == "42"
        return done()

    wait_until(step, "the output of the second cell")


class FakeBook(Book):
    def __init__(self, daemon, *sources):
        self.server = Server(daemon.url, daemon.token)
        self.daemon, self.client = daemon, None
        self.name = os.urandom(4).hex() + ".ipynb"
        self.save(nb(*sources))
        self.kid = self.server.start_session(self.name, name="fake")["kernel"]["id"]


class Careful(Channels):
    """Passes over what cannot be decoded."""

    def recv(self, timeout=None):
        while True:
            try:
                return super().recv(timeout)
            except (ValueError, RecursionError):
                pass


@pytest.mark.parametrize("case", quick_and_extended(
    CASES, quick=set(CASES) - {"headers of megabytes", "many displays", "a flood of statuses", "parts"}))
def test_said_in_mid_cell(daemon, fake, case):
    before = [vitals(p)[1] for p in (daemon.pid, shim_pid(daemon))]
    b = FakeBook(daemon, CASES[case] + "\n" + STREAM, STREAM)
    pages = [b.server.connect(b.kid, v1=i % 2 == 0) for i in range(4)]  # they read nothing
    b.connect()
    b.run(0)
    b.run(1)
    b.leave()
    run_cells_until(fake, lambda: text_of(b.load()["cells"][1]) == "after\n")
    for page in pages:
        page.drop()
    nbformat.validate(nbformat.read(b.file, as_version=4))
    nbformat.validate(nbformat.from_dict(b.load()))
    assert "after" in b.text(0)
    for v1 in (True, False):
        fresh = Careful(b.server, b.kid, v1=v1)
        fresh.collect(fresh.execute_async(STREAM))
        fresh.drop()
    # free memory goes back to the system every few seconds
    wait_until(lambda: SANITIZED or all(
        vitals(p)[1] - was < 40_000 for p, was in zip((daemon.pid, shim_pid(daemon)), before)))
    alive(daemon)
    b.close()


def test_dies_between_answer_and_idle(daemon, fake):
    """Pages wait for both, or the cell would run for ever."""
    kid = fake.server.start_kernel(name="fake")
    channels = fake.server.connect(kid)
    r = channels.execute("import os\nc.reply(); time.sleep(0.2); os._exit(3)")
    assert r.status == "ok"
    channels.close()
    fake.server.stop_kernel(kid)
