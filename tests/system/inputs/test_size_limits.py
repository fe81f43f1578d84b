"""Input just beyond each size limit of docs/reference/configuration.md is refused under a 500 MB memory cap."""

import contextlib
import http.client
import re
import socket
import struct
import subprocess
from pathlib import Path

import pytest
from daemon import BUILD, REPO
from jupyter_ws import Server
from waiting import DEADLINE, wait_until

UNITS = {"bytes": 1, "columns": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
TABLE = (REPO / "docs/reference/configuration.md").read_text().partition("## Size limits")[2]
ROWS = re.findall(r"^\| (.+?) \| (\d+) (\w+) \|", TABLE, re.MULTILINE)
TOO_LARGE = {name: int(number) * UNITS[unit] + 1 for name, number, unit in ROWS}
MEMORY_CAP = ["prlimit", "--as=500000000"]

# Commands that read the file "big".
FILES = {
    "Notebook file for `reitos run`": "reitos run big",
    "YAML parameters": "reitos run param.ipynb -f big",
    "Configuration file": "reitosd --listen 127.0.0.1:0 --config big",
    "Simulator trace": "reitos sim --hosts 1 --trace big",
    "Simulator node list": "reitos sim --trace trace.csv --nodes big",
    "Carbon intensity file": "reitos sim --hosts 1 --trace trace.csv --carbon big",
}
# Command, the text that is repeated in "big" or in place of {}, message.
TEXTS = {
    "Configuration line": (FILES["Configuration file"], "x", "too long"),
    "CSV row": (FILES["Simulator trace"], "x", "longer than 1 MiB"),
    "CSV columns": (FILES["Simulator trace"], "x,", "more than 4096 columns"),
    "Resource request or limit": ("reitos sim --hosts 1 --user-limit {}", "x", "longer than 1024 bytes"),
}
# Requests about the file "folder/big.ipynb".
SERVED_FILES = {
    "File opened through the contents API": ("GET", "api/contents/folder/big.ipynb", None, 413),
    "Folder copied through the contents API": ("POST", "api/contents", {"copy_from": "folder"}, 400),
    "Notebook exported with nbconvert": ("GET", "nbconvert/html/folder/big.ipynb", None, 413),
}
# Method, path.
BODIES = {
    "HTTP request body": ("POST", "/api/kernels"),
    "Body of a request that needs no login": ("POST", "/login"),
    "Body of one save request": ("PUT", "/api/contents/a.txt"),
    "Body of other contents requests": ("POST", "/api/contents"),
    "Body of a request to `/proxy/PORT/`": ("POST", "/proxy/0/"),
    "HTML form": ("POST", "/login"),
    "JupyterLab workspace": ("PUT", "/lab/api/workspaces/a"),
    "JupyterLab settings of one plugin": ("PUT", "/lab/api/settings/a:b"),
    "Front-end configuration section": ("PUT", "/api/config/a"),
}
PIPE = "Notebook from a pipe"
HEADERS = "HTTP request line and headers"
WEBSOCKET = "WebSocket message from a client"
MANIFEST = "Manifest of a mirror"
KERNELSPEC = "Kernelspec (`kernel.json`)"


@pytest.fixture(scope="module")
def daemon(start_daemon):
    # glibc reserves 64 MiB of address space for each further arena.
    return start_daemon(under=MEMORY_CAP, env={"MALLOC_ARENA_MAX": "1"})


def write_sparse(path, size):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        file.truncate(size)


def zero_blocks(size):
    for offset in range(0, size, 1 << 20):
        yield bytes(min(1 << 20, size - offset))


def error_of(cli, command, stdin=subprocess.DEVNULL):
    program, *arguments = command.split()
    result = subprocess.run([*MEMORY_CAP, BUILD / program, *arguments], cwd=cli.work, env=cli.env, stdin=stdin,
                            capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert result.returncode in (1, 2), result.stderr
    return result.stderr


def status_of(daemon, method, path, headers, body=None):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", daemon.port,
                                                       timeout=DEADLINE)) as connection:
        connection.request(method, path, body, {"Authorization": f"token {daemon.token}", **headers})
        return connection.getresponse().status


