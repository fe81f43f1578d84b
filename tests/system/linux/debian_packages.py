"""Files from packages of other Debian releases, cached for all clones. Nothing is installed."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "reitos/debian")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def find_mirror():
    """Returns the address of Debian's main archive in this machine's apt configuration."""
    if shutil.which("apt-get") and os.path.exists(KEYRING):
        query = ["apt-get", "indextargets", "--format", "$(REPO_URI)"]
        if mirrors := subprocess.check_output([*query, "Label: Debian"], text=True).split():
            return mirrors[0]
        # Labels are known only after `apt-get update`.
        for mirror in subprocess.check_output([*query, "--no-release-info"], text=True).split():
            if mirror.endswith("/debian/"):
                return mirror
    return pytest.skip("needs a Debian mirror in apt's sources")


def download(release, packages, folder):
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text(f"deb [signed-by={KEYRING}] {find_mirror()} {release} main\n")
    options = {"Dir::Etc::SourceList": folder / "sources.list", "Dir::Etc::SourceParts": "-",
               "Dir::State::Lists": folder / "lists", "Dir::State::status": os.devnull, "Dir::Cache": folder,
               "Acquire::Languages": "none", "Acquire::Retries": 3}
    apt = ["apt-get", "-qq", *(f"-o{name}={value}" for name, value in options.items())]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "download", *packages], cwd=folder, check=True)


def unpacked(release, packages):
    """Returns a folder with files of `packages`, which maps each name to the patterns of the wanted files."""
    folder = CACHE / f"{release}-{hashlib.sha256(repr(packages).encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(folder.with_suffix(".lock"), "w") as lock, tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return folder
        download(release, packages, Path(scratch))
        files = Path(scratch, "files")
        files.mkdir()
        for name, patterns in packages.items():
            [package] = Path(scratch).glob(f"{name}_*.deb")
            with subprocess.Popen(["dpkg-deb", "--fsys-tarfile", package], stdout=subprocess.PIPE) as archive:
                subprocess.run(["tar", "-x", "--wildcards", *patterns], stdin=archive.stdout, cwd=files,
                               check=True)
        return files.rename(folder)
