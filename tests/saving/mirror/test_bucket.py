"""A mirror in a bucket of a real S3 server. Each daemon is one machine, with its own data folder.

tests/lib/s3_proxy.py cuts connections, and simulates the responses that SeaweedFS cannot give.
"""

import os
import re
import signal
import subprocess
import threading
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from cli import Cli
from live_notebook import Notebook
from long_cells import CUES, install_cues
from mirrored_home import BucketHome, Opened, api, attempt, flush, history, save
from s3_proxy import CUT, Response, refusal
from s3_server import BUCKET, SECRET, Bucket, client_env
from waiting import DEADLINE, wait_until

from daemon import BUILD

ARRAY = "import numpy as np\nbig = np.random.default_rng(1).random(2_200_000)\nx = 41"  # three parts
CHECK = "print(x, np.array_equal(big, np.random.default_rng(1).random(2_200_000)))"
OLD = "0005000000000000-00000000000a"  # a file of a writer that died long ago


@pytest.fixture
def home(tmp_path, daemon_factory, bucket):
    made = BucketHome(tmp_path, daemon_factory, bucket)
    yield made
    made.close()


@pytest.fixture
def cli(home):
    made = Cli()
    made.env |= client_env(home.proxy.port) | {"REITOS_MIRROR": home.bucket.url}
    yield made
    made.close()


def status(daemon):
    return api(daemon, "GET", "mirror")["mirror"]


def once_each(faults):
    """A rule that applies each fault to the first request that matches its pattern, and the faults left."""
    left, lock = list(faults), threading.Lock()

    def rule(request):
        with lock:
            found = next((fault for fault in left if request.matches(fault[0])), None)
            if found is None:
                return None
            left.remove(found)
        return found[1](request)

    return rule, left


def lose_response(request):
    request.forward()
    return CUT


