"""Every kind of package and source build, each used after its source tree is deleted."""

import json
import os
import re
import shutil
import ssl
import subprocess
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from cli import BUILD, REPO, Cli, code, text_of
from conda_forge import conda_tools, require_conda_client
from daemon import Daemon
from killed_loop import check_cell_continues, check_script_continues_from, provide_cues
from old_system import OldSystem
from plain_kernel import Machine
from stock_jupyter import KERNEL, StockServer, VSCodeNotebook, kill_kernel
from tour import check_tour
from waiting import DEADLINE, scaled, wait_until

pytestmark = pytest.mark.timeout(1800)  # a cold compiler cache on a busy machine
LAB_NAMES = {path.name for path in REPO.glob("docs/labs/[0-9]-*.ipynb") if not path.match("*.out.ipynb")}
GLIBC_OR_DRIVER = re.compile(r"(ld-linux.*|lib(c|m|dl|rt|pthread|resolv|nss_\w+|nvidia.*|cuda))\.so")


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
    require_conda_client()
    source = copy_sources(tmp_path_factory.mktemp("source"))
    run("make", "dist", cwd=source)
    packages = (source / "dist").rename(tmp_path_factory.mktemp("packages") / "dist")
    (source / "build/venv-dist").rename(packages.parent / "venv-dist")  # a symbolic link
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
    executable = Path(text_of(user.read("batch.out.ipynb")["cells"][0]).strip())  # python or python3.N
    assert executable.parent == Path(python).parent and executable.samefile(python)


def check_jupyterlab(user):
    python = user.prefix / "bin/python"
    provide_cues(user)
    server = StockServer(user, python, "jupyterlab", installed=True)
    notebook = server.open("a.ipynb")
    check_recovery(user, notebook, python)
    check_cell_continues(user, notebook)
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
        assert [name for name in names if not GLIBC_OR_DRIVER.match(name)] == []
        assert "libcurl.so.4" in {Path(path).name for path in loaded}
        command = [venv / "bin/python", *kernel_command(venv)[1:]]  # VS Code substitutes the interpreter
        with closing(VSCodeNotebook(user, "b.ipynb", command)) as notebook:
            check_recovery(user, notebook, venv / "bin/python")


@pytest.mark.extended
def test_wheel_continues_a_script_from_a_bucket(dist, venv, bucket):
    run(venv / "bin/python", "-m", "pip", "install", "--no-index", *dist.glob("*manylinux*.whl"))
    with closing(InstalledUser(venv)) as user:
        provide_cues(user)
        check_script_continues_from(bucket, user)


@pytest.mark.extended
def test_wheel_installed_by_a_running_kernel(dist, venv, tmp_path_factory):
    (wheel,) = dist.glob("*manylinux*.whl")
    with closing(Machine(tmp_path_factory.mktemp("m"), venv / "bin/python")) as machine:
        del machine.env["PYTHONPATH"]
        first = f"%pip install --quiet --no-index {wheel}\n%load_ext reitos"
        kernel = machine.start()
        kernel.save(f"{first}\nx = 42")
        kernel.save("%reload_ext reitos\nx += 1")
        kernel.kill()
        assert machine.start().run(f"{first}\n%reitos resume\nprint(x)").endswith("\n43")


@pytest.mark.extended
def test_wheel_tag_and_licenses(dist, tmp_path):
    (wheel,) = dist.glob("*-py3-none-manylinux_2_28_x86_64.whl")
    run("/usr/bin/python3", "-m", "zipfile", "--extract", wheel, tmp_path)
    extensions = {path.name.split("-")[1] for path in tmp_path.rglob("_state.cpython-*.so")}
    assert extensions == {"310", "311", "312", "313", "314", "315"}
    (notices,) = tmp_path.glob("*.dist-info/licenses")
    assert all(any((notices / name).iterdir()) for name in ("zeromq", "openssl", "libcurl", "libstdcxx"))
    assert not any(b"/reitos/conda/" in path.read_bytes() for path in tmp_path.glob("_reitos/lib/*.so*"))
    auditwheel = dist / "../venv-dist/bin/auditwheel"
    verdict = re.search(r'platform\s+tag:\s+"manylinux_2_(\d+)_x86_64"', run(auditwheel, "show", wheel))
    assert int(verdict[1]) <= 28


def run_lab(user, name):
    """Runs a copy of an installed lab, and returns its output."""
    labs = shutil.copytree(user.prefix / "share/reitos/tutorials/labs", user.work / "labs", dirs_exist_ok=True)
    assert {path.name for path in labs.glob("[0-9]-*.ipynb")} >= LAB_NAMES
    user("run", labs / f"{name}.ipynb", timeout=scaled(600))
    return "".join(text_of(cell) for cell in user.read(f"labs/{name}.out.ipynb")["cells"] if "outputs" in cell)


