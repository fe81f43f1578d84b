"""zygote.py, driven as reitos-shim does: forks agree with plainly started kernels, are not twins,
share memory, and end when they have to.

REITOS_TEST_PYTHONS names further interpreters with ipykernel (other versions), joined by colons."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

REPO = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(REPO / "tests/lib"))

from zygoteshim import ZYGOTE, Refused, Shim, kernel_env  # noqa: E402
from variations import quick_and_extended  # noqa: E402
from waiting import DEADLINE, UNTIL_INTERRUPTED, wait_until  # noqa: E402

BUNDLED = str(REPO / "build/venv/bin/python")
OTHERS = [p for p in os.environ.get("REITOS_TEST_PYTHONS", "").split(":") if p]
PYTHONS = [BUNDLED] + OTHERS


@pytest.fixture(scope="module", params=PYTHONS)
def shim(request):
    s = Shim(request.param)
    assert s.ready["op"] == "ready", s.ready
    # History is the one wanted difference: the same for both kinds here, tested on its own below.
    profile = s.folder / ".ipython/profile_default"
    profile.mkdir(parents=True)
    (profile / "ipython_config.py").write_text("c.HistoryManager.hist_file = ':memory:'\n")
    yield s
    s.close()


@pytest.fixture
def own(request):
    """Makes zygotes for one test."""
    made = []

    def make(*args, **kwargs):
        made.append(Shim(*args, **kwargs))
        return made[-1]
    yield make
    for s in made:
        s.close()


@pytest.fixture(scope="module")
def pair(shim):
    """A forked and a plainly started kernel, same environment."""
    env = {**shim.env, "SOME": "thing"}
    return shim.fork(env).ready(), shim.plain(env).ready()


def same(pair, code):
    forked, plain = pair
    mine, theirs = forked.json(code), plain.json(code)
    # names and numbers of the two kernels' own files
    text = json.dumps(mine).replace(Path(forked.connection).name, Path(plain.connection).name)
    assert json.loads(text) == theirs
    return mine


def importable(kernel, name):
    return kernel.json("import importlib.util as u\nprint(int(u.find_spec('%s') is not None))"
                       % name)


# ---- agreement ----


def test_ready(shim):
    assert shim.ready["threads"] == 1
    assert shim.ready["ipykernel"][0] in "67"
    assert "numpy" in shim.ready["preloaded"]
    assert (shim.folder / "zygote.out").read_text() == ""


@pytest.mark.parametrize("what", [
    "sys.argv", "sys.path", "sys.orig_argv[1:]", "os.getcwd()", "dict(os.environ)",
    "list(sys.flags)",
    "sys._xoptions", "sys.executable", "sys.prefix", "sys.getdefaultencoding()",
    "sys.getfilesystemencoding()", "[getattr(sys, s).encoding for s in "
    "('__stdin__', '__stdout__', '__stderr__', 'stdout', 'stderr')]",
    "[getattr(sys, s).line_buffering for s in ('__stdout__', '__stderr__')]",
    "__import__('locale').getlocale()", "sys.getrecursionlimit()", "sys.getswitchinterval()",
    "__import__('gc').get_threshold(), __import__('gc').isenabled()",
    "sorted(vars(__import__('__main__')))", "__name__", "sorted(globals())", "_dh == [os.getcwd()]",
    "get_ipython().starting_dir", "get_ipython().execution_count",
    "[str(signal.getsignal(s)).split(' at ')[0] for s in signal.valid_signals()]",
    "sorted(signal.pthread_sigmask(0, []))", "os.umask(0o22)",
    "os.getpid() == os.getsid(0) == os.getpgid(0)", "os.getppid()",
    "[[f[0], str(f[1]), f[2].__name__, str(f[3]), f[4]] for f in __import__('warnings').filters]",
    "[logging.root.level, len(logging.root.handlers), logging.getLogger('tornado').level]",
    "sys.excepthook.__qualname__, sys.displayhook.__class__.__name__",
    "len(sys.path_hooks)", "threading.active_count()",
    "sorted(t.name.split('-')[0] for t in threading.enumerate())",
    "threading.current_thread() is threading.main_thread()",
    "len(os.sched_getaffinity(0))", "os.nice(0)", "__import__('resource').getrlimit(3)",
    "sys.stdin.read()", "get_ipython().profile_dir.location.rpartition('/')[2]",
    "get_ipython().config.get('IPKernelApp', {}).get('parent_handle')",
    "[type(f).__name__ if not isinstance(f, type) else f.__name__ for f in sys.meta_path "
    "if type(f).__name__ != 'Stash']",
    "sorted(f.__name__ for f in __import__('copyreg').dispatch_table "
    "if 'numpy' not in f.__module__)",
])
def test_same(pair, what):
    same(pair, "import sys, os, json, signal, logging, threading\n"
               "print(json.dumps((%s), default=str))"
         % what)


def test_same_modules(pair):
    """A user sees no module that a plain kernel would not have, and none is missing."""
    code = "import sys, json\nprint(json.dumps(sorted(sys.modules)))"
    forked, plain = (set(k.json(code)) for k in pair)
    assert forked - plain == set()
    assert plain - forked == set()


def test_same_descriptors(pair):
    same(pair, "import os, json, re\nkinds = []\nfor f in os.listdir('/proc/self/fd'):\n"
               "    if os.path.lexists('/proc/self/fd/' + f):\n"
               "        kinds.append(re.sub('[0-9]+', '', os.readlink('/proc/self/fd/' + f)))\n"
               "kinds = [k for k in kinds if 'eventfd' not in k]  # as threads happen to run\n"
               "print(json.dumps(sorted(kinds)))")


def test_numpy_is_invisible_until_imported(pair):
    for kernel in pair:
        assert kernel.json("import sys, json\nprint(json.dumps([m for m in sys.modules "
                           "if m.split('.')[0] in ('numpy', 'pandas')]))") == []
    # asking whether it exists does not import it
    same(pair, "import sys, importlib.util\ns = importlib.util.find_spec('numpy')\n"
               "print(int(s.origin.endswith('numpy/__init__.py') and 'numpy' not in sys.modules))")


def test_import_restores_all(shim):
    code = ("import numpy, sys, json, warnings\n"
            "print(json.dumps([sorted(sys.modules), numpy.__spec__.name, numpy.__file__, "
            "numpy.__spec__.origin, type(numpy.__loader__).__name__, "
            "[str(f[1]) for f in warnings.filters]]))")
    forked, plain = (k.ready().json(code) for k in (shim.fork(), shim.plain()))
    assert forked[1:] == plain[1:]
    missing = set(plain[0]) - set(forked[0])
    extra = {m for m in set(forked[0]) - set(plain[0]) if not m.startswith("numpy.")}
    assert missing == set() and extra == set()


def test_submodule_first_and_from_import(shim):
    k = shim.fork().ready()
    assert k.json("from numpy.linalg import norm\nimport numpy, sys\n"
                  "print(int(sys.modules['numpy'] is numpy and norm([3, 4]) == 5))") == 1
    if "pandas" in shim.ready["preloaded"]:
        assert k.json("import pandas as pd, pickle\nd = pd.DataFrame({'a': [1, 2]})\n"
                      "print(int(pickle.loads(pickle.dumps(d)).equals(d)))") == 1


def test_own_module_of_that_name_wins(shim, tmp_path):
    (tmp_path / "secrets.py").write_text("mine = 1\n")
    (tmp_path / "pandas.py").write_text("mine = 2\n")
    code = ("import sys, json\nknown = 'secrets' in sys.modules\nsys.path.insert(0, '.')\n"
            "import secrets, pandas\n"
            "print(json.dumps([known or secrets.mine == 1, pandas.mine]))")
    assert shim.fork(cwd=tmp_path).ready().json(code) == [True, 2]


THREADS = """
import json, os, time
def threads():
    # least of a few: a thread that was joined is counted until the system has cleared it away
    counts = []
    for _ in range(20):
        counts.append(int(open('/proc/self/status').read().split('Threads:')[1].split()[0]))
        time.sleep(0.005)
    return min(counts)
