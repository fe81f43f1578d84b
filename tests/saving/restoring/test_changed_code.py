"""Packages, modules and folders that change under a kernel, or while it has no process."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from daemon import VENV, Daemon
from idle_notebook import Sleeper
from waiting import wait_until

MODEL = "class Model:\n    def __init__(self): self.w = 7\n    def predict(self): return self.w\n"
INSTALL = """
import pathlib, shutil
def install(site, name, version, source):
    site = pathlib.Path(site)
    for old in site.glob(f'{name}_dist-*.dist-info'):
        shutil.rmtree(old)
    shutil.rmtree(site / name, ignore_errors=True)
    (site / name).mkdir()
    (site / name / '__init__.py').write_text(f'{source}\\nVERSION = {version!r}')
    (site / f'{name}_dist-{version}.dist-info').mkdir()
    (site / f'{name}_dist-{version}.dist-info/RECORD').write_text(f'{name}/__init__.py,,\\n')
"""
installer = {}
exec(INSTALL, installer)  # noqa: S102 - cells use the same function


def make_environment(folder):
    """A virtual environment on top of the build's. Returns its site directory."""
    subprocess.run([VENV / "bin/python", "-m", "venv", "--without-pip", folder], check=True)
    site = next(folder.glob("lib/python*/site-packages"))
    (site / "base.pth").write_text(f"{next(VENV.glob('lib/python*/site-packages'))}\n")
    spec = folder / "share/jupyter/kernels/python3/kernel.json"
    spec.parent.mkdir(parents=True)
    shutil.copy(VENV / "share/jupyter/kernels/python3/kernel.json", spec)
    return site


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = make_environment(tmp_path_factory.mktemp("env"))
    for name in "shapes", "colours", "unused", "patched":
        installer["install"](site, name, "1.0", MODEL)
    return site


@pytest.fixture(scope="module")
def shared(site):
    daemon = Daemon(python=site.parents[2] / "bin/python", preload="", spares=0, sleep_after=1)
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture
def nb(shared, request):
    notebook = Sleeper(shared, request.node.name.replace("[", "-").replace("]", "") + "/a.ipynb")
    notebook.folder = Path(shared.disk, notebook.name).parent
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def crash(nb):
    nb.calm()
    nb.kill(nb.model()["pid"])


def test_upgrade_keeps_the_kernel_awake_and_is_named_after_a_crash(nb, site):
    """`colours` is upgraded before its import in the same cell, and `unused` is never imported."""
    nb.run(f"{INSTALL}import shapes; model = shapes.Model()\n"
           "for name in 'shapes', 'colours', 'unused':\n"
           f"    install({str(site)!r}, name, '2.0', 'class Model: pass')\n"
           "import colours")
    assert nb.stays() == "a package changed after it was imported: shapes_dist from 1.0 to 2.0"
    assert nb.text("print(model.predict())") == "7"
    crash(nb)
    assert "changed after they were imported: shapes_dist from 1.0 to 2.0. " in nb.shown(nb.run("pass"))
    nb.sleeps()
    installer["install"](site, "colours", "3.0", MODEL)
    assert "imported: colours_dist from 2.0 to 3.0. " in nb.shown(nb.run("pass"))


def test_reinstalling_the_same_version_keeps_the_kernel_awake(nb, site):
    nb.run("import patched\n%reitos keep")
    installer["install"](site, "patched", "1.0", "")
    assert "module patched changed on disk after it was imported" in nb.text("%reitos status")


def test_upgraded_preloaded_packages_are_imported_anew(daemon_factory, tmp_path):
    """NumPy's extensions are new files, and those of pandas are the files that the zygote has loaded."""
    site = make_environment(tmp_path / "env")
    base = next(VENV.glob("lib/python*/site-packages"))
    (site / "numpy.libs").symlink_to(base / "numpy.libs")
    subprocess.run(["cp", "-rs", (base / "numpy").resolve(), site], check=True)
    daemon = daemon_factory(python=tmp_path / "env/bin/python", preload="numpy,pandas", spares=0)
    opened = []

    def open_forked():
        opened.append(Sleeper(daemon, f"{len(opened)}.ipynb"))
        return opened[-1].model()["via"] != "spawn" and opened[-1]

    nb = wait_until(open_forked, "the zygote")
    assert nb.text("import sys; print('pandas' in sys.meta_path[0].hidden)") == "True"
    for path in [site / "numpy/__init__.py", *site.glob("numpy/_core/_multiarray_umath*.so")]:
        content = path.read_bytes()
        path.unlink()
        path.write_bytes(content + b"\nUPGRADED = True\n" * (path.suffix == ".py"))
    nb.run("import pandas as pd, numpy as np\n"
           "frame = pd.DataFrame({'k': [1, 1, 2], 'v': np.random.default_rng(0).integers(5, 6, 3)})")
    check = "print(frame.groupby('k').v.sum().tolist(), type(frame.v.values) is np.ndarray, np.UPGRADED)"
    assert nb.text(check) == "[10, 5] True True"
    crash(nb)
    assert nb.text(check) == "[10, 5] True True"


