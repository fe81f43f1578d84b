"""Started by a real JupyterHub, with the command that the manual gives."""

import contextlib
import json
import subprocess
import tempfile
import uuid
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import pytest
import requests
import websocket
from clock import Clock
from daemon import BUILD
from jupyter_ws import V1, Channels, Server
from real_hub import Hub, documented_config
from waiting import DEADLINE, code_waiting_for, wait_until

CONFIG = """
c.JupyterHub.authenticator_class = "dummy"
c.DummyAuthenticator.password = "pass"
c.JupyterHub.spawner_class = "simple"
c.SimpleLocalProcessSpawner.home_dir_template = "{folder}/home/{{username}}"
c.JupyterHub.allow_named_servers = True
c.Spawner.notebook_dir = "~/work"
c.Spawner.default_url = "/lab/tree/welcome.txt"
c.Spawner.args = ["--spares=0", "--no-zygote"]
c.Spawner.environment = {{"LD_PRELOAD": lambda spawner: "{library}" if spawner.user.name == "idle" else "",
                         "CLOCK_SHIFT": "{folder}/clock", "CLOCK_SHIFT_ALL": "1", "REITOS_BROKER": "none",
                         "REITOS_CONTAINER_NOTICE": "off"}}
"""


def minimal_config():
    return documented_config("lab-server.md", heading="## Other JupyterHub settings")


@pytest.fixture(scope="module")
def folder():
    """pytest's own folders are too long for the sockets of a named server."""
    with tempfile.TemporaryDirectory(prefix="hub-", dir="/tmp", ignore_cleanup_errors=True) as path:
        yield Path(path)


@pytest.fixture(scope="module")
def hub(folder):
    config = CONFIG.format(folder=folder, library=Clock(folder).env["LD_PRELOAD"])
    with contextlib.closing(Hub(folder, minimal_config() + config)) as started:
        yield started.wait_ready()


def start(hub, user="ada", server=""):
    """Returns a browser that has not yet visited the user's server, and that server's URL."""
    work = hub.folder / "home" / user / "work"
    work.mkdir(parents=True, exist_ok=True)
    (work / "welcome.txt").write_text(user)
    return hub.log_in(user), hub.spawn(user, server)


def visit(hub, user="ada", server=""):
    browser, url = start(hub, user, server)
    page = browser.get(url + "lab")  # through the Hub's OAuth
    assert (page.status_code, urlsplit(page.url).path) == (200, urlsplit(url).path + "lab")
    return browser, url


def xsrf(browser, url):
    return {"X-XSRFToken": browser.cookies.get("_xsrf", path=urlsplit(url).path)}


def daemon_info(hub, user):
    return json.loads((hub.folder / "home" / user / ".local/share/reitos/run/reitosd.json").read_text())


def run_cell(hub, browser, url, code):
    r = browser.post(url + "api/kernels", json={}, headers=xsrf(browser, url))
    assert r.status_code == 201, r.text
    client = Channels.__new__(Channels)
    client.session, client.v1 = uuid.uuid4().hex, True
    client.ws = websocket.create_connection(
        f"{url.replace('http', 'ws', 1)}api/kernels/{r.json()['id']}/channels", origin=hub.url.rstrip("/"),
        cookie=r.request.headers["Cookie"], subprotocols=[V1], timeout=DEADLINE)
    with contextlib.closing(client):
        return client.execute(code)


def test_a_users_day(hub):
    browser, url = visit(hub, "grace")
    assert '"hubUser":"grace"' in browser.get(url + "lab").text
    assert requests.get(url + "api/status").status_code == 403
    for token, want in ((hub.token, 200), ("not-" + hub.token, 403), ("unknown", 403)):
        assert requests.get(url + "api/status", headers={"Authorization": f"token {token}"}).status_code == want
    assert run_cell(hub, browser, url, "6 * 7").value == "42"
    assert daemon_info(hub, "grace")["token"] not in hub.log

    wait_until(lambda: "200 POST /hub/api/users/grace/activity" in hub.log, "an activity report")
    assert hub.processes(hub.folder / "home/grace")
    hub.api("DELETE", "users/grace/server")
    wait_until(lambda: not hub.processes(hub.folder / "home/grace"), "the user's processes to exit")
    wait_until(lambda: not hub.servers("grace"), "the Hub to notice")