import numpy as np
loaded = threads()
a = np.ones((600, 600))
a @ a
from threadpoolctl import threadpool_info
print(json.dumps([loaded, threads(), sorted((i['internal_api'], i['num_threads'])
      for i in threadpool_info())]))
"""


def same_threads(forked, plain):
    assert forked[2] == plain[2]
    # With one thread some versions of OpenBLAS keep those of the zygote, asleep.
    spare = max(0, len(os.sched_getaffinity(0)) - 1) if plain[2][0][1] == 1 else 0
    assert plain[:2] == forked[:2] or forked[:2] == [n + spare for n in plain[:2]]


@pytest.mark.parametrize("setting", quick_and_extended([
    {}, {"OMP_NUM_THREADS": "1"}, {"OPENBLAS_NUM_THREADS": "1"}, {"OMP_NUM_THREADS": "1000"},
    {"OPENBLAS_NUM_THREADS": "2", "OMP_NUM_THREADS": "1"}, {"OMP_NUM_THREADS": "nonsense"},
    {"MKL_NUM_THREADS": "1"}], quick=[{"OMP_NUM_THREADS": "1"}]))
@pytest.mark.parametrize("when", ["start", "cell"])
def test_same_threads(shim, setting, when):
    env = {**shim.env, **(setting if when == "start" else {})}
    kernels = [shim.fork(env).ready(), shim.plain(env).ready()]
    if not importable(kernels[0], "threadpoolctl"):
        pytest.skip("no threadpoolctl in this environment")
    code = THREADS
    if when == "cell":
        code = "import os\nos.environ.update(%r)\n%s" % (setting, THREADS)
    same_threads(*(k.json(code) for k in kernels))
    for k in kernels:
        k.close()


def test_affinity_set_in_first_cell(shim):
    code = "import os\nos.sched_setaffinity(0, {min(os.sched_getaffinity(0))})\n" + THREADS
    kernels = [shim.fork().ready(), shim.plain().ready()]
    if not importable(kernels[0], "threadpoolctl"):
        pytest.skip("no threadpoolctl in this environment")
    same_threads(*(k.json(code) for k in kernels))


def test_library_variable_set_too_late_is_told(shim):
    k = shim.fork().ready()
    seen, reply = k.messages("import os\nos.environ['OPENBLAS_CORETYPE'] = 'Haswell'\n"
                             "import numpy")
    text = "".join(m["content"].get("text", "") for m in seen)
    assert reply["status"] == "ok" and "OPENBLAS_CORETYPE: set too late" in text


def test_plot_is_shown_inline(shim):
    kernels = [shim.fork().ready(), shim.plain().ready()]
    if not importable(kernels[0], "matplotlib"):
        pytest.skip("no matplotlib in this environment")
    kinds = []
    for k in kernels:
        seen, reply = k.messages("import matplotlib.pyplot as plt\nplt.plot([1, 2])\nplt.show()")
        assert reply["status"] == "ok"
        kinds.append([(m["msg_type"], sorted(m["content"].get("data", ()))) for m in seen
                      if m["msg_type"] in ("display_data", "execute_result")])
    assert kinds[0] == kinds[1] and "image/png" in kinds[0][-1][1]


def test_completion_inspection_magics_traceback(pair):
    for kernel in pair:
        kernel.run("def f(x):\n    'what f does'\n    return 1 / x")
    replies = []
    for kernel in pair:
        c = kernel.client
        c.complete("import coll")
        matches = c.get_shell_msg(timeout=DEADLINE)["content"]["matches"]
        c.inspect("f")
        text = c.get_shell_msg(timeout=DEADLINE)["content"]["data"]["text/plain"]
        _, failed = kernel.messages("f(0)")
        # Requests that come right after an error are aborted.
        wait_until(lambda k=kernel: k.messages("pass")[1]["status"] == "ok", "the kernel to accept cells")
        out = kernel.run("%timeit -n1 -r1 pass\n!echo from a child\n")
        replies.append((matches, "what f does" in text, failed["ename"],
                        len(failed["traceback"]), "from a child" in out))
    assert replies[0] == replies[1]


def test_hash_seed_is_the_installations_but_not_inherited(shim):
    code = ("import os, subprocess, sys, json\n"
            "print(json.dumps([hash('x'), os.environ.get('PYTHONHASHSEED')]))")
    a, b = (shim.fork().ready().json(code) for _ in range(2))
    assert a == b and a[1] is None
    child = ("import subprocess, sys\nc = [sys.executable, '-c', 'print(hash(\"x\"))']\n"
             "print(len({subprocess.check_output(c) for _ in range(4)}))")
    assert shim.fork().ready().json(child) > 1


def test_exit_handlers_run_and_status_is_kept(shim, tmp_path):
    mark = tmp_path / "mark"
    k = shim.fork().ready()
    k.run("import atexit, pathlib\natexit.register(pathlib.Path(%r).write_text, 'bye')" % str(mark))
    k.client.shutdown()
    assert k.wait() == 0
    assert mark.read_text() == "bye"
    k = shim.fork().ready()
    k.client.execute("import os\nos._exit(7)")
    assert k.wait() == 7


@pytest.mark.extended
def test_kernel_ends_while_it_still_publishes(shim):
    """Between the moment when the thread that sends has closed its end, and its own end."""
    k = shim.fork().ready()
    k.run("def slow_down(output):\n"  # a function's names outlive the notebook's
          "    import collections, threading, time\n"
          "    class Late(collections.deque):\n"
          "        def append(self, event):\n"
          "            super().append(event)\n"
          "            time.sleep(0.3 * (threading.current_thread().name == 'Control'))\n"
          "    close, output._events = output.io_loop.close, Late()\n"
          "    output.io_loop.close = lambda **how: (close(**how), time.sleep(1))\n"
          "slow_down(get_ipython().kernel.iopub_thread)")
    k.client.shutdown()
    assert k.wait() == 0


def test_output_below_python_reaches_the_log_when_not_captured(shim):
    k = shim.fork().ready()
    k.client.execute("import os, signal\nos.write(2, b'last words\\n')\nos.abort()")
    assert k.wait() == -signal.SIGABRT
    assert k.log.exists()


def test_interrupt(shim):
    k = shim.fork().ready()
    k.client.execute(f"print('in', flush=True)\n{UNTIL_INTERRUPTED}")
    while True:
        if k.client.get_iopub_msg(timeout=DEADLINE)["msg_type"] == "stream":
            break
    os.killpg(k.pid, signal.SIGINT)
    while (reply := k.client.get_shell_msg(timeout=DEADLINE))["msg_type"] == "kernel_info_reply":
        pass  # ready() repeats its request if the start is slow
    assert reply["content"]["ename"] == "KeyboardInterrupt"


# ---- not twins ----


def test_forks_are_not_twins(shim):
    code = ("import random, uuid, tempfile, secrets, json, os\n"
            "first = next(tempfile._get_candidate_names())\n"
            "import numpy\n"
            "print(json.dumps([random.random(), numpy.random.rand(), str(uuid.uuid4()), "
            "str(uuid.uuid1()), first, secrets.token_hex(), random.SystemRandom().random(), "
            "numpy.random.default_rng().random(), numpy.random.randint(1 << 30)]))")
    rows = [shim.fork().ready().json(code) for _ in range(3)]
    for column in zip(*rows):
        assert len(set(column)) == 3


# ---- when not to fork ----


def copied_env(tmp_path):
    """A virtual environment that may be changed: that of BUNDLED through a .pth file."""
    env = tmp_path / "env"
    subprocess.run([BUNDLED, "-m", "venv", "--without-pip", str(env)], check=True)
    site = next(env.glob("lib/python*/site-packages"))
    real = next((REPO / "build/venv").glob("lib/python*/site-packages"))
    (site / "base.pth").write_text(str(real) + "\n")
    return env, site


def test_changed_packages_are_noticed(own, tmp_path):
    env, site = copied_env(tmp_path)
    package = site / "shapes"
    package.mkdir()
    (package / "__init__.py").write_text("value = 1\n")
    s = own(env / "bin/python", preload="shapes")
    assert s.ready["preloaded"] == ["shapes"]
    early = s.fork().ready()
    (site / "__pycache__").mkdir()  # changes the folder, not the packages
    late = s.fork().ready()
    (site / "new-1.0.dist-info").mkdir()
    with pytest.raises(Refused) as e:
        s.fork()
    assert e.value.discard and "changed" in str(e.value)
    # a kernel that runs already: other packages do not matter, the changed one is not mixed
    assert early.json("import json\nprint(1)") == 1
    (package / "__init__.py").unlink()
    (package / "__init__.py").write_text("value = 2\n")
    assert early.json("import shapes\nprint(shapes.value)") == 2
    shutil.rmtree(package)
    _, reply = late.messages("import shapes")
    assert reply["ename"] == "ModuleNotFoundError"


@pytest.mark.extended
def test_module_that_starts_threads_is_left_out(own, tmp_path):
    (tmp_path / "threaded.py").write_text(
        "import threading, time\n"
        "threading.Thread(target=time.sleep, args=(1e6,), daemon=True).start()\n")
    env = kernel_env(tmp_path, PYTHONPATH=str(tmp_path))
    s = own(BUNDLED, preload="threaded,numpy", env=env)
    assert s.ready["preloaded"] == ["numpy"] and s.ready["threads"] == 1
    assert "threaded is not preloaded" in s.log.read_text()
    s.fork(env=env).ready()


@pytest.mark.extended
def test_refuses_with_threads(own, tmp_path):
    """Threads that come later: a module whose timer fires once the zygote is ready."""
    (tmp_path / "later.py").write_text(
        "import signal, threading, time\n"
        "def go(*a):\n"
        "    threading.Thread(target=time.sleep, args=(1e6,), daemon=True).start()\n"
        "signal.signal(signal.SIGUSR1, go)\n")
    env = kernel_env(tmp_path, PYTHONPATH=str(tmp_path))
    s = own(BUNDLED, preload="later", env=env)
    s.process.send_signal(signal.SIGUSR1)
    wait_until(lambda: len(os.listdir(f"/proc/{s.process.pid}/task")) == 2, "the thread to start")
    with pytest.raises(Refused) as e:
        s.fork(env=env)
    assert e.value.discard and "2 threads" in str(e.value)


@pytest.mark.parametrize("setting", [
    {"PYTHONPATH": "/tmp"}, {"PYTHONWARNINGS": "error"}, {"LC_ALL": "C"}, {"LD_PRELOAD": "/x.so"},
    {"OPENBLAS_CORETYPE": "Haswell"}, {"NPY_DISABLE_CPU_FEATURES": "AVX2"}, {"HOME": "/other"}])
def test_other_start_environment_is_refused(shim, setting):
    with pytest.raises(Refused) as e:
        shim.fork({**shim.env, **setting})
    assert not e.value.discard and next(iter(setting)) in str(e.value)
    shim.fork().ready()


@pytest.mark.extended
def test_no_locale(own, tmp_path):
    """Where none is configured, Python sets LC_CTYPE itself; that is not the user's."""
    env = {k: v for k, v in kernel_env(tmp_path).items() if k not in ("LANG", "LC_ALL")}
    s = own(BUNDLED, preload="-Xfrozen_modules=off,numpy", env=env)
    code = "import json, os, locale\nprint(json.dumps([dict(os.environ), locale.getlocale()]))"
    forked, plain = s.fork().ready(), s.plain().ready()
    assert forked.json(code) == plain.json(code)
    fifo = tmp_path / "go"
    os.mkfifo(fifo)
    waiting = s.fork(cwd="/", go=str(fifo))
    go(fifo, tmp_path, env)
    assert waiting.ready().json(code) == plain.json(code)


