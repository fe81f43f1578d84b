"""Side effects without an audit event must also keep a GPU job from repeating code."""

import pytest
from lib_state import python

PROGRAM = """
import mmap, os, socket, types
from reitos.demand.side_effects import SideEffects
written = []
news = types.SimpleNamespace(take=lambda: [written.pop() for _ in list(written)])
effects = SideEffects(types.SimpleNamespace(notes={}, data="/no/data/"), news)
server = socket.create_server(("127.0.0.1", 0))
client = socket.create_connection(server.getsockname())
accepted, _ = server.accept()
client.sendall(b"earlier")
file = open("data", "r+b")
effects.restart()
%s
print(effects.describe())
"""


@pytest.mark.parametrize(("statement", "effect"), [
    ("client.sendall(b'POST')", "used a network connection"),
    ("client.sendall(b'POST'); client.close()", "used a network connection"),
    ("accepted.sendall(b'output of a cell')", "None"),
    ("os.write(file.fileno(), b'longer')", "written "),
    ("written.append(os.path.abspath('native'))", "written "),
    ("written.append(os.path.abspath('.cache/native'))", "None"),
    ("m = mmap.mmap(file.fileno(), 1); m[0] += 1", "possibly written the memory-mapped file"),
    ("m = mmap.mmap(file.fileno(), 1, access=mmap.ACCESS_COPY); m[0] += 1", "None"),
])
def test_effect_is_described(tmp_path, statement, effect):
    (tmp_path / "data").write_bytes(b"0")
    assert python("-c", PROGRAM % statement, cwd=tmp_path).stdout.startswith(effect)
