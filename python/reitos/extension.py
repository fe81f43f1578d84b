"""Builds reitos._state for the Python that runs this file, and prints the folder where it is then.

REITOS brings the extension for the system's Python. Kernels of another one (3.10 to 3.15) do this when they
first start, which takes some seconds, once for each user and version of the sources.
For tests, it is built anew in a folder that is named (tests/README.md).

Needs a C compiler (CC, cc, gcc or clang) and that Python's headers, which conda's environments have.
"""

import concurrent.futures
import contextlib
import fcntl
import glob
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
import zlib

HERE = os.path.dirname(os.path.abspath(__file__))
SOURCES = os.path.join(HERE, "state_source.tar")
FLAGS = ["-std=gnu11", "-O2", "-fPIC", "-fvisibility=hidden", "-D_GNU_SOURCE", '-DREITOS_VERSION=""']
NAME = "_state" + sysconfig.get_config_var("EXT_SUFFIX")
BUILDING = "building-"
KEPT_S = 30 * 86400


def cache():
    """The user's folder for this version of the sources."""
    with open(SOURCES, "rb") as f:
        version = zlib.crc32(f.read())
    home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    if not os.path.isabs(home):
        sys.exit("no home directory found. Set XDG_CACHE_HOME to a writable directory")
    return os.path.join(home, "reitos", f"state-{version:08x}")


def run(*words):
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
    if done.returncode:
        sys.exit(f"{words[0]} failed: {done.stderr[:1000]}")


def find_compiler():
    """Also that of this environment, which need not be active."""
    path = os.pathsep.join((os.environ.get("PATH", os.defpath), os.path.join(sys.prefix, "bin")))
    found = [shutil.which(name, path=path) for name in (os.environ.get("CC", "cc"), "cc", "gcc", "clang")]
    return next(filter(None, found), None)


def build(folder):
    include = sysconfig.get_paths()["include"]
    compiler = find_compiler()
    if not os.path.exists(os.path.join(include, "Python.h")):
        sys.exit(f"no Python headers in {include}. Install them (python3-dev) and restart the kernel")
    if compiler is None:
        sys.exit("no C compiler found. Install one (conda install gcc) and restart the kernel")
    with tempfile.TemporaryDirectory(dir=folder, prefix=BUILDING) as place:
        shutil.unpack_archive(SOURCES, place)
        files = [os.path.join(at, f) for at, _, found in os.walk(place) for f in found if f.endswith(".c")]
        with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
            where = f"-I{place}/src/common", f"-I{place}/src/saving", f"-I{place}", f"-I{include}"
            list(pool.map(lambda f: run(compiler, *FLAGS, *where, "-c", f, "-o", f + ".o"), files))
        made = os.path.join(place, NAME)
        run(compiler, "-shared", *[f + ".o" for f in files], "-o", made)
        os.rename(made, os.path.join(folder, NAME))


def tidy(folder):
    """Removes what killed builds have left, and versions that nobody has used for long."""
    for place in glob.glob(os.path.join(glob.escape(folder), BUILDING + "*")):
        shutil.rmtree(place, ignore_errors=True)
    for other in glob.glob(os.path.join(glob.escape(os.path.dirname(folder)), "state-*")):
        with contextlib.suppress(FileNotFoundError):  # another version tidies, too
            if time.time() - os.stat(other).st_mtime > KEPT_S:
                shutil.rmtree(other, ignore_errors=True)


def provide(folder):
    """Builds it once, whoever asks at the same time."""
    made = os.path.join(folder, NAME)
    if not os.path.exists(made):
        os.makedirs(folder, mode=0o700, exist_ok=True)
        with open(os.path.join(folder, ".lock"), "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not os.path.exists(made):
                tidy(folder)
                build(folder)
    with contextlib.suppress(OSError):  # the folder is somebody else's, or cannot be written
        os.utime(folder)


def main():
    if not (3, 10) <= sys.version_info < (3, 16) or sysconfig.get_config_var("Py_GIL_DISABLED"):
        sys.exit("REITOS supports Python 3.10 to 3.15, except free-threaded builds")
    folder = sys.argv[1] if sys.argv[1:] else cache()
    try:
        build(folder) if sys.argv[1:] else provide(folder)
    except OSError as e:
        sys.exit(f"{e}. Set XDG_CACHE_HOME to a writable directory with free space")
    print(folder)


if __name__ == "__main__":
    main()
