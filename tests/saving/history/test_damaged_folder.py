"""A damaged data folder is reported, loses nothing more, and can be repaired."""

import json
import os
import random
import re
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cluster import Etcd
from daemon import BUILD
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

OLDER = "These are older values"


def store(d, *words, rc=0):
    done = subprocess.run([BUILD / "reitos", "store", *words, "--data", d.data], cwd=d.root, env=d.env,
                          capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert rc is None or done.returncode == rc, done.stdout + done.stderr
    return done.stdout + done.stderr


def session(d, *cells, name="a.ipynb"):
    """Runs cells and stops the server. Returns their output and notices."""
    if d.process.poll() is not None:
        d.start()
    nb = Notebook(d, name, create=not Path(d.root, name).exists())
    results = [nb.c.execute(cell) for cell in cells]
    assert d.stop() == 0
    return "".join(r.text for r in results), "\n".join(map(nb.shown, results))


def repair(d):
    """Afterwards verify passes, and a second repair changes nothing."""
    report = store(d, "repair")
    store(d, "verify")
    assert "Nothing to repair" in store(d, "repair")
    return report


def edit_index(d, statement):
    with closing(sqlite3.connect(Path(d.data, "meta.db"))) as database, database:
        assert database.execute(statement).rowcount > 0


def packs(d):
    return sorted(Path(d.data, "store/packs").glob("*.pack"))


def cut(path, count):
    os.truncate(path, path.stat().st_size - count)


@pytest.fixture
def d(daemon_factory):
    return daemon_factory(spares=0, preload="json", save_every_cell=True)


@pytest.mark.parametrize("loss", ["deleted", "older", "foreign", "before the upgrade"])
def test_nothing_is_collected_with_another_index(d, daemon_factory, loss):
    index = Path(d.data, "meta.db")
    session(d, "x = 1")
    older = index.read_bytes()
    session(d, "x = 2")
    if loss == "older":
        index.write_bytes(older)
    elif loss == "foreign":
        other = daemon_factory(spares=0, zygote=False)
        session(other, "z = 1")
        shutil.copy(Path(other.data, "meta.db"), index)
    else:
        index.unlink()
    if loss == "before the upgrade":
        Path(d.data, "store/identity").unlink()
    before = {pack: pack.read_bytes() for pack in packs(d)}

    _, notices = session(d, "y = 3", name="b.ipynb")
    assert "meta.db was lost or replaced" in notices and "reitos store repair" in notices
    assert "reitos store repair" in d.log
    d.start()  # although the new index has versions by now
    assert "reitos store repair" in store(d, "gc", "--exact", rc=1)
    assert d.stop() == 0
    assert {pack: pack.read_bytes() for pack in before} == before
    assert "meta.db was lost or replaced" in store(d, "verify", rc=1)

    report = repair(d)
    assert "Recovered" in report and "a.ipynb" in report
    d.start()
    assert "stop it" in store(d, "repair", rc=3)
    store(d, "gc", "--exact")
    text, notices = session(d, "print(x)")
    assert text == "2\n" and "repair" not in notices
    assert session(d, "print(y)", name="b.ipynb")[0] == "3\n"


@pytest.mark.parametrize("loss, meanwhile, resumed, advice", [
    ("deleted", "x", 3, None), ("deleted", "x = 9", 9, r"store attach (\w+)"),
    ("older", "x = 9", 9, r"(%reitos checkout \d+)")])
def test_work_after_the_loss_is_kept_beside_what_is_recovered(d, loss, meanwhile, resumed, advice):
    index = Path(d.data, "meta.db")
    session(d, "x = 1")
    older = index.read_bytes()
    session(d, "x = 2", "x = 3")
    index.write_bytes(older if loss == "older" else b"")
    session(d, meanwhile)
    report = repair(d)
    assert session(d, "print(x)")[0] == f"{resumed}\n"
    if loss == "older":
        assert session(d, re.search(advice, report)[1], "print(x)")[0].endswith("3\n")
    elif advice:
        store(d, "attach", re.search(advice, report)[1], "a.ipynb")
        assert session(d, "print(x)")[0] == "3\n"


def test_a_savepoint_is_recovered_after_a_crash(daemon_factory):
    d = daemon_factory(spares=0, preload="json", autosave_interval=1)
    nb = Notebook(d)
    nb.c.execute_async("import os, time\ntoken = os.urandom(8).hex()\nopen('tokens', 'a').write(token)\n"
                       "while not os.path.exists('go'):\n    time.sleep(0.01)\nprint(token)")
    wait_until(lambda: nb.log()["count"], "a savepoint")
    d.lose()
    for file in Path(d.data).glob("meta.db*"):
        file.unlink()
    repair(d)
    Path(d.root, "go").touch()
    token = Path(d.root, "tokens").read_text()
    assert token in session(d, "%reitos continue")[0]


@pytest.mark.parametrize("key", ["version/%2", "lineage/%", "file/%"])
def test_a_malformed_record_is_rebuilt_and_kept(d, key):
    session(d, "x = 1", "x = 2")
    edit_index(d, f"UPDATE kv SET value = CAST('{{oops' AS BLOB) WHERE CAST(key AS TEXT) LIKE '{key}'")
    assert "is malformed" in store(d, "verify", rc=1)
    repair(d)
    assert "\t{oops\n" in next(Path(d.data).glob("replaced/*/records.tsv")).read_text()
    assert session(d, "print(x)")[0] == "2\n"


def test_tags_are_salvaged_from_a_damaged_index(d):
    session(d, "x = 1", "%reitos tag first", "x = 2")
    edit_index(d, "INSERT INTO kv VALUES (CAST('zzz' AS BLOB), zeroblob(50000), 1)")
    index = Path(d.data, "meta.db")
    cut(index, 20000)
    damaged = index.read_bytes()
    assert "meta.db is damaged" in store(d, "verify", rc=1)
    repair(d)
    assert next(Path(d.data).glob("replaced/*/meta.db")).read_bytes() == damaged
    assert session(d, "%reitos checkout first", "print(x)")[0].endswith("1\n")


def test_verify_passes_a_pruned_store(d):
    """The second pack stays, with dead chunks that refer to the first."""
    session(d, "import os; old = os.urandom(1 << 20)")
    session(d, "x = 1", "del old; new = os.urandom(1 << 20)")
    edit_index(d, "DELETE FROM kv WHERE CAST(key AS TEXT) GLOB 'version/*/000000000[12]'")
    first, second = packs(d)
    d.start()
    store(d, "gc")
    assert not first.exists() and second.exists()
    assert "no errors" in store(d, "verify")
    assert "no errors" in store(d, "verify", Path(d.data, "store"))


def test_a_lost_index_with_a_mirror(d):
    d.options["mirror"] = Path(d.home, "shared")
    session(d, "x = 1", "%reitos tag first", "x = 2")
    cut(Path(d.data, "meta.db"), 5000)
    repair(d)
    text, _ = session(d, "print(x)", "%reitos checkout first", "print(x)")
    assert text.startswith("2\n") and text.endswith("1\n")
    assert len(json.loads(store(d, "du", "-o", "json"))["histories"]) == 1


def test_a_lost_index_in_etcd(d):
    with closing(Etcd()) as etcd:
        assert d.stop() == 0
        shutil.rmtree(d.data)
        d.options["meta"] = f"{etcd.url}/first"
        session(d, "x = 1")
        d.options["meta"] = d.env["REITOS_META"] = f"{etcd.url}/empty"
        assert "etcd was lost or replaced" in store(d, "verify", rc=1)
        repair(d)
        assert session(d, "print(x)")[0] == "1\n"


def test_verify_passes_after_a_deletion(d):
    session(d, "import os; kept = os.urandom(1 << 20)", name="b.ipynb")
    session(d, "x = 1")
    store(d, "delete", "a.ipynb")  # the index no longer has a record of its last revision
    assert json.loads(store(d, "verify", "-o", "json"))["faults"] == []
    assert "Nothing to repair" in store(d, "repair")
    assert not Path(d.data, "replaced").exists()


def test_a_new_pack_does_not_get_the_index_of_a_deleted_one(d):
    session(d, "x = 1")
    packs(d)[-1].unlink()
    nb = Notebook(d.start(), create=False)
    nb.run("x = 2")
    nb.calm()
    d.lose()
    assert session(d, "print(x)")[0] == "2\n"


def test_saving_recovers_after_the_data_folder_is_deleted(d):
    nb = Notebook(d)
    nb.run("x = 1")
    nb.calm()
    with d.halted():
        shutil.rmtree(d.data)
    wait_until(Path(d.data, "run/reitosd.json").exists, "the daemon's return")
    nb.run("y = 2")
    pid = nb.pid()
    nb.calm()
    nb.kill(pid)
    # Without its deleted mark, the shim cannot know that the old process never started a request.
    wait_until(lambda: nb.model()["pid"] not in (pid, 0), "the next process")
    assert nb.text("print(x, y)") == "1 2"
    other = Notebook(d, "b.ipynb")
    other.run("z = 3")
    other.calm()
    assert "stop it" in store(d, "repair", rc=3)
    wait_until(Path(d.data, "run/shim.sock").exists, "the shim's return")
    assert d.stop() == 0
    repair(d)
    assert session(d, "print(x, y)")[0] == "1 2\n"
    assert session(d, "print(z)", name="b.ipynb")[0] == "3\n"


def test_a_store_without_an_identity_gets_one(d):
    session(d, "x = 1")
    identity = Path(d.data, "store/identity")
    identity.unlink()
    text, notices = session(d, "print(x)")
    assert text == "1\n" and "repair" not in notices and identity.exists()
    d.start()
    store(d, "gc")


def test_a_resume_falls_back_until_the_state_changes(d):
    session(d, "x = 1")
    session(d, "x = 2")
    cut(packs(d)[-1], 300)
    d.options["always_resume"] = True
    Notebook(d.start(), create=False)  # nobody sees this kernel's notice
    wait_until(lambda: "an earlier one is restored" in d.log, "the restore")
    assert d.stop() == 0
    text, notices = session(d, "x += 10; print(x)")
    assert text == "11\n" and f"{OLDER}, from version 1: version 2 is damaged" in notices
    assert "not saved" not in notices
    text, notices = session(d, "print(x)")
    assert text == "11\n" and OLDER not in notices and "Another kernel" not in notices


@pytest.mark.parametrize("first, expected", [("big = b'1'", "1 True\n"), ("pass", "2 False\n")])
def test_a_lost_variable_is_worth_going_back_only_if_it_existed(d, first, expected):
    session(d, f"import os; x = 1; {first}")
    session(d, "big = os.urandom(5000); open('big', 'wb').write(big)", "x = 2")
    pack, big = packs(d)[-1], Path(d.root, "big").read_bytes()
    pack.write_bytes(pack.read_bytes().replace(big[:100], bytes(100)))
    text, notices = session(d, "print(x, 'big' in dir())")
    assert text == expected
    assert (OLDER if "True" in expected else "Not restored: big") in notices


# ---- every kind of file ----

SEED = int(os.environ.get("DAMAGE_SEED", "1"))
ROUNDS = int(os.environ.get("DAMAGE_ROUNDS", "0"))  # more, each with one file and a kind of damage
DAMAGES = {
    "deleted": lambda path, rng: path.unlink(),
    "emptied": lambda path, rng: os.truncate(path, 0),
    "truncated": lambda path, rng: os.truncate(path, rng.randrange(path.stat().st_size or 1)),
}
HOLD_VERSIONS = ["meta.db", "meta.db-wal", "store/format", "store/packs/*.pack"]
STEP = "import random; step = {0}; data = random.Random({0}).randbytes(100_000)"
CHECK = "import random; assert data == random.Random(step).randbytes(100_000); print(step)"
LAST_STEP = 3


def kind_of(path):
    return re.sub(r"[0-9a-f]{8}[0-9a-f-]*|\d{4}-\d\d", "*", str(path))


def resume(d):
    """The step that the notebook resumes with, or 0. Anything but the last comes with a message."""
    logged = len(d.log)
    try:
        d.start()
    except AssertionError:
        if "cookie_secret is damaged: delete it" in d.log[logged:]:
            Path(d.data, "cookie_secret").unlink()
            return resume(d)
        assert "reitos store repair" in d.log[logged:]
        return 0
    text, notices = session(d, CHECK)
    step = int(text or 0)
    assert step == LAST_STEP or re.search(
        f"{OLDER}|reitos store repair|could not be restored|Not restored", notices + d.log[logged:]), notices
    return step


class Crashed:
    """A data folder after a clean stop and a crash, so that it has every kind of file."""

    def __init__(self, d):
        self.d, self.data, self.copy = d, Path(d.data), Path(d.home, "copy")
        session(d, STEP.format(1))
        nb = Notebook(d.start(), create=False)
        for step in range(2, LAST_STEP + 1):
            nb.run(STEP.format(step))
        nb.calm()
        d.lose()
        self.snapshot(self.copy)
        self.kinds = {}
        for path in sorted(self.copy.rglob("*")):
            if path.is_file():
                name = path.relative_to(self.copy)
                self.kinds.setdefault(kind_of(name), []).append(name)

    def snapshot(self, to):
        shutil.rmtree(to, ignore_errors=True)
        subprocess.run(["cp", "-a", self.data, to], check=True)

    def restore(self, source):
        shutil.rmtree(self.data)
        subprocess.run(["cp", "-a", source, self.data], check=True)

    def check(self, kinds, damage, rng):
        self.restore(self.copy)
        for kind in kinds:
            path = rng.choice(self.kinds[kind])
            print(damage, path)
            DAMAGES[damage](self.data / path, rng)
        damaged = Path(self.d.home, "damaged")
        self.snapshot(damaged)
        without_repair = resume(self.d)
        self.restore(damaged)
        verdict = store(self.d, "verify", rc=None)
        assert without_repair == LAST_STEP or "reitos store repair" in verdict
        repair(self.d)
        assert resume(self.d) >= (without_repair if "store/packs/*.pack" in kinds else LAST_STEP)


@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_to_each_kind_of_file(d, damage):
    """Files that hold versions are damaged one at a time, and the others all at once."""
    folder, rng = Crashed(d), random.Random(f"{SEED} {damage}")
    assert {*HOLD_VERSIONS, "store/identity", "store/packs/*.idx", "cookie_secret"} <= folder.kinds.keys()
    for kind in HOLD_VERSIONS:
        folder.check([kind], damage, rng)
    folder.check([kind for kind in folder.kinds if kind not in HOLD_VERSIONS], damage, rng)
    for _ in range(ROUNDS):
        folder.check([rng.choice(list(folder.kinds))], damage, rng)
