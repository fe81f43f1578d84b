"""What JupyterHub 5 expects of a single-user server: activity, tokens, cookies and user configuration."""

import json
import subprocess
import time
from datetime import datetime
from pathlib import Path

import mock_hub
import pytest
import requests
import websocket
from blocking_cell import BlockingCell
from daemon import BUILD
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

configured = mock_hub.configured
hub, spawned = mock_hub.hub, mock_hub.spawned  # fixtures


def next_report(hub):
    """The last activity in a report that the daemon composes after this call, in seconds since 1970."""
    count = len(hub.activity)
    wait_until(lambda: len(hub.activity) > count + 1, "activity reports")
    return datetime.fromisoformat(hub.activity[-1][1]["last_activity"]).timestamp()


def test_silent_cell_counts_as_activity(daemon_factory, hub):
    d = configured(daemon_factory, hub, ACTIVITY_INTERVAL="1").start()
    nb = Notebook(d)
    cell = BlockingCell(nb)
    assert next_report(hub) < next_report(hub)
    cell.finish()
    wait_until(lambda: len({body["last_activity"] for _, body in hub.activity[-2:]}) == 1, "an idle server")


def test_queued_cell_counts_as_activity(daemon_factory):
    d = daemon_factory(simulated_devices=1)
    holder, waiter = Notebook(d, "holder.ipynb"), Notebook(d, "waiter.ipynb")
    holder.run("%reitos hold 10m gpu=1")  # the kernel is idle, and keeps the device
    waiter.c.wait_busy(waiter.c.execute_async("%%reitos gpu=1\npass"))
    wait_until(lambda: waiter.server.model(waiter.kid)["execution_state"] == "busy", "the model to show it")
    now = time.time()
    status = waiter.server.api("GET", "api/status").json()
    assert datetime.fromisoformat(status["last_activity"]).timestamp() >= now - 0.001


def test_token_in_the_url_counts_only_for_websockets(spawned, daemon_factory, hub):
    assert requests.get(spawned.url + "api/status?token=good").status_code == 403
    page = requests.get(spawned.url + "lab?token=good", allow_redirects=False)
    assert page.headers["Location"].startswith("/hub/api/oauth2/authorize")
    assert "good" not in hub.asked
    events = spawned.url.replace("http", "ws", 1) + "api/events/subscribe"
    websocket.create_connection(events + "?token=good").close()
    allowed = configured(daemon_factory, hub, ALLOW_TOKEN_IN_URL="1").start()
    assert requests.get(allowed.url + "api/status?token=good").status_code == 200


def cookies_of(response):
    """{name: (value, attributes)}"""
    found = {}
    for header in response.raw.headers.getlist("Set-Cookie"):
        cookie, *attributes = header.split("; ")
        name, value = cookie.split("=", 1)
        found[name] = value, set(attributes)
    return found


def log_in(d, headers=None):
    """Returns the names and attributes of the state and login cookies. requests would not send Secure ones."""
    def get(path, cookies, **query):
        sent = {"Cookie": "; ".join(f"{name}={value}" for name, (value, _) in cookies.items())}
        return requests.get(d.url + path, params=query, headers=sent | (headers or {}), allow_redirects=False)

    redirect = get("lab", {})
    state = cookies_of(redirect)
    login = cookies_of(get("oauth_callback", state, code="code-1", state=redirect.headers["Location"][-32:]))
    assert get("api/me", login).status_code == 200
    del login["_xsrf"]
    return [(name, attributes) for name, (_, attributes) in (state | login).items()]


def test_cookies_are_secure_behind_https(spawned):
    for headers, secure in [({}, False), ({"X-Forwarded-Proto": "https,http"}, True),
                            ({"X-Forwarded-Proto": "http,https"}, False), ({"X-Scheme": "https"}, True),
                            ({"Forwarded": "for=192.0.2.1;proto=https, proto=http"}, True)]:
        assert ["Secure" in attributes for _, attributes in log_in(spawned, headers)] == [secure] * 2, headers


def test_cookie_options(daemon_factory, hub):
    options = {"SameSite": "None", "expires_days": 0.5, "domain": "hub.example.org"}
    d = configured(daemon_factory, hub, COOKIE_OPTIONS=json.dumps(options),
                   PUBLIC_URL="https://hub.example.org/user/ada/").start()
    common = {"SameSite=None", "Domain=hub.example.org", "Secure", "HttpOnly"}
    assert [attributes - common for _, attributes in log_in(d) if attributes > common] == [
        {"Path=/user/ada/oauth_callback", "Max-Age=600"}, {"Path=/user/ada/", "Max-Age=43200"}]


def test_host_prefix(daemon_factory, hub):
    names = set()
    for client in "jupyterhub-user-ada", "jupyterhub-user-ada-second":
        d = configured(daemon_factory, hub, COOKIE_HOST_PREFIX_ENABLED="1", CLIENT_ID=client).start()
        for name, attributes in log_in(d, {"Host": "ada.hub.example.org"}):
            assert name.startswith("__Host-") and {"Path=/", "Secure"} < attributes
            names.add(name)
    assert len(names) == 4  # a user's servers share the path


@pytest.mark.parametrize("name, value, message", [
    ("COOKIE_OPTIONS", "[1", "must be a JSON object"),
    ("COOKIE_OPTIONS", '{"domain": "a; b"}', "domain must be text"),
    ("COOKIE_OPTIONS", '{"max_age": "long"}', "max_age must be a positive number"),
    ("ACTIVITY_INTERVAL", "5m", "must be from 0 to"),
])
def test_invalid_setting_is_refused(daemon_factory, hub, name, value, message):
    d = configured(daemon_factory, hub, **{name: value})
    run = subprocess.run([BUILD / "reitosd", "--data", d.data, "--root", d.root], env=d.env, text=True,
                         capture_output=True, timeout=DEADLINE)
    assert run.returncode and message in run.stderr, run.stderr


@pytest.mark.parametrize("disabled", [False, True])
def test_user_configuration(daemon_factory, hub, disabled):
    d = configured(daemon_factory, hub, DISABLE_USER_CONFIG=str(int(disabled)))
    d.env.pop("XDG_CONFIG_HOME", None)
    files = {Path(d.home, ".config/reitos/reitos.ini"): "[reitos]\nterminals = false\n",
             Path(d.jupyter_data, "kernels/mine/kernel.json"): '{"argv": ["true"], "display_name": "Mine"}'}
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    d.start()
    token = {"Authorization": "token good"}
    assert requests.get(d.url + "api/terminals", headers=token).ok == disabled
    specs = requests.get(d.url + "api/kernelspecs", headers=token).json()["kernelspecs"]
    assert ("mine" not in specs) == disabled and "python3" in specs