@pytest.mark.parametrize("request_", [
    {}, {"op": "no"}, {"op": "fork"}, {"op": "fork", "id": "x", "env": []}, [], 7, None])
def test_malformed_requests(shim, request_):
    answer = shim.ask(request_)
    assert answer["op"] == "refused" and answer["discard"] is False
    shim.fork().ready()


@pytest.mark.extended
def test_failed_import_of_ipykernel(own, tmp_path):
    subprocess.run([BUNDLED, "-m", "venv", "--without-pip", str(tmp_path / "e")], check=True)
    s = own(tmp_path / "e/bin/python")
    assert s.ready["op"] == "failed" and "ipykernel" in s.ready["message"]
    assert s.process.wait(DEADLINE) == 1


@pytest.mark.extended
def test_preload_absent_or_broken(own, tmp_path):
    (tmp_path / "broken.py").write_text("1 / 0\n")
    env = kernel_env(tmp_path, PYTHONPATH=str(tmp_path))
    s = own(BUNDLED, preload="nosuchmodule,broken,numpy", env=env)
    assert s.ready["preloaded"] == ["numpy"]
    assert s.fork(env=env).ready().json("import numpy\nprint(int(numpy.ones(3).sum()))") == 3
    s = own(BUNDLED, preload="", env=env)
    assert s.ready["preloaded"] == []
    assert s.fork(env=env).ready().json("import numpy\nprint(int(numpy.ones(3).sum()))") == 3