MANY_OBJECTS = "; many = [[i] for i in range(250_000)]"  # such a state is restored lazily
HELPER = """
import collections
RATE = {rate}
STEP = RATE * 10
NAMES = collections.OrderedDict(rate=RATE)
cache, counts = {{}}, collections.Counter()
class Config:
    size = {rate}
"""


@pytest.mark.parametrize("lazily", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_edited_module_gets_its_new_values_and_keeps_its_state(nb, lazily):
    (nb.folder / "helper.py").write_text(HELPER.format(rate=1))
    os.utime(nb.folder / "helper.py", (1e9, 1e9))
    nb.run("import helper" + MANY_OBJECTS * lazily)
    nb.run("helper.cache['a'] = 1; helper.counts['b'] += 2; helper.extra = 3")
    nb.sleeps()
    (nb.folder / "helper.py").write_text(HELPER.format(rate=2))
    result = nb.run("print(helper.RATE, helper.STEP, helper.NAMES['rate'], helper.Config.size, "
                    "helper.cache, helper.counts['b'], helper.extra)")
    assert result.text == "2 20 2 2 {'a': 1} 2 3\n"
    notice = nb.shown(result)
    assert "Module helper was imported from the file of 2001-09-0" in notice
    assert "Taken from the new file: helper.RATE, helper.STEP, helper.NAMES, helper.Config.size." in notice


PLACES = """
import os, pathlib, time
def job():
    return os.environ.get('JOB', 'first')
NAME, CHOSEN, SAME = job(), job(), os.environ['PATH']
FOLDER = pathlib.Path(os.getenv('JOB', 'first'))
STARTED = time.time_ns()
"""


@pytest.mark.parametrize("lazily", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_module_variables_from_an_earlier_environment_are_named(nb, lazily):
    (nb.folder / "places.py").write_text(PLACES)
    nb.run("import os, places" + MANY_OBJECTS * lazily)
    nb.run("places.CHOSEN = 'mine'; os.environ['JOB'] = 'second'")
    nb.sleeps()
    result = nb.run("print(places.NAME, places.CHOSEN)")
    assert result.text == "first mine\n"
    assert "from an earlier environment: places.NAME, places.FOLDER. " in nb.shown(result)


@pytest.mark.parametrize("lazily", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_objects_that_cannot_load_are_kept_until_they_can(nb, lazily):
    source = nb.folder / "helper.py"
    source.write_text(MODEL + "cache, RATE = {}, 1")
    nb.run("import helper\nclass Box: pass\ndata = [1]\nbox = Box()" + MANY_OBJECTS * lazily)
    nb.run("box.model, box.data, other = helper.Model(), data, helper.Model(); helper.cache['a'] = 1")
    nb.sleeps()
    source.unlink()
    assert "No module named 'helper'" in nb.shown(nb.run("globals(); data.append(2); other = 'new'"))
    nb.calm()
    [tag] = nb.log()["tags"]
    assert tag.startswith("unloaded-")
    crash(nb)  # they survive later saves and another restore
    notice = nb.shown(nb.run("data.append(3)"))
    assert "restored once the cause is fixed" in notice and "box" in notice
    source.write_text(MODEL + "cache, RATE = {}, 2")
    result = nb.run("print(box.model.predict(), type(box) is Box, box.data is data, data, other, helper.cache)")
    assert result.text == "7 True True [1, 2, 3] new {'a': 1}\n"
    assert "Restored from version" in nb.shown(result)
    nb.calm()
    nb.run("%reitos status")
    assert not nb.log()["tags"]
    crash(nb)
    assert nb.text("print(box.model.predict(), helper.cache, helper.RATE)") == "7 {'a': 1} 2"


def test_renamed_folder_is_followed(nb):
    (nb.folder / "work/lib").mkdir(parents=True)
    (nb.folder / "work/lib/helper.py").write_text(MODEL)
    (nb.folder / "work/data.txt").write_text("mine")
    nb.run("import os, sys; os.chdir('work'); sys.path.append(os.path.abspath('lib'))\n"
           "import helper; model = helper.Model()")
    nb.sleeps()
    nb.folder.rename(nb.folder.with_name("final"))
    result = nb.run("print(model.predict(), open('data.txt').read())")
    assert result.text == "7 mine\n"
    assert "/final/work." in nb.shown(result)