def cut_response(request):
    response = request.forward()
    return replace(response, cut_after=len(response.body) // 2)


def test_state_survives_cut_connections_throttling_and_errors_inside_a_200(home):
    home.proxy.rule, left = once_each([
        (r"GET .*list-type", lambda request: refusal(503, "SlowDown")),
        (r"GET .*list-type", lambda request: Response(200, b"<ListBucketResult><Contents>")),
        (r"PUT .*partNumber=1&", lambda request: CUT),
        (r"PUT .*partNumber=2&", lambda request: refusal(503, "SlowDown")),
        (r"PUT .*partNumber=3&", lose_response),
        (r"POST .*uploadId", lambda request: refusal(200, "InternalError")),
        (r"POST .*uploadId", lambda request: refusal(501, "NotImplemented")),  # its condition
        (r"POST .*uploadId", lose_response),
        (r"PUT .*\.manifest", lose_response)])
    first = home.machine(faulty=True)
    nb = Notebook(first)
    save(nb, ARRAY)
    flush(first)
    assert not left and "cannot update the mirror" not in first.log
    assert sum("partNumber=1&" in request for request in home.proxy.requests) == 2, "sent in one upload"
    progress = rf"{home.bucket.url} has what was saved before .* \(\d+ s ago\)"
    assert re.search(progress, nb.text("%reitos status"))
    assert "warning" not in status(first) and not home.bucket.uploads()
    first.lose()

    home.proxy.rule, left = once_each([(r"GET .*\.manifest", cut_response),
                                       *[(r"GET .*\.pack", cut_response)] * 3])
    second = home.machine(faulty=True)
    assert Opened(second).text(CHECK) == "41 True"
    assert not left and status(second)["notice"] is None
    stored = [path.read_bytes() for path in Path(second.data).rglob("*") if path.is_file()]
    assert not any(SECRET.encode() in content for content in stored + list(map(home.read, home.sizes())))


def test_collection_pages_its_listing_and_removes_only_its_own_garbage(home):
    foreign = ["notes.txt", f"{OLD}.pack", "mirror/notes.txt", f"mirror/{OLD}.pack.bak", f"mirror/a/{OLD}.pack",
               f"mirror2/{OLD}.pack"]
    neighbour = Bucket(home.bucket.server, home.bucket.path + "2")
    for name in *foreign, f"mirror/{OLD}.pack", f"mirror/{OLD}.tmp":
        home.bucket.put(name, b"data")
    neighbour.put(f"mirror/{OLD}.pack", b"data")
    for bucket in home.bucket, neighbour:
        bucket.start_upload("mirror/0005000000000001-00000000000a.pack")
    home.bucket.start_upload("mirror/video.mp4")

    def shorten_pages(request):
        if request.matches("GET .*list-type"):
            return request.forward(request.target.replace("&prefix=", "&max-keys=2&prefix="), signs=True)
        return None

    home.proxy.rule = shorten_pages
    daemon = home.machine(faulty=True)
    flush(daemon, daemon)
    assert any("continuation-token" in request for request in home.proxy.requests)
    assert [name for name in home.bucket.names() if not name.endswith(".manifest")] == sorted(foreign)
    assert home.bucket.uploads() == ["mirror/video.mp4"]
    assert neighbour.names() and neighbour.uploads()


def test_second_writer_keeps_a_pack_that_a_collector_is_about_to_delete(home):
    """The collector has claimed the pack and found it unlisted, when a manifest that lists it appears."""
    first = home.machine()
    save(Notebook(first), "x = 41")
    assert first.stop() == 0
    manifests = {name: home.bucket.get(name) for name in home.bucket.names(".manifest")}
    packs = home.bucket.names(".pack")
    for name in manifests:
        home.bucket.delete(name)
    home.bucket.put("mirror/" + OLD + ".pack", b"garbage")
    for name in packs:  # as if an hour had passed
        home.bucket.put(name.replace(".pack", ".claim"), b"an earlier collector")
    has_decided, may_delete, outcomes = threading.Event(), threading.Event(), Counter()

    def delay_deletion(request):
        if request.matches(r"PUT .*\.claim") and request.body.startswith(b"gone") and OLD not in request.target:
            has_decided.set()
            assert may_delete.wait(DEADLINE)
            response = request.forward()
            outcomes[response.status] += 1
            return response
        return None

    home.proxy.rule = delay_deletion
    collector = home.machine(faulty=True)
    assert has_decided.wait(DEADLINE)
    for name, content in manifests.items():
        home.bucket.put(name, content)
    second = home.machine()
    flush(second)
    may_delete.set()
    wait_until(lambda: outcomes, "the collector's attempt")
    flush(collector)
    assert set(outcomes) == {412}
    assert Opened(second).text("print(x)") == "41"
    assert not [name for name in home.bucket.names() if OLD in name]


def test_server_without_conditional_writes_is_reported_and_spares_another_writers_packs(home):
    home.proxy.rule = lambda request: request.forward(signs=True)  # drops the conditions
    home.bucket.put(f"mirror/{OLD}.pack", b"garbage")
    daemon = home.machine(faulty=True, zygote=False)
    flush(daemon, daemon)
    assert "ignores conditional writes" in status(daemon)["warning"]
    assert not home.bucket.names(".pack")
    other = home.machine(zygote=False)
    flush(other)
    other.lose()  # it counts as running for an hour
    flush(daemon, daemon)
    home.bucket.put(f"mirror/{OLD}.pack", b"garbage")
    flush(daemon, daemon)
    assert home.bucket.names(".pack")


def test_replies_that_the_aws_sdks_accept(home):
    def reword(request):
        if request.headers.get("if-match", "").startswith('"'):  # as some releases of Ceph do
            return refusal(412, "PreconditionFailed")
        if "range" in request.headers:  # as rclone does
            return replace(request.forward(), status=200)
        if not request.matches("POST |list-type|uploads="):
            return None
        response = request.forward()
        body = re.sub(rb"(</?)\w+Result\b", rb"\1Reply", response.body)
        return Response(response.status, body.replace(b"<IsTruncated>false</IsTruncated>", b""))

    home.proxy.rule = reword
    home.bucket.put(f"mirror/{OLD}.pack", b"garbage")
    first = home.machine(faulty=True)
    save(Notebook(first), ARRAY)
    flush(first, first)
    assert "warning" not in status(first) and "cannot update the mirror" not in first.log
    assert not [name for name in home.bucket.names() if OLD in name]
    first.lose()
    assert Opened(home.machine(faulty=True)).text(CHECK) == "41 True"


def test_servers_message_is_shown_and_logged_once_although_it_varies(home):
    def deny(request):
        text = f"no kms:Decrypt for request {len(home.proxy.requests)}"
        return Response(403, f"<Error><Code>AccessDenied</Code><Message>{text}</Message></Error>".encode())

    home.proxy.rule = deny
    daemon = home.machine(faulty=True, zygote=False)
    first, second = (attempt(daemon)["reason"] for _ in range(2))
    assert first != second and "no kms:Decrypt for request" in second
    assert daemon.log.count("cannot update the mirror") == 1


def test_unreachable_bucket_is_not_taken_for_an_empty_one(home):
    first = home.machine()
    save(Notebook(first), "day = 'yesterday'")
    assert first.stop() == 0
    home.proxy.rule = lambda request: refusal(400, "ExpiredToken")
    second = home.machine(faulty=True)
    nb = Opened(second)
    shown = nb.shown(nb.run("day = 'today'"))
    assert "earlier work on this notebook may exist" in shown and "token has expired" in shown
    assert f"No save has reached {home.bucket.url}" in nb.text("%reitos status")
    home.proxy.rule = lambda request: None
    flush(second)
    assert len(history(second)["branches"]) == 2
    (earlier,) = re.findall(r"(\d+) .*yesterday", nb.text("%reitos log"))
    nb.run(f"%reitos checkout {earlier}")
    assert nb.text("print(day)") == "yesterday"


def test_script_resumes_with_a_fresh_data_folder_and_never_starts_over_blindly(home, cli):
    cli.env |= {"PYTHONPATH": install_cues(cli.home), "REITOS_STATE_AUTOSAVE": "1000000"}
    (cli.work / "train.py").write_text(
        f"{CUES}\ntotal = 0\nfor step in range(4):\n    print('step', step, flush=True)\n    total += step\n"
        "    kill_if(step == 2); save_if(step == 1)\nprint('total', total)\n")
    cli("run", "--resume", "train.py", rc=-signal.SIGKILL)
    wait_until(lambda: not cli.processes(), "the store to finish its copy")
    cli.env["REITOS_DATA"] = str(cli.home / "fresh")
    home.proxy.rule = lambda request: refusal(404, "NoSuchBucket")
    refused = cli("run", "--resume", "train.py", rc=3)
    assert "may hold an unfinished one" in refused.err and "bucket does not exist" in refused.err
    assert not refused.out
    wait_until(lambda: not cli.processes(), "the store to exit")
    home.proxy.rule = lambda request: None
    resumed = cli("run", "--resume", "train.py").out
    assert "step 0" not in resumed and resumed.endswith("total 6\n")


def test_only_a_bucket_that_was_reached_may_be_absent(home, cli):
    (cli.work / "train.py").write_text("raise SystemExit(7)")  # a failed run does not wait for its mirror
    cli("run", "--resume", "train.py", rc=7)
    wait_until(lambda: not cli.processes(), "the store to exit")
    home.proxy.rule = lambda request: refusal(404, "NoSuchBucket")
    cli("run", "--resume", "train.py", "--mirror", "s3://mistyped/runs", rc=3)
    wait_until(lambda: not cli.processes(), "the store to exit")
    assert "cannot update the mirror" in cli("run", "--resume", "train.py", rc=7).err


@pytest.mark.extended
def test_kernel_waits_for_a_download_that_outlasts_its_deadline(home):
    first = home.machine()
    nb = Notebook(first)
    version = save(nb, ARRAY)
    save(nb, "del big")
    assert first.stop() == 0
    nb = Opened(home.machine(faulty=True))
    nb.run("__import__('sys').modules['reitos.state.daemon.link'].ASK_S = 4")
    home.proxy.rule = lambda request: threading.Event().wait(1.5 if request.matches(r"GET .*\.pack") else 0)
    nb.run(f"%reitos checkout {version}")
    assert nb.text(CHECK) == "41 True"


@pytest.mark.extended
def test_failed_upload_is_aborted_and_the_last_whole_version_stays(home):
    first = home.machine(faulty=True)
    nb = Notebook(first)
    save(nb, "x = 'whole'")
    flush(first)
    before = status(first)["mirrored_until"]
    home.proxy.rule = lambda request: request.matches("partNumber=2") and refusal(403, "AccessDenied")
    save(nb, ARRAY)
    failed = attempt(first)
    assert failed["state"] == "failing" and failed["mirrored_until"] >= before
    assert any(re.match("DELETE .*uploadId", request) for request in home.proxy.requests)
    first.lose()
    nb = Opened(home.machine())
    result = nb.run("print(x)")
    assert result.text == "whole\n" and "older values" in nb.shown(result)


@pytest.mark.extended
def test_two_writers_that_are_killed_between_requests_lose_nothing_that_was_mirrored(bucket):
    subprocess.run([BUILD / "tests/test_mirror_kill", "0", "30", bucket.url], env=os.environ | bucket.env(),
                   check=True, timeout=2 * DEADLINE)


@pytest.mark.extended
def test_path_with_spaces_and_reserved_characters(home):
    home.bucket = Bucket(home.bucket.server, home.bucket.path + "/run 1+2=3 (é) & 100%")
    first = home.machine()
    save(Notebook(first), ARRAY)
    assert first.stop() == 0
    assert home.bucket.names(".pack")
    second = home.machine()
    assert Opened(second).text(CHECK) == "41 True"
    assert Path(second.data, "mirror.path").read_text() == home.bucket.url


@pytest.mark.parametrize("url, advice", [
    ("gs://bucket", "s3://BUCKET/PATH"), ("s3://", "bucket's name"), (f"s3://{BUCKET}/a/../b", "/../"),
    ("s3://id:hunter2@host/bucket", "AWS_SECRET_ACCESS_KEY")])
def test_malformed_url_is_refused_without_repeating_it(cli, url, advice):
    refused = cli("status", "--mirror", url, rc=2).err
    assert advice in refused and "hunter2" not in refused
