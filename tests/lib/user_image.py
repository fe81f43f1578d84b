"""The image of packaging/kubernetes/Containerfile, built by buildah in private storage.

No registry is used: a debootstrap tree, which gets packages from the host's sources, replaces the base image.
"""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from daemon import REPO

CONTAINERFILE = "packaging/kubernetes/Containerfile"
BASE, SUITE = "debian:bookworm-slim", "bookworm"
CERTIFICATES = "/usr/local/share/ca-certificates"
needs_buildah = pytest.mark.skipif(os.geteuid() != 0 or not all(map(shutil.which, ["buildah", "debootstrap"])),
                                   reason="needs root, buildah and debootstrap")


def _run(*command):
    """In namespaces of its own, so that no process or mount outlives it."""
    done = subprocess.run(["unshare", "--pid", "--kill-child", "--mount-proc", *command], text=True,
                          stdin=subprocess.DEVNULL, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]
    return done.stdout.strip()


class UserImage:
    def __init__(self, folder):
        self.folder, self.container = folder, None
        folder.mkdir()

    def _buildah(self, *args):
        return _run("buildah", "--root", self.folder / "storage", "--runroot", self.folder / "run",
                    "--storage-driver", "vfs", *args)

    def _make_base(self):
        container = self._buildah("from", "scratch")
        root = self._buildah("mount", container)
        mirrors = _run("apt-get", "indextargets", "--format", "$(REPO_URI)",
                       f"Codename: {SUITE}", "Label: Debian")
        _run("debootstrap", "--variant=minbase", SUITE, root, *mirrors.split()[:1])
        if Path(CERTIFICATES).is_dir():  # of a site's package proxy
            shutil.copytree(CERTIFICATES, root + CERTIFICATES)
        self._buildah("config", "--env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin",
                      "--env", "PIP_CERT=/etc/ssl/certs/ca-certificates.crt", container)
        self._buildah("commit", "--rm", container, f"docker.io/library/{BASE}")

    def build(self, wheel):
        self._make_base()
        context = self.folder / "context"
        shutil.copytree(REPO / "packaging/kubernetes", context / "packaging/kubernetes")
        (context / "dist").mkdir()
        shutil.copy(wheel, context / "dist")
        self._buildah("bud", "--isolation", "chroot", "--pull-never", "-t", "reitos-notebook",
                      "-f", context / CONTAINERFILE, context)
        self.container = self._buildah("from", "--pull-never", "reitos-notebook")

    def run(self, *command):
        """As the image's user and with its environment. Returns the output."""
        return self._buildah("run", "--isolation", "chroot", self.container, "--", *command)

    def close(self):
        shutil.rmtree(self.folder)
