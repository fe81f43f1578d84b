"""Cells that wait for cleaner energy."""

import json
import re
import threading
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from clock import Clock
from daemon import VENV
from live_notebook import Notebook
from waiting import wait_until


@pytest.fixture
def server(daemon_factory, tmp_path):
    """It is half past an hour; the one after the next is the cleanest that is known."""
    now = datetime.now(timezone.utc)
    hour = now.replace(minute=0, second=0, microsecond=0)
    clock = Clock(tmp_path, (hour + timedelta(minutes=90) - now).total_seconds())
    (tmp_path / "grid.csv").write_text("hour_utc,DE,FR\n" + "".join(
        f"{hour + timedelta(hours=i):%Y-%m-%d %H:%M},{100 if i == 3 else 400},50\n" for i in range(12)))
    d = daemon_factory(python=str(VENV / "bin/python"), carbon=f"{tmp_path}/grid.csv:DE", env=clock.env)
    d.later = clock.later
    return d


def begin(nb, code):
    """Sends it, and waits until its kernel says that it is busy."""
    cell = nb.c.execute_async(code)
    nb.c.wait_busy(cell)
    return cell


def test_a_cell_waits_for_cleaner_energy(server):
    a = Notebook(server, "a.ipynb")
    cell = begin(a, "%%reitos deferrable=6h cpu=1\nprint('done')")
    wait_until(lambda: a.server.model(a.kid)["execution_state"] == "busy", "the model to follow")
    server.later(5400)
    r = a.collect(cell)
    assert r.status == "ok" and r.text == "done\n"
    assert "UTC for lower carbon intensity (forecast: 100 g CO2e/kWh instead of 400" in a.shown(r)
    last = r.of("update_display_data")[-1]["content"]["data"]["text/plain"]
    assert last.startswith("Deferred for 1.5 hours") and last.endswith("400 (75 % less).")
    assert [m["content"]["execution_state"] for m in r.of("status")].count("idle") == 1
    assert "Not deferred: carbon intensity" in a.shown(a.run("%%reitos deferrable=2h\n1"))


def test_interrupt_while_deferred(server):
    a = Notebook(server, "a.ipynb")
    cell = begin(a, "%%reitos deferrable=6h\nprint('never')")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    assert a.collect(cell).status == "aborted" and a.text("print(1)") == "1"


def test_what_is_wrong_is_told_at_once(server):
    a = Notebook(server, "a.ipynb")
    for words, why in (("deferrable=6h cpu=999", "no node can provide cpu=999"),
                       ("deferrable=8d", "at most 7d"),
                       ("deferrable=soon", "as deferrable=6h")):
        assert why in a.c.execute(f"%%reitos {words}\n1").reply["evalue"]


class Service(BaseHTTPRequestHandler):
    """What the grid emits, as Electricity Maps tells it. The server has the last request and next answer."""

    def do_GET(self):  # noqa: N802
        self.server.asked = (self.path, self.headers["auth-token"])
        answer = self.server.answer
        self.send_response(200 if answer else 503)
        self.end_headers()
        self.wfile.write(json.dumps(answer or "too much to do").encode())

    def log_message(self, *args):
        pass


@pytest.fixture
def service():
    server = ThreadingHTTPServer(("127.0.0.1", 0), Service)
    hour = datetime.now(timezone.utc).replace(minute=0, second=0, microsecond=0)
    server.answer = {"zone": "DE", "forecast": [
        {"datetime": f"{hour + timedelta(hours=i):%Y-%m-%dT%H}:00:00.000Z",
         "carbonIntensity": 80 if i == 4 else 320}
        for i in range(24)]}
    server.asked = None
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server
    server.shutdown()
    thread.join()
    server.server_close()


def test_a_service_on_the_web(daemon_factory, service):
    """It is asked for a forecast, which is used on when the service does not answer."""
    d = daemon_factory(python=str(VENV / "bin/python"), carbon_token="secret",
                       carbon=f"http://127.0.0.1:{service.server_port}/forecast?zone=DE&from={{now}}")
    kept = Path(d.data, "carbon.csv")
    wait_until(kept.exists)
    path, token = service.asked
    assert re.fullmatch(r"/forecast\?zone=DE&from=\d{4}-\d\d-\d\dT\d\d:\d\dZ", path) and token == "secret"
    service.answer = None
    d.stop()
    d.start()
    wait_until(lambda: "HTTP status 503" in d.log)
    assert "secret" not in d.log and "too much to do" in d.log and "using cached data" in d.log
    a = Notebook(d, "a.ipynb")
    cell = begin(a, "%%reitos deferrable=8h\nprint('never')")
    a.server.api("POST", f"api/kernels/{a.kid}/interrupt")
    r = a.collect(cell)
    assert r.status == "aborted" and "80 g CO2e/kWh instead of 320" in a.shown(r)