@pytest.mark.extended
def test_interpreter_options(own):
    s = own(BUNDLED, preload="-Xfrozen_modules=off,numpy")
    assert s.ready["preloaded"] == ["numpy"]
    code = ("import sys, json\n"
            "print(json.dumps([sys._xoptions, sys.orig_argv[1:4], list(sys.flags)]))")
    forked = s.fork().ready().json(code)
    assert forked == s.plain(options=["-Xfrozen_modules=off"]).ready().json(code)


@pytest.mark.extended
def test_environment_is_left_untouched(own, tmp_path):
    """No file of the Python environment is written, also where it could be."""
    env, site = copied_env(tmp_path)
    (site / "lonely.py").write_text("x = 1\n")
    for path in sorted(env.rglob("*"), reverse=True):
        if not path.is_symlink():
            path.chmod(0o555 if path.is_dir() else path.stat().st_mode & 0o555)
    before = sorted((str(p), p.lstat().st_mtime_ns) for p in env.rglob("*"))
    folder = sorted(p.name for p in ZYGOTE.parent.iterdir())
    s = own(env / "bin/python")
    assert s.fork().ready().json("import numpy\nprint(int(numpy.ones(3).sum()))") == 3
    assert before == sorted((str(p), p.lstat().st_mtime_ns) for p in env.rglob("*"))
    assert folder == sorted(p.name for p in ZYGOTE.parent.iterdir())
    for path in env.rglob("*"):
        if path.is_dir() and not path.is_symlink():
            path.chmod(0o755)