@pytest.mark.extended
def test_scheduling_lab_compiles_against_the_wheel(dist, tmp_path):
    run("/usr/bin/python3", "-m", "venv", "--without-pip", tmp_path)
    (packages,) = (REPO / "build/venv").resolve().glob("lib/*/site-packages")
    (next(tmp_path.glob("lib/*/site-packages")) / "z.pth").write_text(str(packages))
    run(tmp_path / "bin/python", "-m", "pip", "install", "--no-index", "--no-deps", "-I", *dist.glob("*.whl"))
    with closing(InstalledUser(tmp_path)) as user:
        assert "[0.0, 59.0, 658.0, 687.0]" in run_lab(user, "3-scheduling")


class ContainedUser(InstalledUser):
    def __init__(self, prefix, system):
        super().__init__(prefix)
        self.enter = system.enter

    def start(self, *args, **options):
        return Cli.start(self, self.prefix / "bin/reitos", *args, executable=self.enter, **options)


class ContainedDaemon(Daemon):
    def __init__(self, prefix, system, **options):
        super().__init__(env={"OPENBLAS_NUM_THREADS": "1", "SSL_CERT_FILE": None}, spares=0, **options)
        self.program = [system.enter, prefix / "bin/reitosd"]

    def command(self):
        return self.program + super().command()[1:]

    def close(self):
        self.lose()  # bwrap does not forward SIGTERM
        super().close()


def install_in_old_system(dist, folder, version):
    """The wheel's dependencies are those of the test environment for that version of Python."""
    (packages,) = (REPO / f"build/venv-{version}").resolve().glob("lib/*/site-packages")
    system, prefix = OldSystem(folder / "system", version, [packages, dist]), folder / "env"
    run(system.enter, system.python, "-m", "venv", prefix, cwd=folder)
    (next(prefix.glob("lib/*/site-packages")) / "dependencies.pth").write_text(str(packages))
    run(system.enter, prefix / "bin/pip", "install", "--no-index", *dist.glob("*.whl"), cwd=folder)
    return system, prefix


@pytest.fixture(scope="module", params=["3.10", "3.15"])
def old_installation(request, dist, tmp_path_factory):
    return install_in_old_system(dist, tmp_path_factory.mktemp("old"), request.param)


@pytest.mark.extended
def test_tour_on_the_oldest_system(old_installation):
    system, prefix = old_installation
    with closing(ContainedDaemon(prefix, system)) as daemon:
        assert (prefix / "share/reitos/skills/reitos/SKILL.md").is_file()
        shutil.copytree(prefix / "share/reitos/tutorials", daemon.root, dirs_exist_ok=True)
        notebook = check_tour(daemon.start(), prefix / "share/reitos/tutorials/tour.ipynb")
        facts = ("import os, shutil, ctypes; ctypes.CDLL(None, use_errno=True).syscall(434, 1, 0)\n"
                 "libc = os.confstr('CS_GNU_LIBC_VERSION')\n"
                 "print(ctypes.get_errno(), libc, os.getuid(), shutil.which('cc'))")
        assert notebook.text(facts) == "38 glibc 2.28 1000 None"  # pidfd_open fails with ENOSYS
        assert notebook.text("print(reitos._state.__file__)").startswith(str(prefix))
        saved = {"type": "file", "format": "text", "content": "saved"}
        notebook.server.api("PUT", "api/contents/labs/README.md", saved, expect=200)
        assert Path(daemon.root, "labs/README.md").read_text() == "saved"

        notebook.run("reitos.savepoint()")
        daemon.lose()  # kill -9 of the daemon, the shim and the kernel
        daemon.start()
        session = notebook.server.start_session("tour.ipynb")
        channels = notebook.server.connect(session["kernel"]["id"], timeout=DEADLINE)
        assert channels.execute("print(len(accuracy))").text.strip() == "41"


@pytest.mark.extended
def test_commands_on_the_oldest_system(old_installation):
    system, prefix = old_installation
    with closing(ContainedUser(prefix, system)) as user:
        checks = {check["name"]: check["status"] for check in user.json("doctor")["checks"]}
        assert checks["recovery"] == "ok", checks
        assert "with savepoints: 6" in run_lab(user, "1-checkpointing")


