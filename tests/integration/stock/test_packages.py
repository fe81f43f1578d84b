"""The wheel, the git URL and the Debian package, each used after its source tree is deleted."""

import json
import os
import re
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cli import REPO, Cli, code, text_of
from stock_jupyter import KERNEL, StockServer, VSCodeNotebook, kill_kernel

pytestmark = pytest.mark.timeout(1800)  # a cold compiler cache on a busy machine
# Libraries that the manylinux policy expects of every system.
BASE_LIBRARY = re.compile(r"(ld-linux.*|lib(c|m|z|dl|rt|pthread|resolv|"
                          r"gcc_s|stdc\+\+|nss_\w+|nvidia.*|cuda))\.so")


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]
    return done.stdout


def copy_sources(folder):
    """Includes uncommitted changes, but nothing that git ignores."""
    for name in run("git", "ls-files", "-zco", "--exclude-standard", cwd=REPO).split("\0"):
        if (REPO / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(REPO / name, folder / name)
    return folder


class InstalledUser(Cli):
    """Runs the installed command line, and selects no interpreter."""

    def __init__(self, prefix):
        super().__init__()
        self.prefix = prefix
        del self.env["REITOS_PYTHON"]
        self.env["PATH"] = "/usr/bin:/bin"

    def start(self, *args, **options):
        return super().start(*args, executable=self.prefix / "bin/reitos", **options)


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    source = copy_sources(tmp_path_factory.mktemp("source"))
    run("make", "dist", cwd=source)
    packages = (source / "dist").rename(tmp_path_factory.mktemp("packages") / "dist")
    shutil.rmtree(source)
    return packages


@pytest.fixture
def venv(tmp_path):
    """An environment that sees the packages of an existing Jupyter installation."""
    prefix = tmp_path / "my env"
    run("/usr/bin/python3", "-m", "venv", "--without-pip", prefix)
    (stock,) = (REPO / "build/venv-stock").resolve().glob("lib/*/site-packages")
    (next(prefix.glob("lib/*/site-packages")) / "stock.pth").write_text(str(stock))
    (prefix / "share/jupyter/kernels").mkdir(parents=True)
    for data in "share/jupyter/lab", "share/jupyter/kernels/python3":
        (prefix / data).symlink_to(stock.parents[2] / data)
    return prefix


def kernel_command(prefix):
    return json.loads((prefix / "share/jupyter/kernels" / KERNEL / "kernel.json").read_text())["argv"]


def check_recovery(user, notebook, python):
    assert notebook.run("import sys; x = {'answer': 42}; print(sys.executable)") == str(python)
    kill_kernel(user, notebook)
    assert notebook.run("print(x['answer'])") == "42"
    assert notebook.run("print(reitos._state.__file__)").startswith(str(user.prefix))
    user.notebook("batch.ipynb", code("import sys; print(sys.executable)"), kernelspec={"name": "python3"})
    user("run", "batch.ipynb")
    assert text_of(user.read("batch.out.ipynb")["cells"][0]).strip() == str(python)


def check_jupyterlab(user):
    python = user.prefix / "bin/python"
    server = StockServer(user, python, "jupyterlab", installed=True)
    notebook = server.open("a.ipynb")
    check_recovery(user, notebook, python)
    assert "@reitos/labextension" in server.api("GET", "lab", expect=200).text
    assert server.api("GET", f"reitos/api/kernels/{notebook.kid}/versions", expect=200).json()["count"] > 0
    assert "<script" in server.api("GET", "reitos", expect=200).text
    assert {check["status"] for check in user.json("doctor")["checks"]} == {"ok"}


@pytest.mark.extended
def test_wheel(dist, venv):
    run(venv / "bin/python", "-m", "pip", "install", "--no-index", *dist.glob("*manylinux*.whl"))
    with closing(InstalledUser(venv)) as user:
        check_jupyterlab(user)
        status = user("status", "-o", "json", env=user.env | {"LD_DEBUG": "libs"})
        loaded = re.findall(r"calling init: (.*)", status.err.rpartition("transferring control")[2])
        for pid in json.loads(status.out)["daemon"]["pid"], int((user.data / "run/shim.lock").read_text()):
            loaded += re.findall(r"/.*\.so.*", Path(f"/proc/{pid}/maps").read_text())
        names = {Path(path).name for path in loaded if not path.startswith(str(venv))}
        assert [name for name in names if not BASE_LIBRARY.match(name)] == []
        assert "libcurl.so.4" in {Path(path).name for path in loaded}
        command = [venv / "bin/python", *kernel_command(venv)[1:]]  # VS Code substitutes the interpreter
        with closing(VSCodeNotebook(user, "b.ipynb", command)) as notebook:
            check_recovery(user, notebook, venv / "bin/python")


@pytest.mark.extended
def test_git_url(tmp_path, venv):
    source = copy_sources(tmp_path / "source")
    for command in ["init"], ["add", "."], ["commit", "-m", "Sources"]:
        run("git", "-c", "user.name=test", "-c", "user.email=test@localhost", *command, cwd=source)
    # Only so that the compiler's arguments equal those of build/, which ccache has seen.
    env = os.environ | {"MESON": shutil.which("meson"), "CCACHE_NOHASHDIR": "1"}
    run(venv / "bin/python", "-m", "pip", "install", "--config-settings=setup-args=-Dwerror=true",
        f"git+file://{source}", env=env)
    shutil.rmtree(source)
    with closing(InstalledUser(venv)) as user:
        check_jupyterlab(user)


@pytest.mark.extended
def test_debian_package(dist, tmp_path):
    (package,) = dist.glob("*.deb")
    assert "Inst reitos" in run("apt-get", "install", "--simulate", "--reinstall", package)
    (tmp_path / "var/lib/dpkg").mkdir(parents=True)
    dpkg = ("dpkg", f"--root={tmp_path}", "--log=/dev/null",
            "--force-depends,not-root,bad-path,script-chrootless")
    run(*dpkg, "--install", package)
    for template in REPO.glob("packaging/*.service.in"):
        (unit,) = tmp_path.glob(f"usr/lib/systemd/*/{template.stem}")
        assert unit.read_text() == template.read_text().replace("@BINDIR@", "/usr/bin")
    assert (tmp_path / "usr/share/reitos/labextension/package.json").exists()
    assert any((tmp_path / "usr/share/reitos/dashboard").iterdir())
    program, *arguments = kernel_command(tmp_path / "usr")
    with closing(InstalledUser(tmp_path / "usr")) as user:
        with closing(VSCodeNotebook(user, "a.ipynb", [f"{tmp_path}{program}", *arguments])) as notebook:
            check_recovery(user, notebook, "/usr/bin/python3")
    run(*dpkg, "--purge", "reitos")
    assert not (tmp_path / "usr").exists()


def test_missing_libraries_are_named_with_their_install_command(tmp_path):
    for folder in run("pkg-config", "--variable=pc_path", "pkg-config").strip().split(":"):
        for module in Path(folder).glob("*.pc"):
            if module.stem not in ("libuv", "libzmq") and module.exists():
                shutil.copy(module, tmp_path)
    done = subprocess.run(["meson", "setup", tmp_path / "build", REPO], capture_output=True, text=True,
                          env=os.environ | {"PKG_CONFIG_LIBDIR": str(tmp_path), "PKG_CONFIG_PATH": ""})
    assert done.returncode and "sudo apt-get install libuv1-dev libzmq3-dev\n" in done.stdout
