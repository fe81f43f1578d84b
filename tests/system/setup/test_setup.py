"""Where scripts/setup.sh takes the toolchain from. The package managers and the probed tools are mocks."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

REPO = Path(__file__).resolve().parents[3]
UTILITIES = """sh cat cp cut dirname env flock grep head ln mkdir paste readlink rm sed seq sha256sum sort
    tail touch uname uniq""".split()


class Host:
    """A system without a package manager or root, for a project that needs Node.js 18 and libuv 1.43."""

    def __init__(self, home):
        self.home = home
        self.env = {"HOME": str(home), "PATH": f"{home}/bin"}
        shutil.copytree(REPO / "scripts", home / "scripts", ignore=shutil.ignore_patterns("lint", "site"))
        self.require("build", "nodejs node 18\nlibuv1-dev libuv.pc 1.43\n")
        self.program("bin/id", "echo 1000")
        self.install("new", node="22.1.0", libuv="1.52.1")
        for name in UTILITIES:
            (home / "bin" / name).symlink_to(shutil.which(name))
        (home / "calls").touch()

    def require(self, name, lines):
        (self.home / f"scripts/packages-{name}.txt").write_text(lines)

    def program(self, name, code):
        path = self.home / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{code}\n")
        path.chmod(0o755)

    def install(self, folder, node, libuv):
        self.program(f"{folder}/node", f"echo v{node}")
        for name in "pkg-config", "pkg-config.bin":
            self.program(f"{folder}/{name}", f"echo {libuv}")

    def add_apt(self, candidate, privilege):
        self.program("bin/apt-cache", f"[ ! -f ~/index ] || echo '  Candidate: {candidate}'")
        self.program("bin/apt-get",
                     '[ "$1" = install ] || exec touch ~/index\necho apt >>~/calls; cp ~/new/* ~/bin')
        if privilege == "root":
            self.program("bin/id", "echo 0")
        elif privilege == "sudo":
            self.program("bin/sudo", '[ "$1" = -n ] || exec "$@"')
        elif privilege == "refused":
            self.program("bin/sudo", '[ "$1" = -n ] || echo prompt >>~/calls; exit 1')

    def add_conda(self, path="bin/micromamba"):
        self.program(path, 'echo conda >>~/calls; echo "$@" >~/arguments; mkdir "$5"; cp -r ~/new "$5/bin"')

    def run(self, command="scripts/setup.sh build", status=0):
        done = subprocess.run(command, shell=True, cwd=self.home, env=self.env, text=True, check=False,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        assert done.returncode == status, done.stdout
        return done.stdout

    def calls(self):
        return (self.home / "calls").read_text().split()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_installed_tools_need_no_package_manager(host):
    host.install("bin", node="18.0.0", libuv="1.100.0")
    host.add_conda()
    assert host.run() == ""
    assert host.calls() == []


@pytest.mark.parametrize("candidate, privilege, source", [
    ("18.19.0+dfsg-6", "root", "apt"),
    ("1:18.19.0-1", "sudo", "apt"),
    ("12.22.12~dfsg-1", "root", "conda"),
    ("(none)", "root", "conda"),
    ("18.19.0-1", "none", "conda"),
    ("18.19.0-1", "refused", "conda"),
])
def test_apt_is_used_only_if_it_suffices(host, candidate, privilege, source):
    host.install("bin", node="12.22.12", libuv="1.9.0")
    host.add_apt(candidate, privilege)
    host.add_conda()
    host.run()
    assert host.run() == ""
    assert host.calls() == [source]
    assert host.run(". scripts/toolchain.sh; node") == "v22.1.0\n"


@pytest.mark.parametrize("variable", ["MAMBA_EXE", "CONDA_EXE"])
def test_client_outside_the_path_on_aarch64(host, variable):
    host.add_conda("elsewhere/client")
    host.env[variable] = f"{host.home}/elsewhere/client"
    host.program("arm/uname", "echo aarch64")
    host.run("PATH=~/arm:$PATH scripts/setup.sh build")
    assert " sysroot_linux-aarch64=2.28 " in (host.home / "arguments").read_text()


def test_deleted_toolchain_is_installed_again(host):
    host.add_conda()
    host.run()
    shutil.rmtree(host.home / ".cache")
    host.run()
    assert host.calls() == ["conda", "conda"]


def test_other_python_is_selected(host):
    host.require("build", "python3-dev Python 3.11\n")
    host.run("sed -i 's|=/usr/bin/python3|=python3|' scripts/toolchain.sh")
    for name, version in ("python3", "3.15"), ("python3.12", "3.12"):
        host.program(f"bin/{name}", f'case $3 in *realpath*) echo "$0" ;; *) echo {version} ;; esac')
    host.run()
    assert host.run(". scripts/toolchain.sh; echo $base_python") == f"{host.home}/bin/python3.12\n"


def test_one_message_names_all_that_is_missing(host):
    host.program("bin/node", "echo v12.22.12")
    host.require("heavy", "etcd-server\n")
    host.add_apt("18.19.0-1", "none")
    message = host.run("scripts/setup.sh build heavy", status=1)
    for part in ("node 18 or later (found 12.22.12)", "libuv 1.43 or later", "Debian package etcd-server",
                 "--no-install-recommends nodejs libuv1-dev etcd-server", "micromamba"):
        assert part in message


def test_optional_tools_may_be_missing(host):
    host.add_conda()
    assert host.run("scripts/setup.sh optional") == ""
    assert host.calls() == []


def test_compiler_of_an_active_conda_environment_is_ignored(host):
    host.env |= {"CONDA_PREFIX": str(host.home), "CC": "conda-cc"}
    assert host.run('. scripts/toolchain.sh; echo "${PATH%%:*} CC=$CC"') == "/usr/bin CC=\n"


def test_warnings_are_errors_only_in_ci(host):
    """With the real Meson, on a tree that a user has configured before."""
    def werror():
        options = json.loads((host.home / "build/meson-info/intro-buildoptions.json").read_text())
        return next(option["value"] for option in options if option["name"] == "werror")

    (host.home / "meson.build").write_text("project('empty')\n")
    shutil.copytree(REPO / ".ci", host.home / ".ci")
    host.program("bin/make", "scripts/configure.sh build")
    host.env["PATH"] += ":" + os.environ["PATH"]
    host.run("make")
    assert werror() is False
    host.run(".ci/run")
    assert werror() is True


def test_new_toolchain_reconfigures_and_keeps_the_environment(host):
    (host.home / "meson.build").write_text("project('empty')\n")
    host.env["PATH"] += ":" + os.environ["PATH"]
    host.run("scripts/configure.sh build && mkdir build/venv && ln -s ~/new build/toolchain")
    assert host.run("scripts/configure.sh build") == "setup: configuring build/\n"
    assert host.run("scripts/configure.sh build") == ""
    assert (host.home / "build/build.ninja").exists() and (host.home / "build/venv").exists()