def test_every_documented_limit_is_tested():
    others = PIPE, HEADERS, WEBSOCKET, KERNELSPEC, MANIFEST
    assert set(TOO_LARGE) == {*FILES, *TEXTS, *SERVED_FILES, *BODIES, *others}


def test_manifest(start_daemon, tmp_path):
    manifest = tmp_path / "mirror" / f"{1:016x}-{1:012x}.manifest"
    write_sparse(manifest, TOO_LARGE[MANIFEST])
    daemon = start_daemon(under=MEMORY_CAP, env={"MALLOC_ARENA_MAX": "1"}, mirror=tmp_path)
    wait_until(lambda: f"{manifest.name} is truncated or damaged" in daemon.log, "the warning")
    assert Server(daemon.url, daemon.token).api("GET", "api/status").ok


@pytest.mark.parametrize("limit", FILES)
def test_file(cli, limit):
    for size in (TOO_LARGE[limit], 5 << 30):
        write_sparse(cli.work / "big", size)
        assert f"larger than the limit of {TOO_LARGE[limit] >> 20} MiB" in error_of(cli, FILES[limit])


@pytest.mark.parametrize("limit", TEXTS)
def test_text(cli, limit):
    command, piece, message = TEXTS[limit]
    text = (piece * TOO_LARGE[limit]).rstrip(",")
    (cli.work / "big").write_text(text)
    assert message in error_of(cli, command.format(text))


def test_pipe(cli):
    with subprocess.Popen(["head", "-c", str(TOO_LARGE[PIPE]), "/dev/zero"], stdout=subprocess.PIPE) as source:
        assert "larger than" in error_of(cli, "reitos run - out.ipynb", stdin=source.stdout)


@pytest.mark.parametrize("limit", SERVED_FILES)
def test_served_file(daemon, limit):
    write_sparse(Path(daemon.root, "folder/big.ipynb"), TOO_LARGE[limit])
    assert "large" in Server(daemon.url, daemon.token).api(*SERVED_FILES[limit]).text


@pytest.mark.parametrize("limit", BODIES)
def test_request_body_is_refused_before_it_is_sent(daemon, limit):
    method, path = BODIES[limit]
    kind = "x-www-form-urlencoded" if limit == "HTML form" else "json"
    for size, status in ((TOO_LARGE[limit] - 1, b"100"), (TOO_LARGE[limit], b"413")):
        with socket.create_connection(("127.0.0.1", daemon.port), timeout=DEADLINE) as client:
            client.sendall(f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n"
                           f"Authorization: token {daemon.token}\r\n"
                           f"Content-Type: application/{kind}\r\nContent-Length: {size}\r\n"
                           "Expect: 100-continue\r\n\r\n".encode())
            assert client.recv(4096).split()[1] == status


@pytest.mark.parametrize("headers", [{"Content-Length": str(32 << 20)}, {}], ids=["length", "chunked"])
def test_client_that_sends_the_body_anyway_gets_the_error(daemon, headers):
    assert status_of(daemon, "PUT", "/api/config/a", headers, zero_blocks(32 << 20)) == 413


def test_request_headers(daemon):
    assert status_of(daemon, "GET", "/api", {"X-Padding": "x" * TOO_LARGE[HEADERS]}) == 431


def test_websocket_message(daemon):
    server = Server(daemon.url, daemon.token)
    channels = server.connect(server.start_session("a.ipynb")["kernel"]["id"])
    sock = channels.take_socket()
    sock.sendall(struct.pack("!BBQI", 0x82, 0xFF, TOO_LARGE[WEBSOCKET], 0))  # binary, zero mask
    for block in zero_blocks(TOO_LARGE[WEBSOCKET]):
        sock.sendall(block)
    assert channels.execute("print(6 * 7)").text == "42\n"
    assert "too large" in daemon.log


def test_kernelspec(daemon):
    write_sparse(Path(daemon.jupyter_data, "kernels/big/kernel.json"), TOO_LARGE[KERNELSPEC])

    def is_reported():
        assert "big" not in Server(daemon.url, daemon.token).api("GET", "api/kernelspecs").json()["kernelspecs"]
        return "kernel.json: larger than" in daemon.log

    wait_until(is_reported, "a warning about the kernelspec")
