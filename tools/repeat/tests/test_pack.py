"""`reitos pack` and `reitos unpack`."""

import gzip
import hashlib
import json
import os
import shutil
import subprocess
import zipfile

import nbformat
import pytest
from cli import BUILD, PYTHON, Cli, code, text_of

NOBODY = 65534
UNUSED_FOLDERS = "lab jupyterlab tests scipy sklearn pandas numpy matplotlib fontTools pip typeshed".split()
CELLS = [
    "import glob, helper\nfrom concurrent.futures import ProcessPoolExecutor",
    "names = sorted(glob.glob('data/*.txt'))\ndef load(name): return helper.double(int(open(name).read()))",
    "with ProcessPoolExecutor(2) as pool:\n    values = list(pool.map(load, names))",
    "with open('total.txt', 'w') as file:\n    file.write(str(sum(values)))\nprint(values)",
]
FILES = {"helper.py": "def double(x): return 2 * x", "data/a.txt": "1", "data/é b.txt": "2", "data/README": ""}


def record(cli, cells, files):
    for name, text in files.items():
        (cli.work / name).parent.mkdir(exist_ok=True)
        (cli.work / name).write_text(text)
    cli.notebook("n.ipynb", *(code(source, id=f"c{i}") for i, source in enumerate(cells)))
    cli("repeat", "n.ipynb", "-o", "out.ipynb")


def members_of(path):
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


@pytest.fixture(scope="module")
def author():
    cli = Cli()
    try:
        record(cli, CELLS, FILES)
        cli("pack", "n.ipynb", "-o", "p.ipynb")
        yield cli
    finally:
        cli.close()


@pytest.fixture
def cli(author):
    """A colleague who has received the package."""
    cli = Cli()
    for name in "p.ipynb", "p.reitos":
        shutil.copy(author.work / name, cli.work)
    yield cli
    cli.close()


def link_or_copy(source, target):
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)


@pytest.mark.skipif(os.getuid() != 0, reason="switching users needs root")
def test_package_repeats_under_another_uid_home_and_path(cli):
    nbformat.validate(cli.read("p.ipynb"))
    # The other user may be unable to enter the parents of the build tree.
    programs = cli.home / "programs"
    shutil.copytree(BUILD / "python", programs / "python", ignore=shutil.ignore_patterns("*.p"))
    shutil.copytree(
        PYTHON.parents[1],
        programs / "venv",
        symlinks=True,
        copy_function=link_or_copy,
        ignore=shutil.ignore_patterns(*UNUSED_FOLDERS),
    )
    for path in BUILD / "reitos", BUILD / "reitos-shim", *BUILD.glob("libreitos-*.so"):
        link_or_copy(path, programs / path.name)
    for path in cli.home, cli.work, *cli.work.iterdir():
        os.chown(path, NOBODY, NOBODY)
    cli.env.update(REITOS_PYTHON=str(programs / "venv/bin/python"), USER="nobody", PATH="/usr/bin:/bin")
    colleague = dict(user=NOBODY, group=NOBODY, extra_groups=[], executable=programs / "reitos")

    def repeat():
        report = cli("repeat", "other/place/n.ipynb", "-o", "out.ipynb", **colleague).err
        cells = cli.read("out.ipynb")["cells"]
        return [cell["metadata"]["reitos"]["reused"] for cell in cells], text_of(cells[-1]), report

    cli("unpack", "p.ipynb", "other/place", "--trust", **colleague)
    folder = cli.work / "other/place"
    assert "ipykernel==" in (folder / "reitos-package/requirements.txt").read_text()
    assert repeat()[:2] == ([True] * 4, "[2, 4]\n")
    assert ((folder / "total.txt").read_text(), (folder / "total.txt").stat().st_uid) == ("6", NOBODY)
    (folder / "data/a.txt").write_text("5")
    reused, text, report = repeat()
    assert (reused, text) == ([True, True, False, False], "[10, 4]\n") and "reused 1 of 2 tasks" in report


