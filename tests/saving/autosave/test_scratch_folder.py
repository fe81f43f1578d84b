"""The supervisor removes the folder of a scratch process, whatever modes the job has given to its contents."""

import os
import subprocess

from lib_state import BUILD, PYTHON

PROGRAM = """
import ctypes, os, pickle, signal
from reitos.scratch import session, supervisor

def run_job(job, folder, start_kernel):
    os.makedirs(folder + "/copy/closed/inner")
    os.symlink("../../outside", folder + "/copy/link")
    os.chmod(folder + "/copy/closed", 0)
    os.chmod(folder + "/copy", 0o555)  # as shutil.copytree() of a read-only data set does

if os.getuid() == 0:  # modes do not restrict root
    os.chown(".", 65534, 65534)
    os.setuid(65534)
os.mkdir("outside", 0o500)
run_job(None, "scratch", None)  # what a killed supervisor has left
file = ctypes.CDLL(None).memfd_create(b"request", 0)  # conda's Python may lack it in os
request = supervisor.Request(os.getpid(), session.birth_of(os.getpid()), "__main__", pickle.dumps(None),
                             "scratch", [], None, {}, supervisor.Limits(60))
os.pwrite(file, pickle.dumps(request), supervisor.RESULT_OFFSET)
if not (pid := os.fork()):
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
    supervisor.main(file, None)
assert os.waitpid(pid, 0)[1] == 0
print(pickle.loads(os.pread(file, supervisor.RESULT_OFFSET, 0)).ending.name)
"""


def test_read_only_folders_are_removed(tmp_path):
    done = subprocess.run([PYTHON, "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True,
                          env=dict(os.environ, PYTHONPATH=str(BUILD / "python")), check=False)
    assert done.stdout == "FINISHED\n", done.stderr
    assert os.listdir(tmp_path) == ["outside"]
    assert (tmp_path / "outside").stat().st_mode & 0o777 == 0o500