def test_other_users_pages_can_neither_read_nor_frame(hub):
    browser, url = visit(hub)
    script = {"Sec-Fetch-Mode": "cors", "Sec-Fetch-Site": "same-origin"}
    assert browser.get(url + "files/welcome.txt", headers=script).status_code == 403
    assert browser.get(url + "files/welcome.txt", headers=script | xsrf(browser, url)).text == "ada"
    for page in ("lab", "proxy/0/"):
        assert "frame-ancestors 'none'" in browser.get(url + page).headers["Content-Security-Policy"]


def test_logout_at_the_hub_takes_effect_immediately(hub):
    browser, url = visit(hub)
    browser.get(hub.url + "hub/logout")
    assert browser.get(url + "api/contents").status_code == 403
    assert browser.get(url + "lab").url.startswith(hub.url + "hub/login")


@pytest.mark.parametrize("user", ["jörg", "a+x@b.org"])
def test_user_name_that_needs_escaping(hub, user):
    browser, url = visit(hub, user)
    assert browser.get(url + "api/me").json()["identity"]["username"] == user
    created = browser.post(url + "api/contents", json={"type": "file"}, headers=xsrf(browser, url))
    assert browser.get(urljoin(url, created.headers["Location"])).json()["type"] == "file"


def test_named_server_has_its_own_data_folder(hub):
    _, default = visit(hub)
    browser, url = visit(hub, server="thèse 2")
    assert urlsplit(url).path in run_cell(hub, browser, url, "!reitos status --url").text
    assert requests.get(default + "api/kernels", headers={"Authorization": f"token {hub.token}"}).json() == []


def test_notebook_dir_and_default_url(hub):
    browser, url = visit(hub)
    assert [entry["name"] for entry in browser.get(url + "api/contents").json()["content"]] == ["welcome.txt"]
    assert browser.get(url).url == url + "lab/tree/welcome.txt"


def test_internal_ssl_is_refused(tmp_path):
    env = {"HOME": str(tmp_path), "JUPYTERHUB_API_TOKEN": "x", "JUPYTERHUB_SSL_CERTFILE": "user.crt"}
    result = subprocess.run([BUILD / "reitosd"], env=env, capture_output=True, text=True, timeout=DEADLINE)
    assert result.returncode == 2 and "internal_ssl is not supported" in result.stderr


@pytest.mark.extended
def test_the_idle_culler_spares_a_silent_cell_until_it_ends():
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hub-", dir="/tmp")))
        config = minimal_config() + CONFIG.format(folder=folder, library="")
        config += 'c.Spawner.environment["JUPYTERHUB_ACTIVITY_INTERVAL"] = "1"\n'
        hub = stack.enter_context(contextlib.closing(Hub(folder, config))).wait_ready()
        server = Server(start(hub)[1], hub.api("POST", "users/ada/tokens").json()["token"])
        channels, work = server.connect(server.start_kernel()), folder / "home/ada/work"
        channels.execute_async("open('started', 'w').close()\n" + code_waiting_for("finish"))
        wait_until((work / "started").exists, "the cell to start")
        channels.close()
        start(hub, "bob")  # the last request to ada's server is older than this server
        idle_seconds = 15
        with hub.idle_culler(timeout=idle_seconds):
            wait_until(lambda: not hub.servers("bob"), "the culler to stop the idle server")
            assert hub.servers("ada")[""]["ready"]
            (work / "finish").touch()
            wait_until(lambda: not hub.servers("ada"), "the culler to stop the finished server")


def test_tabs_log_in_concurrently(hub):
    browser, url = start(hub)
    tabs = [f"{url}lab/tree/{number}" for number in range(20)]
    logins = {tab: browser.get(tab, allow_redirects=False).headers["Location"] for tab in tabs}
    assert sum("oauth-state" in cookie.name for cookie in browser.cookies) == 16
    for tab in tabs[-3:]:
        page = browser.get(urljoin(url, logins[tab]))
        assert (page.status_code, page.url) == (200, tab)


def test_first_request_after_a_long_pause_waits_for_the_hub(hub):
    browser, url = visit(hub, "idle")
    headers = {"Cookie": browser.get(url + "api").request.headers["Cookie"], "Host": urlsplit(url).netloc}
    direct = daemon_info(hub, "idle")["url"] + "api/contents"  # the jump would time out the proxy's connections
    clock = Clock(hub.folder, 700)
    assert requests.get(direct, headers=headers).status_code == 200
    browser.get(hub.url + "hub/logout")  # revokes the session, though `headers` still has its cookies
    clock.later(700)
    assert requests.get(direct, headers=headers).status_code == 403
