"""What is recorded within a process, and what happens when recording is cut short."""

import os
import signal
import subprocess
import sys
from contextlib import closing

import pytest

from cli import REPO, code, text_of
from tracing import Tracing, affected, channels_to, compile_c
from waiting import scaled

OTHER_PYTHONS = [pytest.param(REPO / f"build/venv-{version}/bin/python", id=version, marks=pytest.mark.extended)
                 for version in ("3.10", "3.12", "3.13", "3.14", "3.15")]


@pytest.fixture
def cli():
    with closing(Tracing()) as made:
        yield made


@pytest.mark.parametrize("python", [pytest.param(sys.executable, id="default"), *OTHER_PYTHONS])
def test_python_functions(cli, python):
    done = cli.trace_python("""
        import asyncio, dataclasses, json, sys, threading
        @dataclasses.dataclass
        class Point:
            x: int
        def before(): return json.dumps([i for i in range(Point(2).x)])
        def failed(): raise KeyError
        def resumed():
            try:
                yield
            except KeyError:
                yield "caught"
        def abandoned(): yield
        def change(): pass
        def concurrent(started, stop): started.set(), stop.wait()
        async def coroutine(): await asyncio.sleep(0)
        def main():
            before()
            try:
                failed()
            except KeyError:
                pass
            generators = resumed(), abandoned()
            next(generators[0]), list(generators[1])
            events = threading.Event(), threading.Event()
            threading.Thread(target=concurrent, args=events).start()
            events[0].wait(), change(), events[1].set()
            print(generators[0].throw(KeyError()))
            asyncio.run(coroutine())
        main()
        sys.exit(7)
    """, python=python, rc=7)
    assert (done.out, done.err) == ("caught\n", "")
    changed = {"main", "resumed", "change", "concurrent", "coroutine"}
    assert affected(cli.impact("change")) == changed
    assert affected(cli.impact("*")) == changed | {"Point", "before", "failed", "abandoned"}


def test_c_threads_fork_and_many_functions(cli):
    count = 300  # more than the first table holds
    cli.trace(compile_c(cli.write("threads.c", f"""
        #include <pthread.h>
        #include <sys/wait.h>
        #include <unistd.h>
        {" ".join(f"void f{i}(void) {{}}" for i in range(count))}
        void change(void) {{}}
        void *work(void *arg) {{ {" ".join(f"f{i}();" for i in range(count))} return arg; }}
        int main(void) {{
            pthread_t threads[4];
            for (int round = 0; round < 50; round++) {{
                for (int i = 0; i < 4; i++) pthread_create(&threads[i], 0, work, 0);
                for (int i = 0; i < 4; i++) pthread_join(threads[i], 0);
            }}
            change();
            if (!fork()) f7(), _exit(0);
            return wait(0) < 0;
        }}
    """), cli.work / "threads", "-O0", "-pthread"))
    parent, child = cli.impact("change")["processes"]
    assert parent["recorded"] == count + 3
    assert [[f["name"] for f in p["functions"]] for p in (parent, child)] == [
        ["main", "change"], ["main", "f7"]]
    assert max(path.stat().st_size for path in (cli.work / "trace").iterdir()) <= 256 << 10


def test_installed_packages_need_include_and_sitecustomize_still_runs(cli):
    (cli.work / "site-packages").mkdir()
    cli.write("site-packages/library.py", "def installed(): pass")
    cli.write("site-packages/sitecustomize.py", "print('customized')")
    cli.env["PYTHONPATH"] = str(cli.work / "site-packages")
    assert cli.trace_python("import library; library.installed()").out == "customized\n"
    assert not affected(cli.impact("*"))
    cli.trace(sys.executable, "job.py", options=["--append", "--include", "site-packages/library.py"])
    assert affected(cli.impact("*")) == {"installed"}


def test_killed_process_is_partial_and_keeps_its_events(cli):
    cli.trace_python("""
        import os
        def before(): pass
        def change(): pass
        def main(): before(), change(), os.kill(os.getpid(), 9)
        main()
    """, rc=-signal.SIGKILL)
    report = cli.impact("change")
    assert report["partial"] and "killed" in report["processes"][0]["partial"]
    assert affected(report) == {"main", "change"}


def test_truncated_files_are_read_up_to_the_last_whole_event(cli):
    cli.trace_python("def first(): pass\ndef second(): pass\nfirst(), second()")
    [path] = (cli.work / "trace").iterdir()
    os.truncate(path, path.read_bytes().index(b"second") + 3)
    (cli.work / "trace/empty.trace").touch()
    assert affected(cli.impact("first")) == {"first"}
    table = cli("impact", "first", "--trace", "trace").out
    assert "truncated" in table and "skipped (1)" in table


def test_program_continues_when_its_trace_cannot_grow(cli):
    done = cli.trace_python("""
        import os, resource
        def change(): pass
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))
        reader, writer = os.pipe()
        change()
        print(sum(os.write(writer, b"x") * len(os.read(reader, 1)) for _ in range(9000)))
    """)
    assert done.out == "9000\n"
    assert "could not grow" in cli.impact("change")["processes"][0]["partial"]


def test_magic_with_a_library_whose_fork_handler_waits_for_a_thread(cli):
    """OpenBLAS has such a handler. It runs after the tracer's, and the thread makes a traced call."""
    compile_c(cli.write("library.c", """
        #include <pthread.h>
        #include <unistd.h>
        static void *work(void *arg) { return (char *)arg + write(1, "", 0); }
        static void prepare(void) { pthread_t t; pthread_create(&t, 0, work, 0); pthread_join(t, 0); }
        void install(void) { pthread_atfork(prepare, 0, 0); }
    """), cli.work / "library.so", "-shared", "-fPIC", "-pthread")
    cli.notebook("in.ipynb", *map(code, [
        "import ctypes, os\nctypes.CDLL('./library.so').install()", "%reitos trace --out trace",
        "os.waitpid(os.fork() or os._exit(0), 0)"]))
    cli("run", "in.ipynb", "out.ipynb")
    assert "work" in affected(cli.impact("*"))


def test_magic_traces_a_running_kernel_and_its_workers(cli):
    cli.notebook("in.ipynb", *map(code, [
        "def outside(): pass\ndef before(): pass\ndef change(): return [3]\n"
        "def square(x): return x * x\noutside()",
        "%reitos trace --out trace",
        "import multiprocessing, subprocess, sys\n"
        "pool = multiprocessing.get_context('fork').Pool(1)\npool.apply(before)",
        "print(pool.map(square, change()))\npool.close(), pool.join()\n"
        "subprocess.run([sys.executable, 'child.py']);",
        "%reitos trace off",
        "import os\noutside()\nprint([value for value in os.environ.values() if 'reitos-trace.so' in value])"]))
    cli.write("child.py", "assert 'libreitos-audit' in open('/proc/self/maps').read()\n"
                          "def in_child(): pass\nin_child()")
    cli("run", "in.ipynb", "out.ipynb", timeout=scaled(170), stdin=subprocess.DEVNULL)
    cells = cli.read("out.ipynb")["cells"]
    assert (text_of(cells[3]), text_of(cells[5])) == ("[9]\n", "[]\n")
    report = cli.impact("In[1]:change")
    assert affected(report) == {"change", "square", "in_child"} and not affected(report, widened=True)
    assert len(channels_to(report, "square")) == 1 and not report["partial"] and not report["untraced_peers"]
    assert affected(cli.impact("*")) == {"before", "change", "square", "in_child"}
