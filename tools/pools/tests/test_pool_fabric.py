"""The broker against the Redfish test server: discovery, faults and crashes."""

import json
import random
import subprocess
import threading
import time
from pathlib import Path

import pytest
from daemon import REPO
from fabric_server import PASSWORD, USER, make_certificate
from liqid_server import LiqidServer
from pool_lab import PoolLab, assert_accounted
from redfish_server import BLOCKS, ROOT, SERVICE, link
from variations import quick_and_extended
from waiting import DEADLINE, wait_until

ALWAYS = 10**6


@pytest.fixture
def lab():
    with PoolLab() as lab:
        yield lab


@pytest.mark.parametrize("options", [{}, {"expand": True, "tasks": 2}], ids=["plain", "expand-and-tasks"])
def test_compose_and_free(lab, options):
    fabric = lab.fabric(**options)
    fabric.blocks["GPU0"].zone = "2"
    fabric.blocks["GPU1"].healthy = False
    fabric.change("GPU2", "other")
    fabric.change("GPU3", "host")
    broker = lab.broker(fabric)
    client, before = lab.client(broker), fabric.layout()
    devices = client.devices()
    assert [devices[f"GPU{i}"]["state"] for i in range(5)] == [
        "unavailable", "unavailable", "elsewhere", "unmanaged", "free"]
    assert "zone" in devices["GPU0"]["note"] and "fault" in devices["GPU1"]["note"]

    client.call("compose", "a", gpu=2, nvme=1, model="l40", same="switch")
    assert fabric.attached() == {"GPU3", "GPU4", "GPU5", "NVMe1"}
    assert [device["id"] for device in client.status()["devices"]] == ["sim:0", "sim:GPU4", "sim:GPU5"]
    fabric.sessions.clear()  # the session expires
    client.call("free", "a")
    assert fabric.layout() == before and len(client.status()["devices"]) == 1
    broker.stop()
    assert not fabric.sessions


def test_several_racks_of_which_one_fails(lab):
    first, second = lab.fabric(gpus=2, drives=0), lab.fabric(gpus=2, drives=0)
    for number, block in enumerate(second.blocks.values()):
        block.uuid = f"f{number}{block.uuid[2:]}"
    client = lab.client(lab.broker(first, second))
    assert client.ask("compose", "a", gpu=3, same="zone")["nearest"] == {"gpu": 3, "nvme": 0}
    client.call("compose", "a", gpu=3)
    assert (first.attached(), second.attached()) == ({"GPU0", "GPU1"}, {"GPU0"})

    first.inject(503, path="/", times=ALWAYS)
    assert "HTTP 503" in client.call("list")["faults"][0]
    assert "cannot read a rack" in client.ask("compose", "b", gpu=2)["text"]
    client.call("compose", "b", gpu=1)
    freed = client.call("free", "a")["devices"]
    assert [row["state"] for row in freed] == ["releasing", "releasing", "free"] and "503" in freed[0]["note"]
    first.faults.clear()
    wait_until(lambda: not first.attached(), "the detach to be repeated")
    assert client.layout() == {"b": ["rack2.GPU1"]}


def test_tls_and_login(lab, tmp_path):
    certificate, key = make_certificate(tmp_path)
    fabric = lab.fabric(tls=(certificate, key))
    assert "certificate" in lab.client(lab.broker(fabric)).call("list")["faults"][0]
    assert not fabric.requests

    rejected = lab.broker(fabric, pool_ca=certificate, password="wrong-password")
    text = lab.client(rejected).ask("compose", "a", gpu=1)["text"]
    assert "--pool-credentials" in text and "wrong-password" not in text + rejected.log

    broker = lab.broker(fabric, pool_ca=certificate)
    client = lab.client(broker)
    shown = json.dumps([client.call("compose", "a", gpu=1), client.status()], ensure_ascii=False) + broker.log
    shown += "".join(path.read_text() for path in broker.folder.rglob("*.json"))
    assert fabric.attached() and not any(secret in shown for secret in (PASSWORD, *fabric.sessions.values()))


