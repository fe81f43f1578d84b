"""Has a released on-demand server, which needs etcd, write its data.tar.

Usage: REITOS_BUILD=RELEASED_BUILD PYTHONPATH=tests/lib python tests/compat/record_on_demand.py OUTPUT.tar.xz
"""

import shutil
import sys
import tarfile
from contextlib import closing

from cli import BUILD
from long_cells import CUES
from on_demand import Facility

# Keys and logins are not for a repository. etcd's log is 64 MB, and a stopped etcd has applied all of it.
OMITTED = (".key", ".pem", ".crt", ".wal", ".tmp", ".log", "token", "secret")


def record(facility):
    (facility.slurm / "etcd").unlink()
    shutil.copy(BUILD.parent / "tests/lib/autosave_cues.py", facility.home)
    server = facility.serve()
    nb = server.open()
    nb.run("data = bytearray(b'a') * 300_000; n = 0")
    nb.run("%reitos tag early")
    for _ in range(30):
        nb.run("n += 1")
    nb.run("%%reitos gpu=1\nday = 'Monday'")
    nb = server.open("loop.ipynb")
    nb.run(CUES + "\ndone = []")
    nb.run("for i in range(9):\n    done.append(i)\n    save_if(i == 3); kill_if(i == 6)", status="error")
    nb = server.open("deleted.ipynb")
    nb.run("gone = 1")
    nb.calm()
    nb.server.stop_kernel(nb.kid)
    server.api("DELETE", "api/contents/deleted.ipynb")
    server.stop()


if __name__ == "__main__":
    with closing(Facility()) as site:
        record(site)
        with tarfile.open(site.dir / "data.tar") as source, tarfile.open(sys.argv[1], "w:xz") as output:
            for member in source:
                if not member.name.endswith(OMITTED):
                    contents = source.extractfile(member)
                    if member.issparse():
                        member.type = tarfile.REGTYPE
                    output.addfile(member, contents)
