"""Which files travel through a mirror, and where a manifest may put them."""

import os
import sys

import pytest

from daemon import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.carry import contents  # noqa: E402
from reitos.carry.arrival import Arrival, exclusive  # noqa: E402
from reitos.carry.manifest import FILE, LINK, Item, Manifest  # noqa: E402
from reitos.carry.origin import Origin  # noqa: E402
from reitos.carry.path_rules import PathRules  # noqa: E402
from reitos.carry.selection import Choice  # noqa: E402

MIB = 1 << 20


@pytest.fixture
def work(tmp_path, monkeypatch):
    (tmp_path / "home/work").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "home/work")
    return tmp_path / "home/work"


def stored(path, window=MIB):
    source = contents.FileSource(str(path), path.stat())
    return b"".join(source.read(at, min(window, source.size - at)) for at in range(0, source.size, window))


def arrive(work, items, content, history="a", time_ns=10, removed=(), machine="first"):
    (source := work.parent / "source").write_bytes(content)
    data = work.parent / "data"
    arrival = Arrival(str(data / "carried" / history), PathRules(str(work), str(data)), items,
                      lambda: [stored(source)] * len(items))
    with exclusive(str(data / "carried" / history)):
        arrival.run(Manifest(Origin("t", str(work), "1"), time_ns, items, {}, {}, list(removed), machine))
    return arrival