def test_link_to_another_service_is_not_followed(lab):
    fabric, bystander = lab.fabric(), lab.fabric()
    page = {"@odata.id": BLOCKS, "Members": [], "Members@odata.nextLink": bystander.url + BLOCKS}
    fabric.inject(json.dumps(page).encode(), path=BLOCKS, times=ALWAYS)
    assert "another host" in lab.client(lab.broker(fabric)).call("list")["faults"][0]
    assert not bystander.requests


def test_redirects_are_followed_only_within_the_service(lab):
    fabric, bystander = lab.fabric(gpus=1, drives=0), lab.fabric()
    client = lab.client(lab.broker(fabric))
    client.call("list")
    for redirect in [(308, BLOCKS + "/"), (301, fabric.url + BLOCKS), (302, "ResourceBlocks/"),
                     (307, fabric.url.removeprefix("http:") + BLOCKS)]:
        fabric.inject(redirect, BLOCKS)
        assert client.states() == {"GPU0": "free"} and not fabric.faults.pop()["times"]
    fabric.inject((307, "ComputerSystem.AddResourceBlock"))
    client.call("compose", "a", gpu=1)
    for location, text in (BLOCKS, "too many redirects"), (bystander.url + BLOCKS, "redirects to another host"):
        fabric.faults.clear()
        fabric.inject((308, location), BLOCKS, ALWAYS)
        wait_until(lambda text=text: text in str(client.call("list")["faults"]), text)
    assert not bystander.requests


def test_health_and_assignments_are_read_anew(lab):
    fabric = lab.fabric(drives=0)
    client = lab.client(lab.broker(fabric))
    assert set(client.states().values()) == {"free"}
    changes = {"GPU0": {"Status": {"Health": "OK", "HealthRollup": "Critical"}}, "GPU1": {"Client": "someone"},
               "GPU2": {"Pool": "Active"}, "GPU3": {"Client": USER, "Pool": "Free"},
               "GPU5/Processors/0": {"Model": "Swapped", "UUID": None},
               "GPU6/Processors/0": {"Status": {"State": "Disabled"}}}
    fabric.edit = lambda path, found: {**found, **changes.get(path.removeprefix(f"{BLOCKS}/"), {})}
    fabric.blocks["GPU4"].healthy = False  # which leaves the block's ETag as it is
    assert list(client.states().values()) == [
        "unavailable", "elsewhere", "elsewhere", "free", "unavailable", "free", "unavailable", "free"]
    client.call("compose", "a", gpu=1, model="swapped")
    client.call("attach", "a", gpu=2)
    assert fabric.attached() == {"GPU3", "GPU5", "GPU7"}


def test_other_layouts_of_a_service_and_ignored_blocks(lab):
    """Blocks in the service root, members under Links, and a drive without a serial behind a controller."""
    fabric = lab.fabric(gpus=3, drives=1, page_size=50)

    def edit(path, found):
        if path == ROOT:
            found["ResourceBlocks"] = link(BLOCKS)
            del found["CompositionService"]
        elif path == BLOCKS:
            found["Links"] = {"Members": found.pop("Members")}
        elif path == f"{BLOCKS}/GPU1":
            found["Processors"].append(link(f"{path}/Processors/1"))
        elif path == f"{BLOCKS}/NVMe0":
            found.update(Drives=[], Storage=[link(f"{path}/Storage/0")])
        elif "/Storage/" in path:
            found = {**link(path), "Drives": [link(f"{BLOCKS}/NVMe0/Drives/0")]}
        found.pop("SerialNumber", None)
        return None if path == SERVICE or "GPU2/" in path else found

    fabric.edit = edit
    broker = lab.broker(fabric)
    lab.client(broker).call("compose", "a", gpu=1, nvme=1)
    assert fabric.attached() == {"GPU0", "NVMe0"}
    assert sorted(broker.run("pool", "list").stdout.splitlines()[3:]) == [
        "Blocks ignored (neither a GPU nor an NVMe drive): CPU, CPU2",
        "Blocks ignored (several processors or drives in one block): GPU1",
        "Blocks ignored (the link to its device is broken): GPU2"]
    fabric.edit = lambda path, found: link(path) if path == BLOCKS else found
    failed = broker.run("pool", "list")
    assert failed.returncode == 1 and f"{BLOCKS}: the collection has no Members" in failed.stderr


