"""reitos serve-bench against servers that the tests start on loopback.

The statistics are tested in virtual time, in tests/unit/test_serving_bench.c."""

import json
import signal
import socket
import struct
import subprocess
import threading
from xml.etree import ElementTree

import pytest

from cli import BUILD
from kserve_mock import MockServer
from tuning_env import resnet_server, run_script

# No machine is slow enough to miss this SLA, so every search ends at --max-rate.
GENEROUS = "--sla 10m --timeout 20m --percentile 50 --arrivals uniform --duration 50ms --max-time 1m".split()
QUICK = [*GENEROUS, "--max-rate", "200"]


def serve_bench(*args, status=0, timeout=120):
    done = subprocess.run(
        [BUILD / "reitos", "serve-bench", *map(str, args)], capture_output=True, text=True, timeout=timeout
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done


@pytest.fixture
def server():
    with MockServer() as mock:
        yield mock


def test_reports_costs_placement_and_plots(server, tmp_path):
    with MockServer() as cheap:
        done = serve_bench(
            *(server.url("a"), server.url("b<&"), cheap.url("a"), *QUICK, "--mix", "1:1", "--out", tmp_path),
            *("--price", "7.2", "--price", f"{cheap.name}=0.72", "--demand", "a=400", "--demand", "b<&=200"),
        )
    report = json.loads((tmp_path / "report.json").read_text())
    assert report["complete"]
    assert [(p["device"], list(p["models"]), p["rate"]) for p in report["peaks"]] == [
        (server.name, ["a"], 200),
        (server.name, ["b<&"], 200),
        (server.name, ["a", "b<&"], 200),
        (cheap.name, ["a"], 200),
    ]
    assert [p["models"]["a"]["cost_per_million"] for p in report["peaks"][::3]] == pytest.approx([10, 1])
    assert report["placement"]["price_per_hour"] == pytest.approx(7.2 + 2 * 0.72)
    assert "Cheapest placement: 3 servers, 8.64 per hour" in done.stdout
    assert "the SLA is still met at --max-rate" in done.stdout
    sent = sum(run["sent"] for peak in report["peaks"] for run in peak["runs"])
    assert len(server.requests) + len(cheap.requests) == sent + 3 * 5  # and five to each idle model
    for plot in "latency.svg", "sharing.svg":
        assert "b<&" in "".join(ElementTree.parse(tmp_path / plot).getroot().itertext())


def test_binary_tensors_batches_and_headers(server):
    server.extensions = ["binary_tensor_data"]
    done = serve_bench(server.url("a"), *QUICK, "--batch", 3, "--header", "X-Key: secret", "-o", "json")
    _, headers, body = server.requests[-1]
    split = int(headers["Inference-Header-Content-Length"])
    assert json.loads(body[:split])["inputs"][0]["shape"] == [3, 2]
    assert body[split:] == struct.pack("<6f", *[0.5] * 6)
    assert headers["X-Key"] == "secret" and "secret" not in done.stdout + done.stderr
    assert json.loads(done.stdout)["peaks"][0]["models"]["a"]["batch"] == 3


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_request_file(server, tmp_path, encoding):
    request = {"inputs": [{"name": "x", "datatype": "BYTES", "shape": [2, 1], "data": ["é", "b"]}]}
    (tmp_path / "r.json").write_text(json.dumps(request, ensure_ascii=False), encoding)
    done = serve_bench(server.url("a"), *QUICK, "--input", tmp_path / "r.json", "-o", "json")
    assert json.loads(server.requests[-1][2].decode()) == request
    assert json.loads(done.stdout)["peaks"][0]["models"]["a"]["batch"] == 2


def test_server_failure_keeps_the_finished_peaks(server):
    server.status_for = lambda model: 500 if sum(r[0] == model == "b" for r in server.requests) > 5 else 200
    done = serve_bench(server.url("a"), server.url("b"), *QUICK, "-o", "json", status=1)
    assert f"b on {server.name}: HTTP 500: out of memory" in done.stderr
    report = json.loads(done.stdout)
    assert not report["complete"] and [list(peak["models"]) for peak in report["peaks"]] == [["a"]]


def test_text_report_says_that_it_is_incomplete(server):
    server.status_for = lambda model: 500 if sum(r[0] == model == "b" for r in server.requests) > 5 else 200
    assert "Incomplete" not in serve_bench(server.url("a"), *QUICK).stdout
    assert "Incomplete" in serve_bench(server.url("a"), server.url("b"), *QUICK, status=1).stdout


def test_interrupt_keeps_the_finished_peaks(server):
    def interrupt_second_search(model):
        if sum(r[0] == model == "b" for r in server.requests) > 5:
            if first.acquire(blocking=False):
                process.send_signal(signal.SIGINT)
            process.wait(60)
        return 200

    first, server.status_for = threading.Lock(), interrupt_second_search
    command = [BUILD / "reitos", "serve-bench", server.url("a"), server.url("b"), *QUICK, "-o", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        report = json.loads(process.communicate(timeout=60)[0])
    assert process.returncode == 130
    assert not report["complete"] and len(report["peaks"]) == 1


def test_bad_arguments_send_no_load(server, tmp_path):
    url, broken = server.url("a"), tmp_path / "broken.json"
    broken.write_text('{"inputs":\n[}')
    (tmp_path / "shape.json").write_text('{"inputs": [{"shape": ["2"]}]}')
    for args, message in [
        ([url, *QUICK, "--input", tmp_path / "shape.json"], "must list integers"),
        (["--sla", "1s"], "specify a model URL"),
        ([url], "specify the latency limit"),
        ([url, "--sla", "100"], "is not a time"),
        ([url, url, *QUICK], "is given twice"),
        ([server.name, *QUICK], "is not a model URL"),
        ([url, *QUICK, "--percentile", "100"], "--percentile"),
        ([url, *QUICK, "--price", "0,35"], "is not a number"),
        ([url, *QUICK, "--demand", "c=1"], 'unknown name "c"'),
        ([url, *QUICK, "--mix", "1:1"], "one number for each model"),
        ([url, *QUICK, "--header", "A: b\r\nC: d"], "expected one line"),
        ([url, *QUICK, "--input", broken], "broken.json: malformed JSON: line 2"),
    ]:
        assert message in serve_bench(*args, status=2).stderr
    assert "HTTP 404: no such model" in serve_bench(url, server.url("missing"), *QUICK, status=1).stderr
    server.shape = [-1, -1]
    assert "provide one with --input" in serve_bench(url, *QUICK, status=1).stderr
    assert not server.requests


def test_unreachable_and_silent_servers():
    with socket.socket() as ours:
        ours.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{ours.getsockname()[1]}/v2/models/a"
        assert url in serve_bench(url, *QUICK, status=3).stderr
        ours.listen()
        assert "timed out" in serve_bench(url, "--sla", "10ms", "--timeout", "100ms", status=3).stderr.lower()


def test_sticky_contexts(tmp_path):
    run_script(
        tmp_path,
        """
        import reitos
        from reitos.serving import ServeBenchError

        def count(calls, step):
            calls.append(step)

        options = dict(sla=600, timeout="20m", percentile=50, arrivals="uniform", duration=0.05, max_rate=200,
                       max_time=60)
        with reitos.sticky(list) as a, reitos.sticky(list) as b:
            result = reitos.serve_bench({"a": (a, count, 1), "<b>": (b, count, 2)}, mix=("1:1",), price=0.72,
                                        demand={"a": 300}, seed=None, **options)
            peaks = result.report["peaks"]
            assert [peak["rate"] for peak in peaks] == [200, 200, 200], result
            sent = sum(run["sent"] for peak in peaks for run in peak["runs"])
            assert a.submit(sum).result() + b.submit(sum).result() / 2 == sent + 2 * 5
            assert result.report["placement"]["count"] == 2
            assert "&lt;b&gt;" in result._repr_html_() and set(result.plots) == {"latency", "sharing"}
            try:
                reitos.serve_bench({"a": (a, lambda state: 1 / 0)}, **options)
                raise AssertionError("no error")
            except ServeBenchError as error:
                assert "a on local: ZeroDivisionError" in str(error), error
        """,
    )


@pytest.mark.extended
@pytest.mark.timeout(1200)
def test_two_resnets_behind_kserve(tmp_path):
    """The rate is capped, so that the outcome does not depend on the machine. tests/bench finds real peaks."""
    with resnet_server(tmp_path / "server.log") as url:
        models = f"{url}/v2/models/resnet18", f"{url}/v2/models/resnet50"
        for encoding in "json", "binary":
            done = serve_bench(
                *(*models, *GENEROUS, "--max-rate", 8, "--max-time", "5m", "--mix", "1:1", "--price", 1),
                *("--encoding", encoding, "-o", "json"),
                timeout=500,
            )
            peaks = json.loads(done.stdout)["peaks"]
            assert [list(p["models"]) for p in peaks] == [["resnet18"], ["resnet50"], ["resnet18", "resnet50"]]
            assert all(run["failed"] == 0 and run["sent"] > 0 for peak in peaks for run in peak["runs"])
            assert all(min(run["latency_ms"].values()) > 0 for peak in peaks for run in peak["runs"])
