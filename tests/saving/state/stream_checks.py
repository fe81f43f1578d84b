"""Checks of the standard library's readers. test_stream_readers.py runs each in a kernel's Python."""

import bz2
import gzip
import io
import itertools
import lzma
import os
import random
import sys
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path

import reitos.state
from reitos.state.objects import folder_walks

RANDOM = random.Random(0)
TEXT = "".join(RANDOM.choices(["a", "é", "日本", "\n", "\r\n", "\r"], [40, 9, 9, 1, 1, 1], k=30_000))


def copied(value, meanwhile=lambda: None):
    """Returns what a restore makes of the value, or the reason why there is none."""
    namespace = {"__name__": "__main__"}
    with tempfile.TemporaryFile() as image:
        how, why = reitos.state.save({**namespace, "value": value}, image.fileno())["value"]
        if how == "exact":
            meanwhile()
            how, why = reitos.state.load(image.fileno(), namespace)["value"]
    return namespace["value"] if how == "exact" else why


def skip(iterator, count):
    for _ in itertools.islice(iterator, count):
        pass


def check_text():
    """Each newline mode and kind of decoder, also where a chunk ends inside a character or a CRLF."""
    for encoding, newline in itertools.product(("utf-8", "utf-16", "utf-8-sig", "shift_jis", "latin-1"),
                                               (None, "", "\n", "\r\n")):
        for text in TEXT, "x\n" + "y" * 8189 + "\r\nz\n", "x\n" + "y" * 8189 + "日\nz":
            Path("a.gz").write_bytes(gzip.compress(text.encode(encoding, "replace"), 1))
            for lines, is_loop in (0, True), (1, True), (300, True), (300, False), (9999, True):
                with gzip.open("a.gz", "rt", encoding=encoding, newline=newline) as file:
                    skip(file if is_loop else iter(file.readline, ""), lines)
                    once = copied(file)
                    first = next(once, "")
                    with once, copied(once) as twice:
                        assert [first, *twice] == [next(file, ""), *file], (encoding, newline, lines)
                        assert (twice.name, twice.encoding) == ("a.gz", encoding)


def check_compressed():
    data = TEXT.encode()
    for module, position in itertools.product((gzip, bz2, lzma), (0, 1, 20_000, len(data))):
        Path("a").write_bytes(module.compress(data[:9]) + module.compress(data[9:]))
        for source in "a", open("a", "rb"), io.BytesIO(Path("a").read_bytes()):
            file = module.open(source)
            file.read(position)
            restored = copied(file)
            assert (type(restored), restored.tell()) == (type(file), position)
            assert restored.read() == file.read() == data[position:]
            inner = restored.fileobj if module is gzip else restored._fp
            restored.close()
            assert inner.closed == (source == "a")


def check_archives():
    data = TEXT.encode()
    Path("member").write_bytes(data)
    for kind in "", "gz", "xz":
        with tarfile.open("a.tar", f"w:{kind}") as archive:
            archive.add("member", "first"), archive.add("member", "second")
        for mode, is_given in itertools.product(("r", "r|*", f"r|{kind}"), (False, True)):
            archive = tarfile.open("a.tar", mode, open("a.tar", "rb") if is_given else None)
            members = iter(archive)
            member = archive.extractfile(next(members))
            member.read(5)
            archive, members, member = copied((archive, members, member))
            assert (member.tell(), member.read()) == (5, data[5:]), (kind, mode)
            assert [(each.name, archive.extractfile(each).read()) for each in members] == [("second", data)]
    for method, position in itertools.product((zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED), (0, 5, len(data))):
        with zipfile.ZipFile("a.zip", "w", method) as archive:
            archive.write("member")
        member = zipfile.ZipFile("a.zip").open("member")
        member.read(position)
        assert copied(member).read() == data[position:]


def check_refusals():
    first, second = bz2.compress(b"first"), bz2.compress(b"other")
    Path("a.bz2").write_bytes(first + second)
    source = open("a.bz2", "rb")
    source.seek(len(first))
    assert "does not start at the beginning" in copied(bz2.open(source))
    assert "a.bz2 was changed" in copied(bz2.open("a.bz2"), lambda: Path("a.bz2").write_bytes(second + first))
    assert "open file" in copied(gzip.open("written.gz", "wt"))
    assert "open file" in copied(tarfile.open("written.tar", "w|").fileobj)
    assert "open file" in copied(gzip.open(open(os.pipe()[0], "rb")))


def check_folders():
    for index in range(2000):  # more than the C library reads at once
        path = Path(f"flat/{index:030}" if index > 20 else f"tree/{index % 3}/{index % 2}/{index}")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    folder_walks.unchanged_since = time.time() + 1
    for path, count in itertools.product(("flat", b"flat/", Path("flat").absolute()), (0, 1, 1500, 2000)):
        scan = os.scandir(path)
        skip(scan, count)
        restored = copied(scan)
        assert type(restored) is type(scan)
        assert [entry.path for entry in restored] == [entry.path for entry in scan], (path, count)
    entries = list(os.scandir("tree"))
    assert [(x.path, x.is_dir()) for x in copied(entries)] == [(x.path, True) for x in entries]
    for walk in os.walk("tree"), os.walk("tree", topdown=False), Path("tree").rglob("*"):
        skip(walk, 3)
        restored = copied(walk)
        assert not isinstance(restored, str), restored
        assert list(restored) == list(walk)
    with os.scandir("tree") as scan:
        assert "their order have changed" in copied(scan, Path("tree/new").touch)
        folder_walks.unchanged_since = 0
        assert "has changed during the run" in copied(scan)


if __name__ == "__main__":
    globals()[f"check_{sys.argv[1]}"]()