def test_transient_faults_are_overcome(lab):
    fabric = lab.fabric(gpus=4, drives=0)
    client = lab.client(lab.broker(fabric))
    client.call("list")
    faults = [(fault, "/Actions/") for fault in (409, 412, 428, 500, 503, "drop", "lost", "garbled", b"<")]
    faults += [(fault, path) for fault in (503, "drop", b'{"Members": [', b"[]", b"{}")
               for path in (BLOCKS, f"{BLOCKS}/GPU1")]
    for fault, path in faults:
        for verb, fields, count in ("compose", {"gpu": 2}, 2), ("free", {}, 0):
            fabric.inject(fault, path, skip=1)
            client.call(verb, "a", **fields)
            assert len(fabric.attached()) == count and not fabric.faults.pop()["times"], (fault, path, verb)
    assert_accounted(client, fabric)


@pytest.mark.parametrize(("fault", "times", "cause"), [
    (409, ALWAYS, "HTTP 409"), (412, ALWAYS, "HTTP 412"), (503, ALWAYS, "HTTP 503"), (400, 1, "injected fault"),
    ("drop", ALWAYS, "Empty reply"), ("half", 1, "only in part"), ("task-fails", 1, "no free port")])
def test_failed_attach_is_rolled_back(lab, fault, times, cause):
    fabric = lab.fabric()
    client, before = lab.client(lab.broker(fabric)), fabric.layout()
    fabric.inject(fault, "AddResourceBlock", times, skip=2)
    text = client.ask("compose", "a", gpu=4)["text"]
    assert "cannot attach GPU2" in text and cause in text
    assert fabric.layout() == before
    assert_accounted(client, fabric)


def test_refused_expansion_is_read_member_by_member(lab):
    fabric = lab.fabric(gpus=2, expand=True)
    fabric.inject(507, "$expand", ALWAYS)
    lab.client(lab.broker(fabric)).call("compose", "a", gpu=2)
    assert fabric.attached() == {"GPU0", "GPU1"}


def test_step_that_hangs_times_out(lab):
    fabric = lab.fabric(gpus=2, expand=True)
    client = lab.client(lab.broker(fabric, pool_timeout=1))
    fabric.inject("hang", "AddResourceBlock", ALWAYS)
    # Under load, any other step may time out first.
    wait_until(lambda: "result" not in (reply := client.ask("compose", "a", gpu=2))
               and "cannot attach" in reply["text"] and reply["error"] == "TIMEOUT"
               and fabric.faults[0]["times"] < ALWAYS, "the attach to time out")
    wait_until(lambda: set(client.states().values()) == {"free"}, "the rollback")


def test_attach_that_takes_effect_after_the_rollback_is_undone(lab):
    fabric = lab.fabric()
    broker = lab.broker(fabric)
    fabric.inject("late", times=ALWAYS)
    assert "error" in lab.client(broker).ask("compose", "a", gpu=1)
    broker.kill()
    fabric.faults.clear()
    fabric.apply_postponed()
    assert fabric.attached()
    broker.start()
    wait_until(lambda: not fabric.attached(), "the device to be detached")