# ---- ends ----


@pytest.mark.extended
def test_zygote_ends_with_its_channel(own):
    s = own(BUNDLED)
    k = s.fork().ready()
    s.channel.close()
    assert s.process.wait(DEADLINE) == 0
    assert k.json("print(1)") == 1  # kernels live on


HELPER = """
import sys, time
sys.path.insert(0, sys.argv[1])
from zygoteshim import Shim
s = Shim(sys.argv[2])
import os
os.mkfifo(s.folder / "go")
a, b = s.fork().ready(), s.fork(go=str(s.folder / "go"))
b.connect()
time.sleep(1)
print(a.pid, b.pid, s.process.pid, s.folder, flush=True)
time.sleep(60)
"""


@pytest.mark.extended
def test_everything_dies_with_the_shim(tmp_path):
    helper = subprocess.Popen([sys.executable, "-c", HELPER, str(REPO / "tests/lib"), BUNDLED],
                              stdout=subprocess.PIPE, text=True)
    *pids, folder = helper.stdout.readline().split()
    assert all(os.path.exists(f"/proc/{p}") for p in pids)
    helper.kill()
    helper.wait()

    def alive(pid):
        try:
            return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
        except OSError:
            return False
    wait_until(lambda: not any(map(alive, pids)), "all processes to exit")
    shutil.rmtree(folder, ignore_errors=True)