def test_no_path_escapes(work, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (work / "mine").symlink_to(outside)
    paths = [f"{work}/../../outside/a", f"{work}/mine/a", f"{work}/theirs/a", "relative", f"{work}/a\0b",
             f"{work.parent}/.bashrc", f"{work.parent}/.ssh/authorized_keys", f"{work}/.git/hooks/pre-commit",
             f"{work}/.env", f"{work.parent}/data/meta.db", f"{work}/env/site-packages/a.pth"]
    link = Item(f"{work}/theirs", LINK, 0o777, len(str(outside)), 1, str(outside))
    arrival = arrive(work, [link, *(Item(path, FILE, 0o644, 1, 1) for path in paths)], b"x")
    assert arrival.failures.keys() == set(paths) and arrival.placed == [link.path]
    assert not os.listdir(outside) and sorted(os.listdir(work.parent)) == ["data", "source", "work"]
    assert not PathRules(str(work), "/data").may_travel("/etc/cron.d/a")


def test_only_an_unchanged_file_of_an_earlier_arrival_is_replaced(work):
    def bring(content, time_ns):
        return arrive(work, [Item(f"{work}/{name}", FILE, 0o4755, len(content), time_ns) for name in "ab"],
                      content)

    bring(b"second", 2)
    assert (work / "a").stat().st_mode & 0o7777 == 0o755
    (work / "b").write_text("edited")
    arrival = bring(b"first", 1)
    assert arrival.conflicts == [f"{work}/b"]
    assert {path.name: path.read_text() for path in work.rglob("*") if path.is_file()} == {
        "a": "first", "a.after-savepoint": "second", "b": "edited"}


def test_only_a_file_that_the_run_has_since_removed_is_deleted(work):
    """A later version also lacks files that are over the limit, and all of them if the run has started over."""
    items = [Item(f"{work}/{name}", FILE, 0o644, 1, 5) for name in ("removed", "unlisted")]
    arrive(work, items, b"x")
    arrive(work, [], b"", time_ns=4, removed=[items[0].path])
    assert len(os.listdir(work)) == 2
    arrive(work, [], b"", removed=[items[0].path])
    assert os.listdir(work) == ["unlisted"]


@pytest.mark.parametrize("time_ns", [1, 3])
def test_file_of_a_run_from_another_machine_is_a_conflict(work, time_ns):
    arrive(work, [Item(f"{work}/model", FILE, 0o644, 1, 2)], b"a")
    arrival = arrive(work, [Item(f"{work}/model", FILE, 0o644, 1, time_ns)], b"b", "b", machine="second")
    assert arrival.conflicts == [f"{work}/model"] and (work / "model").read_text() == "a"


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_newest_version_among_ranks_wins(work, order):
    for size in order:
        arrival = arrive(work, [Item(f"{work}/log", FILE, 0o644, size, size)], b"x" * size, history=str(size))
        assert not arrival.conflicts and not arrival.failures
    assert {path.name: path.read_text() for path in work.iterdir()} == {"log": "xx"}


@pytest.mark.parametrize("size", [0, 1, 5, 7, 8, 9, 16])
def test_content_at_the_edges_of_windows(work, size):
    (work / "a").write_bytes(content := bytes(range(size)))
    assert contents.unwrap(stored(work / "a", 8), size) == content


@pytest.mark.parametrize("change", ["append", "truncate", "remove", "overwrite", "overwrite with more"])
def test_file_that_changes_while_it_is_saved(work, change):
    (path := work / "a").write_bytes(b"12345678")
    os.utime(path, (1, 1))
    source = contents.FileSource(str(path), path.stat())
    source.note_checksum()
    start = source.read(0, 4)
    if change == "remove":
        path.unlink()
    else:
        path.write_bytes({"append": b"123456789", "truncate": b"1", "overwrite": b"abcdefgh",
                          "overwrite with more": b"abcdefghi"}[change])
    copy = start + source.read(4, source.size - 4)
    if change == "append":
        assert contents.unwrap(copy, 8) == b"12345678"
    else:
        with pytest.raises(ValueError, match="changed or unreadable"):
            contents.unwrap(copy, 8)


@pytest.mark.parametrize("offset", [0, MIB // 2, MIB - 1], ids=["header", "middle", "closing bracket"])
def test_file_that_is_edited_and_extended_before_it_is_read(work, offset):
    (path := work / "a").write_bytes(bytes(MIB))
    source = contents.FileSource(str(path), path.stat())
    source.note_checksum()
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), b"x", offset)
        os.pwrite(file.fileno(), b"another record", MIB)
    with pytest.raises(ValueError, match="changed or unreadable"):
        contents.unwrap(source.read(0, source.size), MIB)


def test_large_log_is_whole_from_the_save_after_it_first_grew(work, monkeypatch):
    def save(has_grown):
        source = contents.FileSource(str(path), path.stat(), has_grown)
        source.note_checksum()
        with path.open("ab") as file:
            file.write(b"+")
        return source, source.read(0, source.size)

    monkeypatch.setattr(contents, "NOTED_BYTES_MAX", 3)
    (path := work / "log").write_bytes(b"1234")
    source, copy = save(False)
    with pytest.raises(ValueError, match="changed or unreadable"):
        contents.unwrap(copy, 4)
    assert contents.unwrap(save(source.has_grown)[1], 5) == b"1234+"


def test_names_of_credentials(work, monkeypatch):
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", "project-1.json")
    rules = PathRules(str(work), "/data")
    rules.read_environment()
    secret = ".env.local a.env .netrc token hf_token.txt client_secret_1.json a.pem project-1.json .aws/config"
    plain = "tokenizer.json added_tokens.json special_tokens_map.json token_counts.json keys.npy env.yml"
    found = [name for name in f"{secret} {plain}".split() if rules.is_credential(f"{work}/{name}")]
    assert found == secret.split()


@pytest.mark.parametrize("text, is_withheld", [
    ("aws_secret_access_key = @", True), ('{"SecretAccessKey": "@"}', True), ("WANDB_API_KEY=@", True),
    ("api_key = read_the_key_from_the_vault()", False), ("secret_key = os.environ['S3']", False)])
def test_key_without_a_known_format(work, text, is_withheld):
    (work / "a").write_text(text.replace("@", "a1" * 20))
    assert (stored(work / "a")[-contents.TRAILER.size] == contents.SECRET) == is_withheld


def test_newest_checkpoints_and_no_part_of_a_data_set():
    def status(size, time_ns=0, kind=0o100000):
        return os.stat_result((kind, 0, 0, 1, 0, 0, size, 0, 0, 0), {"st_mtime_ns": time_ns})

    files = {f"/w/out/step-{step}/model": status(400 * MIB, step) for step in range(4)}
    files |= {f"/w/data/{number}.jpg": status(MIB) for number in range(2000)}
    files |= {"/w/out": status(0, kind=0o040000), "/w/out/metrics.csv": status(1), "/w/data/log": status(1)}
    choice = Choice(files, {"/w/data/log"}, {"/w"}, 1024 * MIB)
    assert choice.left == ["/w/out/step-1/model", "/w/out/step-0/model", "/w/data"]
    assert len(choice.chosen) == 5 and "/w/data/log" in choice.chosen


def test_damaged_manifests():
    manifest = Manifest(Origin("t", "/w", "1"), 1, [Item("/w/\udcff", FILE, 0o644)], {"/w/a": "why"},
                        {"torch": ("2.9", True)})
    text = manifest.encode()
    assert Manifest.decode(text) == manifest
    for damaged in [text[:-1], "[]", b"", None, text.replace("420", '"420"'), text.replace("true", "[]")]:
        with pytest.raises(ValueError, match="."):
            Manifest.decode(damaged)