def test_changes_by_other_clients_of_the_fabric(lab):
    fabric = lab.fabric()
    client = lab.client(lab.broker(fabric))
    fabric.inject("stolen", skip=1)
    client.call("compose", "a", gpu=2)
    assert fabric.attached("other") == {"GPU1"} and client.layout() == {"a": ["GPU0", "GPU2"]}
    fabric.change("GPU0", None)
    assert_accounted(client, fabric)


def test_requests_queue_and_a_disconnect_rolls_back(lab):
    fabric = lab.fabric()
    broker = lab.broker(fabric)
    leaver, waiter, reader = (lab.client(broker) for _ in range(3))
    reached, resume = threading.Event(), threading.Event()
    fabric.observer = lambda _method, path, _stage: "/Actions/" in path and (reached.set(),
                                                                             resume.wait(DEADLINE))
    leaver.submit("compose", "a", gpu=8)
    assert reached.wait(DEADLINE)
    waiter.submit("compose", "b", gpu=8)
    wait_until(lambda: reader.call("list")["queued"] == 1, "the second request to queue")
    assert reader.states()["GPU7"] == "attaching" and len(reader.status()["devices"]) == 1
    leaver.close()
    reader.status()  # the broker has now seen the disconnect
    resume.set()
    assert "result" in waiter.expect(op="pool") and list(reader.layout()) == ["b"]
    assert_accounted(reader, fabric)


def test_nothing_is_attached_without_a_journal(lab):
    fabric = lab.fabric()
    broker = lab.broker(fabric)
    client, journal = lab.client(broker), Path(broker.data, "pool.json")
    client.call("compose", "a", gpu=1)
    journal.unlink()
    journal.mkdir()
    for verb, name, fields in ("compose", "b", {"gpu": 1}), ("free", "a", {}):
        assert "cannot write the pool's journal" in client.ask(verb, name, **fields)["text"]
    assert client.layout() == {"a": ["GPU0"]} and sum("/Actions/" in path for _, path in fabric.requests) == 1
    journal.rmdir()
    client.call("free", "a")
    assert not fabric.attached()


def snapshot_of(layout):
    return {"version": 1, "compositions": [{"name": name, "devices": ids} for name, ids in layout.items()]}


def random_layout(rng, devices):
    chosen = {device: rng.choice("abc--") for device in devices}
    return {name: ids for name in "abc" if (ids := [device for device in devices if chosen[device] == name])}


def crash_during(broker, fabric, client, rng, request):
    """Kills the broker around one of its next calls to the fabric, or else after its reply."""
    remaining, stage, delay = rng.randrange(40), rng.choice(["before", "after"]), rng.choice([0, 0.003])
    process, killed = broker.process, threading.Event()

    def kill():
        time.sleep(delay and rng.uniform(0, delay))  # reaches the points between calls
        process.kill()
        process.wait()
        killed.set()

    def observe(_method, _path, now):
        nonlocal remaining
        remaining -= now == stage
        if remaining == -1 and now == stage:
            threading.Thread(target=kill).start()
            assert delay or killed.wait(DEADLINE)

    fabric.observer = observe
    try:
        acknowledged = "result" in client.ask("apply", snapshot=request, prune=True)
    except ConnectionError:
        acknowledged = False
    fabric.observer = lambda *_: None
    process.kill()
    process.wait()
    wait_until(lambda: not fabric.connections, "the fabric to finish the last request")
    return acknowledged


@pytest.mark.timeout(900)
@pytest.mark.parametrize("crashes", quick_and_extended([10, 100], quick=[10]))
@pytest.mark.parametrize("api", ["redfish", "liqid"])
def test_crash_leaves_every_device_in_one_state(lab, api, crashes):
    """Only kills that interrupt a request count. After each, the layout is the old one or the new one."""
    fabric = lab.fabric(LiqidServer) if api == "liqid" else lab.fabric(expand=True, page_size=50)
    rng = random.Random(crashes)
    broker = lab.broker(fabric)
    client, old = lab.client(broker), {}
    devices = list(client.devices())
    while crashes:
        new = random_layout(rng, devices)
        if api == "liqid":
            fabric.shows_pending = rng.random() < 0.5
        else:
            fabric.task_polls = int(rng.random() < 0.2)
        acknowledged = crash_during(broker, fabric, client, rng, snapshot_of(new))
        crashes -= not acknowledged
        client.close()
        client = lab.client(broker.start())
        wait_until(lambda c=client: set(c.states().values()) <= {"free", "attached"}, "the recovery")
        assert client.layout() in ([new] if acknowledged else [old, new])
        assert_accounted(client, fabric)
        assert api != "liqid" or not fabric.editing
        old = client.layout()