# ---- spares ----


def spare(shim, **kwargs):
    shim.count += 1
    fifo = shim.folder / f"go{shim.count}"
    os.mkfifo(fifo)
    kernel = shim.fork(cwd="/", go=str(fifo), **kwargs)
    kernel.connect()
    return kernel, fifo


def go(fifo, cwd, env):
    with open(fifo, "w") as f:
        f.write(json.dumps({"cwd": str(cwd), "env": env}) + "\n")


def test_spare_becomes_the_notebooks_kernel(shim, tmp_path):
    env = {**shim.env, "SOME": "thing", "JPY_SESSION_NAME": "a/b.ipynb", "TZ": "Asia/Tokyo",
           "OMP_NUM_THREADS": "1"}
    kernel, fifo = spare(shim)
    go(fifo, tmp_path, env)
    plain = shim.plain(env, cwd=tmp_path)
    code = ("import os, sys, json, time\n"
            "print(json.dumps([dict(os.environ), os.getcwd(), sys.path, "
            "get_ipython().starting_dir, [str(d) for d in _dh], globals().get('__session__'), "
            "time.tzname, "
            "sorted(globals()), get_ipython().execution_count]))")
    assert kernel.ready().json(code) == plain.ready().json(code)
    if importable(kernel, "threadpoolctl"):
        same_threads(kernel.json(THREADS), plain.json(THREADS))