class CarbonService(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.was_asked = True
        self.send_error(503)


@pytest.mark.extended
def test_certificates_are_found_where_rhel_keeps_them(old_installation, tmp_path):
    system, prefix = old_installation
    certificate, key = tmp_path / "certificate", tmp_path / "key"
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
        key, "-out", certificate, "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with HTTPServer(("127.0.0.1", 0), CarbonService) as service:
        service.socket, service.was_asked = context.wrap_socket(service.socket, server_side=True), False
        threading.Thread(target=service.serve_forever, daemon=True).start()
        url = f"https://127.0.0.1:{service.server_port}"
        for is_trusted in False, True:
            with closing(ContainedDaemon(prefix, system, carbon=url)) as d:
                d.start()
                wait_until(lambda: "cannot fetch carbon intensity" in d.log, "the request")
            assert service.was_asked == is_trusted
            (system.etc / "pki/tls/certs").mkdir(parents=True, exist_ok=True)
            shutil.copy(certificate, system.etc / "pki/tls/certs/ca-bundle.crt")
        service.shutdown()


def check_conda_installation(prefix):
    with closing(InstalledUser(prefix)) as user:
        command = [prefix / "bin/python", *kernel_command(prefix)[1:]]
        with closing(VSCodeNotebook(user, "a.ipynb", command)) as notebook:
            check_recovery(user, notebook, prefix / "bin/python")
            maps = Path(f"/proc/{user.json('status')['daemon']['pid']}/maps").read_text()
            assert f"{prefix}/lib/libuv.so" in maps and f"{prefix}/lib/libcrypto.so" in maps


@pytest.mark.extended
def test_source_build_with_conda_libraries(tmp_path):
    """With the manual's list of packages, and without BLAKE3, which only apt provides."""
    manual = (REPO / "docs/administration/operations.md").read_text()
    packages = re.search(r"conda install -c conda-forge (gcc .*)", manual)[1].split()
    source, prefix, screen = copy_sources(tmp_path / "source"), tmp_path / "env", tmp_path / "screen"
    client = require_conda_client()
    run(client, "create", "-qy", "-p", prefix, "--override-channels", "-c", "conda-forge", "python=3.12",
        *packages)
    install = (f"{client} run -p {prefix} pip install -Csetup-args=-Dblake3=/nonexistent "
               "-Csetup-args=-Doptimization=0 -Csetup-args=-Ddebug=false .")  # compiles faster
    run("script", "--return", "--command", install, screen, cwd=source, stdin=subprocess.DEVNULL)
    assert re.search(r"REITOS: compiling, step \d+ of \d+", screen.read_text())
    shutil.rmtree(source)
    check_conda_installation(prefix)


@pytest.mark.extended
def test_conda_recipe(tmp_path):
    source, prefix = copy_sources(tmp_path / "source"), tmp_path / "env"
    run(conda_tools() / "rattler-build", "build", "--experimental", "--recipe", source / "packaging/conda",
        "--output-dir", tmp_path / "channel", "--variant", "python=3.12",
        "--env-isolation", "none")  # keeps npm's settings and the cached extension
    shutil.rmtree(source)
    run(require_conda_client(), "create", "-qy", "-p", prefix, "--override-channels",
        "-c", tmp_path / "channel", "-c", "conda-forge", "reitos")
    check_conda_installation(prefix)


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


def test_installed_tutorials_link_only_to_each_other():
    """Users copy this folder, and need not have a clone."""
    files = json.loads((BUILD / "meson-info/intro-installed.json").read_text())
    tutorials = {Path(to): Path(source) for source, to in files.items() if "/reitos/tutorials/" in to}
    links = {Path(os.path.normpath(path.parent / link))
             for path, source in tutorials.items() if path.suffix in (".md", ".ipynb")
             for link in re.findall(r"\]\((?!https?:)([^)#]+)", source.read_text())}
    assert links and links - tutorials.keys() == set()


def test_missing_libraries_are_named_with_their_install_command(tmp_path):
    for folder in run("pkg-config", "--variable=pc_path", "pkg-config").strip().split(":"):
        for module in Path(folder).glob("*.pc"):
            if module.stem not in ("libuv", "libzmq") and module.exists():
                shutil.copy(module, tmp_path)
    done = subprocess.run(["meson", "setup", tmp_path / "build", REPO], capture_output=True, text=True,
                          env=os.environ | {"PKG_CONFIG_LIBDIR": str(tmp_path), "PKG_CONFIG_PATH": ""})
    assert done.returncode
    for command in ("sudo apt-get install libuv1-dev libzmq3-dev", "sudo dnf install libuv-devel zeromq-devel",
                    "conda install -c conda-forge libuv zeromq pkg-config"):
        assert command + "\n" in done.stdout