@pytest.mark.timeout(900)
@pytest.mark.parametrize("cycles", quick_and_extended([20, 1000], quick=[20]))
def test_cycles_leave_the_pool_unchanged_and_dry_runs_predict_them(lab, cycles):
    fabric, rng = lab.fabric(expand=True, page_size=50), random.Random(cycles)
    broker = lab.broker(fabric)
    client = lab.client(broker)
    client.call("compose", "standing", devices=["GPU5"])
    client.call("compose", "a", devices=[name for name in fabric.blocks if name.startswith("NVMe")])
    client.call("free", "a")  # the pool remembers the last user of a drive

    def observe():
        return (client.call("list"), client.status()["devices"], fabric.layout(), len(fabric.sessions),
                Path(broker.data, "pool.json").read_text())

    before = observe()
    for _ in range(cycles):
        request = {"gpu": rng.randint(1, 4), "nvme": rng.randint(0, 1), "same": rng.choice([None, "switch"])}
        for verb, fields in ("compose", request), ("free", {}):
            layout = fabric.layout()
            planned = client.call(verb, "a", dry_run=True, **fields)["steps"]
            assert fabric.layout() == layout
            assert client.call(verb, "a", **fields)["steps"] == planned
            changed = {name for name, state in fabric.layout().items() if state != layout[name]}
            assert changed == {step["device"] for step in planned}
    assert observe() == before


SUSHY = """
import json, sys, sushy
from sushy.resources.compositionservice import resourceblock, resourcezone
url, user, password, authority = sys.argv[1:]
root = sushy.Sushy(url + "/redfish/v1", verify=authority, auth=sushy.auth.SessionAuth(user, password))
service = root.get_composition_service()
# The properties service.resource_blocks and service.resource_zones of sushy 5.14 fail with any service.
blocks = resourceblock.ResourceBlockCollection(root._conn, service.json["ResourceBlocks"]["@odata.id"])
zones = resourcezone.ResourceZoneCollection(root._conn, service.json["ResourceZones"]["@odata.id"])
print(json.dumps({
    "blocks": {block.identity: block.composition_status.composition_state.value
               for block in blocks.get_members()},
    "zones": [len(zone.links.resource_blocks) for zone in zones.get_members()],
    "systems": [system.hostname for system in root.get_system_collection().get_members()]}))
"""


@pytest.mark.extended
def test_sushy_reads_the_test_server(lab, tmp_path):
    certificate, key = make_certificate(tmp_path)
    fabric = lab.fabric(page_size=50, tls=(certificate, key))  # sushy reads only the first page
    lab.client(lab.broker(fabric, pool_ca=certificate)).call("compose", "a", devices=["GPU3", "NVMe0"])
    command = [REPO / "build/venv-pool/bin/python", "-c", SUSHY, fabric.url, USER, PASSWORD, certificate]
    seen = json.loads(subprocess.check_output(command, env={"no_proxy": "*", "PYTHONUTF8": "1"},
                                              timeout=DEADLINE))
    composed = {"CPU", "CPU2", "GPU3", "NVMe0"}
    assert seen["blocks"] == {name: "Composed" if name in composed else "Unused" for name in fabric.blocks}
    assert seen["zones"] == [12] and seen["systems"] == ["other.test", "host.test"]