def test_spare_does_not_serve_before_go(shim, tmp_path):
    kernel, fifo = spare(shim)
    kernel.client.kernel_info()
    with pytest.raises(Exception):
        kernel.client.get_shell_msg(timeout=1)
    go(fifo, tmp_path, shim.env)
    assert kernel.client.get_shell_msg(timeout=DEADLINE)["msg_type"] == "kernel_info_reply"


def test_spare_ends_at_end_of_file(shim):
    kernel, fifo = spare(shim)
    open(fifo, "w").close()
    assert kernel.wait() == 0


def test_spare_with_other_start_environment_starts_plainly(shim, tmp_path):
    (tmp_path / "mine.py").write_text("x = 41\n")
    env = {**shim.env, "PYTHONPATH": str(tmp_path)}
    kernel, fifo = spare(shim)
    pid = kernel.pid
    go(fifo, "/", env)
    assert kernel.ready().json("import mine, os, sys\nprint(mine.x + ('numpy' in sys.modules))") \
        == 41
    assert kernel.json("import os\nprint(os.getpid())") == pid
    assert kernel.json("import sys, json\nprint(json.dumps([type(f).__name__ for f in "
                       "sys.meta_path]))").count("Stash") == 0


def test_spares_are_not_twins(shim, tmp_path):
    rows = []
    for _ in range(2):
        kernel, fifo = spare(shim)
        go(fifo, tmp_path, shim.env)
        rows.append(kernel.ready().json(
            "import random, numpy, json\n"
            "print(json.dumps([random.random(), numpy.random.rand()]))"))
    assert rows[0][0] != rows[1][0] and rows[0][1] != rows[1][1]


# ---- history ----


@pytest.mark.extended
def test_history_is_in_memory_unless_configured(own, tmp_path):
    env = kernel_env(tmp_path, IPYTHONDIR=str(tmp_path / "ipython"))
    s = own(BUNDLED, env=env)
    code = "print('\"%s\"' % get_ipython().history_manager.hist_file)"
    assert s.fork(env).ready().json(code) == ":memory:"
    profile = tmp_path / "ipython/profile_default"
    profile.mkdir(parents=True, exist_ok=True)
    (profile / "ipython_config.py").write_text(
        "c.HistoryManager.hist_file = %r\n" % str(tmp_path / "h.sqlite"))
    assert s.fork(env).ready().json(code) == str(tmp_path / "h.sqlite")
    args = ["--HistoryManager.hist_file=%s" % (tmp_path / "i.sqlite")]
    assert s.fork(env, args=args).ready().json(code) == str(tmp_path / "i.sqlite")


# ---- memory ----


def test_forks_share_memory(shim):
    forked, plain = shim.fork().ready(), shim.plain().ready()
    for kernel in forked, plain:
        kernel.run("1")
    assert forked.memory()[0] < 0.7 * plain.memory()[0]