def test_checkpoints_need_trust_and_inspection_runs_nothing(cli):
    (cli.work / "zipfile.py").write_text("raise SystemExit('ran code from the current folder')")
    summary = json.loads(cli("unpack", "p.reitos", "--list", "--json").out)
    assert (summary["inputs"], summary["checkpoints"], summary["tasks"]) == (sorted(FILES), 4, 2)
    assert not (cli.work / "p").exists()
    assert "--trust" in cli("unpack", "p.ipynb").out
    assert (cli.work / "p/helper.py").exists() and not cli.data.exists()
    assert "already exists" in cli("unpack", "p.ipynb", "--trust", rc=1).err


def rebuild(cli, added=None, **fields):
    """Writes a package with valid checksums but other members or manifest fields."""
    members, notebook = members_of(cli.work / "p.reitos"), cli.read("p.ipynb")
    manifest = json.loads(members["manifest.json"]) | fields
    for name, data in (added or {}).items():
        members[name] = data
        manifest["members"][name] = dict(
            size=len(data), sha256=hashlib.sha256(data).hexdigest(), executable=False
        )
    with zipfile.ZipFile(cli.work / "p.reitos", "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in (members | {"manifest.json": json.dumps(manifest)}).items():
            archive.writestr(name, data)
    data = (cli.work / "p.reitos").read_bytes()
    notebook["metadata"]["reitos"]["package"].update(size=len(data), sha256=hashlib.sha256(data).hexdigest())
    (cli.work / "p.ipynb").write_text(json.dumps(notebook))


def edit(path, change):
    path.write_bytes(change(path.read_bytes()))


OUTSIDE = "path outside its folder"
BAD_PACKAGES = {
    "truncated": (lambda c: edit(c.work / "p.reitos", lambda b: b[:-9]), "is truncated"),
    "damaged": (lambda c: edit(c.work / "p.reitos", lambda b: b"X" + b[1:]), "wrong checksum"),
    "missing": (lambda c: (c.work / "p.reitos").unlink(), "p.reitos is missing"),
    "truncated notebook": (lambda c: edit(c.work / "p.ipynb", lambda b: b[:99]), "p.ipynb is damaged"),
    "edited": (lambda c: edit(c.work / "p.ipynb", lambda b: b.replace(b"sum(", b"max(")), "changed after"),
    "newer": (lambda c: rebuild(c, format=2), "newer format 2"),
    "oversized": (lambda c: rebuild(c, {"files/zeros": bytes(2 << 20)}), "too large"),
    "parent": (lambda c: rebuild(c, {"files/../../x": b""}), OUTSIDE),
    "absolute": (lambda c: rebuild(c, notebook=str(c.home / "x")), OUTSIDE),
    "folder": (lambda c: rebuild(c, folders=["../x"]), OUTSIDE),
    "output": (lambda c: rebuild(c, {"cache/records/a/b.json": b'{"files": {"~/x": {}}}'}), OUTSIDE),
    "working folder": (lambda c: rebuild(c, working_folder=".."), OUTSIDE),
    "output above": (lambda c: rebuild(c, {"cache/records/a/b.json": b'{"files": {"../x": {}}}'}), OUTSIDE),
    "collision": (lambda c: rebuild(c, {"files/n.ipynb": b""}), "File exists"),
}


@pytest.mark.parametrize("name", BAD_PACKAGES)
def test_bad_package_is_refused_and_writes_nothing(cli, name):
    spoil, message = BAD_PACKAGES[name]
    spoil(cli)
    before = set(cli.home.rglob("*"))
    assert message in cli("unpack", "p.ipynb", "a/b", "--trust", "--max-size", 1, rc=1).err
    assert set(cli.home.rglob("*")) == before


def test_random_damage_is_refused_or_harmless(cli):
    """The outer checksum is recomputed, so that the damage reaches the ZIP reader."""
    script = """
import hashlib, json, random
from pathlib import Path
from reitos.package.unpack import PackageError, open_package
side, path, rng = Path("p.reitos"), Path("p.ipynb"), random.Random(1)
def read():
    with open_package(path, 1 << 24) as (_, reader):
        return {name: b"".join(reader.blocks(name)) for name in reader.members}
clean, notebook, expected, refused = side.read_bytes(), json.loads(path.read_bytes()), read(), 0
for _ in range(150):
    data = bytearray(clean)
    data[rng.randrange(len(data))] ^= rng.randrange(1, 256)
    notebook["metadata"]["reitos"]["package"]["sha256"] = hashlib.sha256(data).hexdigest()
    side.write_bytes(data), path.write_text(json.dumps(notebook))
    try:
        assert read() == expected
    except (PackageError, OSError):
        refused += 1
assert refused > 75"""
    subprocess.run([PYTHON, "-c", script], cwd=cli.work, env={"PYTHONPATH": str(BUILD / "python")}, check=True)


def test_secrets_stay_out_and_absent_inputs_are_named(cli):
    cli.env["SERVICE_TOKEN"] = "synthetic-one"
    record(
        cli,
        [
            "import os\nvalue = os.environ['SERVICE_TOKEN']",
            "derived = value.upper(); print(derived)",
            "settings = open('.env').read()",
            "print(len(open('big').read()), open('small').read())",
        ],
        {".env": "DB_PASSWORD=synthetic-two\n", "big": "x" * (2 << 20), "small": "1"},
    )
    del cli.env["SERVICE_TOKEN"]
    summary = json.loads(cli("pack", "n.ipynb", "--max-inputs", 1, "--json").out)
    assert set(summary["omitted"]) == {".env", "big", "cell 1", "cell 2", "cell 3"}
    assert b"synthetic" not in b"".join(members_of(cli.work / "n-package.reitos").values()).lower()
    assert "big: its 2097152 bytes" in cli("unpack", "n-package.ipynb").out

    assert "is not a package" in cli("pack", "n.ipynb", "-o", "n.ipynb", rc=1).err
    assert "no recorded run" in cli("pack", "out.ipynb", rc=1).err
    (cli.work / "small").write_text("2")
    assert "small changed" in cli("pack", "n.ipynb", rc=1).err
    (cli.work / "small").unlink()
    assert "small is missing" in cli("pack", "n.ipynb", rc=1).err
    cli.notebook("n.ipynb", code("api_key = 'synthetic-three'"))
    assert "cell 1 contains a secret (api_key)" in cli("pack", "n.ipynb", rc=1).err
    assert "cell 1 has not run" in cli("pack", "n.ipynb", "--allow", "api_key", rc=1).err


def test_printed_keys_of_known_formats_stay_out(cli):
    body = "Synthetic0" * 4
    starts = "hf_", "wandb_v1_", "sk-svcacct-", "glpat-"
    record(cli, [f"print({start!r} + 'Synthetic0' * 4)" for start in starts], {})
    summary = json.loads(cli("pack", "n.ipynb", "--json").out)
    assert set(summary["omitted"]) == {"cell 1", "cell 2", "cell 3", "cell 4"}
    assert body.encode() not in b"".join(members_of(cli.work / "n-package.reitos").values())
    cli.notebook("n.ipynb", code(f"login('wandb_v1_{body}')"))
    assert "cell 1 contains a secret (wandb-key)" in cli("pack", "n.ipynb", rc=1).err


def test_keys_in_compressed_inputs_stay_out(cli):
    text = b"padding " * 50 + b"hf_" + b"Synthetic0" * 4
    (cli.work / "log.gz").write_bytes(gzip.compress(text))
    (cli.work / "plain.gz").write_bytes(gzip.compress(b"no key"))
    (cli.work / "cut.gz").write_bytes(gzip.compress(b"no key")[:-9])
    with zipfile.ZipFile(cli.work / "sheet.xlsx", "w", zipfile.ZIP_DEFLATED) as sheet:
        sheet.writestr("cells.xml", text)
    names = "plain.gz", "cut.gz", "log.gz", "sheet.xlsx"
    record(cli, [f"print(len(open({name!r}, 'rb').read()))" for name in names], {})
    summary = json.loads(cli("pack", "n.ipynb", "--json").out)
    assert set(summary["omitted"]) == {"log.gz", "sheet.xlsx", "cell 3", "cell 4"}


def test_keys_in_compressed_outputs_stay_out(cli):
    text = "'padding ' * 50 + 'hf_' + 'Synthetic0' * 4"
    cells = [
        "import gzip, zipfile",
        "with gzip.open('plain.gz', 'wt') as plain: plain.write('no key')\ndel plain",
        f"with gzip.open('log.bin', 'wt') as log: log.write({text})\ndel log",
        f"with zipfile.ZipFile('a.xlsx', 'w', zipfile.ZIP_DEFLATED) as a: a.writestr('b', {text})\ndel a",
    ]
    record(cli, cells, {})
    omitted = json.loads(cli("pack", "n.ipynb", "--json").out)["omitted"]
    assert set(omitted) == {"cell 3", "cell 4"} and all("secret" in why for why in omitted.values())


def test_data_with_a_keys_prefix_inside_a_word_is_packed(cli):
    files = {"proteins.txt": "MKTASIAKQRQISFVKSHFSRQLEERLG\nASIAKQRQISFVKSHFSRQLEERLG\n",
             "tasks.txt": "task-" + "0a" * 16, "image.txt": "iVBORw0KAIza" + "Qk9" * 20}
    record(cli, [f"print(open({name!r}).read())" for name in files], files)
    assert not json.loads(cli("pack", "n.ipynb", "--json").out)["omitted"]


def test_data_that_hardly_shrinks_is_not_deflated(cli):
    cells = ["import numpy as np", "noise = np.random.default_rng(0).random(1 << 18)",
             "text = open('words.txt').read()"]
    record(cli, cells, {"words.txt": "some words " * 100_000})
    cli("pack", "n.ipynb", "-o", "mixed.ipynb")
    with zipfile.ZipFile(cli.work / "mixed.reitos") as archive:
        stored = [entry for entry in archive.infolist() if entry.compress_type == zipfile.ZIP_STORED]
        assert 0.9 < sum(entry.file_size for entry in stored) / (8 << 18) < 1.1
        assert archive.getinfo("files/words.txt").compress_size < 50_000
    cli("unpack", "mixed.ipynb", "--trust")
    assert "Reused 3 of 3 cells" in cli("repeat", "mixed/n.ipynb").err


def test_hash_seed_travels_with_the_checkpoints(author, cli):
    cli("unpack", "p.ipynb", "--trust")
    cli.notebook("p/n.ipynb", *map(code, [*CELLS, "print(hash('a'))"]))
    assert "Reused 4 of 5" in cli("repeat", "p/n.ipynb", "-o", "out.ipynb").err
    env = {"PYTHONHASHSEED": (author.data / "hashseed").read_text()}
    expected = subprocess.check_output([PYTHON, "-c", "print(hash('a'))"], env=env, text=True)
    assert text_of(cli.read("out.ipynb")["cells"][-1]) == expected
    next(cli.data.glob("repeat/*/hashseed")).write_text("1")
    assert "PYTHONHASHSEED changed" in cli("repeat", "p/n.ipynb", "--plan").out


def test_seeded_project_travels_and_its_own_kernel_is_checked(cli):
    site, spec = cli.home / "site-packages", cli.home / "kernels/own"
    for folder in "project/notebooks", "project/data", site / "used-1.dist-info", site / "a-1.dist-info", spec:
        (cli.work / folder).mkdir(parents=True)
    (site / "used.py").touch()
    argv = [str(PYTHON), "-m", "ipykernel_launcher", "-f", "{connection_file}"]
    kernel = {"argv": argv, "display_name": "Own", "language": "python", "env": {"PYTHONPATH": str(site)}}
    (spec / "kernel.json").write_text(json.dumps(kernel))
    cli.env["JUPYTER_PATH"] = str(cli.home)
    (cli.work / "project/data/x").write_text("1")
    cells = "import used", "with open('../data/y', 'w') as f: f.write(open('../data/x').read())"
    cli.notebook("project/notebooks/n.ipynb", *map(code, cells), kernelspec={"name": "own", "display_name": ""})
    cli("repeat", "project/notebooks/n.ipynb", "-o", "out.ipynb", "--seed", 7)
    cli("pack", "project/notebooks/n.ipynb", "-o", "q.ipynb")
    report = cli("unpack", "q.ipynb", "--trust").out
    command = report.partition("Next: reitos ")[2].split()
    assert "ifferences" not in report and "Reused 2 of 2" in cli(*command).err
    assert (cli.work / "q/data/y").read_text() == "1"
    (cli.work / "q/data/x").write_text("2")
    assert "file ../data/x changed" in cli(*command, "--plan").out
    for name in "used", "a":
        (site / f"{name}-1.dist-info").rename(site / f"{name}-2.dist-info")
    summary = json.loads(cli("unpack", "q.reitos", "--list", "--json").out)
    assert (summary["prevents_reuse"], len(summary["differences"])) == (["used: 1 in the package, 2 here"], 2)
