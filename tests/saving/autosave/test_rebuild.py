"""A script that cannot be restored runs its set-up again, and its objects get the saved contents."""

import signal
import textwrap

import pytest
import run_status
from killed_scripts import RUN, WHOLE, assert_rebuilt, cli, kill, results, run_plainly

__all__ = ["cli"]  # a fixture

PROGRAMS = {
    "one loop": """
        model, total = Model(), 0
        for count in range(12):
            total += model.step()
            cues(count)
        print("result", total, model.w)
        """,
    "registrations of the loop": """
        import atexit, collections, contextlib, csv, logging, numpy
        model, log = Model(), logging.getLogger("train")
        log.addHandler(logging.FileHandler("first.log"))
        atexit.register(print, "result of the set-up's handler")
        words, files, table = collections.defaultdict(int), [], numpy.ones(3)
        with contextlib.ExitStack() as stack:
            stack.callback(print, "result of the set-up's callback")
            for count in range(12):
                if count == 2:
                    atexit.register(lambda: print("result at the exit", model.w))
                    log.addHandler(logging.FileHandler("second.log", "w"))
                    logging.getLogger("late").addHandler(logging.FileHandler("third.log", "w"))
                    csv.register_dialect("bars", delimiter="|")
                    files.append(stack.enter_context(open("rows", "w")))
                    words.default_factory, table.flags.writeable = None, False
                log.warning("%s", model.step())
                logging.getLogger("late").warning("%s", count)
                for file in files:
                    print(count, file=file)
                cues(count)
        print("result", [open(name).read() for name in ("first.log", "second.log", "third.log", "rows")])
        print("result", words.default_factory, csv.get_dialect("bars").delimiter)
        print("result", table.flags.writeable)
        """,
    "while in a function": """
        def main():
            model, count, history = Model(), 0, []
            def note(loss):
                nonlocal count
                history.append(loss)
                count += 1
            while count < 12:
                note(model.step())
                cues(count)
            return history
        print("result", main())
        """,
    "nested calls and blocks": """
        import contextlib
        def run_epoch(model, epoch, order):
            with contextlib.ExitStack() as stack:
                stack.callback(print, "result of epoch", epoch) if epoch > 0 else None
                for index, item in enumerate(order):
                    loss = item * model.step()
                    cues(4 * epoch + index)
            return loss
        def main():
            model, losses = Model(), []
            try:
                for epoch in range(3):
                    if epoch >= 0:
                        losses.append(run_epoch(model, epoch, random.sample(range(9), 4)))
                else:
                    print("result", losses)
            finally:
                print("result in finally", model.steps.value)
        main()
        """,
    "set-up inside an outer loop": """
        def train(fold):
            model = Model(fold)
            for count in range(4 * fold, 4 * fold + 4):
                loss = model.step()
                cues(count)
            return loss
        total = 0.0
        for fold in range(3):
            total += train(fold)
        print("result", total)
        """,
    "set-up inside a loop over zip()": """
        import logging
        def train(fold, start):
            logging.basicConfig(filename=f"fold{fold}.log", format="%(message)s", level="INFO", force=True)
            model = Model(fold)
            for count in range(start, start + 4):
                logging.info("%s", model.step())
                cues(count)
        for fold, start in zip([0, 1, 2], (0, 4, 8)):
            train(fold, start)
        print("result", [open(f"fold{fold}.log").readlines()[-4:] for fold in range(3)])
        """,
    "comprehension": """
        def train(model, start):
            for count in range(start, start + 4):
                loss = model.step()
                cues(count)
            return loss
        model = Model()
        print("result", [train(model, start) for start in (0, 4, 8)])
        """,
    "gap of each epoch": """
        import socket
        def main():
            model, total = Model(), 0
            for epoch in range(3):
                with socket.socket() as link:
                    for index in range(4):
                        total += model.step() + (link.fileno() > 0)
                        cues(4 * epoch + index)
                total *= 2
            print("result", total)
        main()
        """,
    "state outside the attributes": """
        import ctypes, mmap
        class Sums(ctypes.Structure):
            _fields_ = [("loss", ctypes.c_double)]
        def main():
            model, sums, memory, libc = Model(), Sums(), mmap.mmap(-1, 16), ctypes.CDLL(None)
            with multiprocessing.get_context("fork").Manager() as manager:
                table = manager.dict(steps=0)
                for count in range(12):
                    sums.loss += model.step()
                    memory.write(bytes([libc.abs(-count)]))
                    table["steps"] += 1
                    cues(count)
                print("result", sums.loss, memory[:], table["steps"])
        main()
        """,
    "environment variables and deleted variables": """
        model, warm_up = Model(), [1]
        os.environ.update(PHASE="warm-up", FROZEN="1", SERVER_PORT=str(is_continued()))
        for count in range(12):
            model.step()
            if count == 1:
                os.environ.update(PHASE="main", LEVEL="2")
                del os.environ["FROZEN"], warm_up
            cues(count)
        assert os.environ["SERVER_PORT"] == str(is_continued())
        print("result", *map(os.getenv, ["PHASE", "FROZEN", "LEVEL"]), "warm_up" in globals())
        """,
    "options of libraries": """
        import logging, numpy
        model = Model()
        numpy.set_printoptions(formatter={"int": hex})
        for count in range(12):
            model.step()
            if count == 1:
                logging.getLogger("trainer").setLevel(logging.ERROR)
                sys.setrecursionlimit(2345)
            cues(count)
        print("result", logging.getLogger("trainer").level, sys.getrecursionlimit(), numpy.arange(2))
        """,
    "settings, methods and the umask": """
        class Settings(dict):
            def __init__(self, **values):
                super().__init__(values)
                self.__dict__ = self
        class Schedule:
            rate = staticmethod(lambda: 1)
            def decay(self): return 1
        model, settings = Model(), Settings(steps=0)
        for count in range(12):
            model.step()
            settings.steps += 1
            if count == 1:
                Schedule.rate, Schedule.decay = staticmethod(lambda: 2), classmethod(lambda cls: 3)
                os.umask(0o057)
            cues(count)
        print("result", settings, Schedule().rate(), Schedule.decay(), os.umask(0o022))
        """,
    "variables that a running block keeps": """
        import contextlib
        @contextlib.contextmanager
        def noting(rows):
            yield
            rows.append("end")
        class Stage(list):
            def __enter__(self): pass
            def __exit__(self, *error): self.append("end")
        model, rows, stage, earlier = Model(), [], Stage(), []
        with noting(rows), stage:
            for count in range(12):
                model.step()
                if count == 1:
                    earlier += rows, stage
                    rows, stage = ["second"], Stage(["second"])
                cues(count)
        print("result", rows, stage, earlier)
        """,
    "generator": """
        class Engine:
            def epoch(self, start):
                for count in range(start, start + 4):
                    self.loss = self.model.step()
                    self.cues(count)
                    if self.loss > 1e9:
                        yield
            def epochs(self):
                for epoch in range(3):
                    yield from self.epoch(4 * epoch)
            def cues(self, count):
                if count == 4 and not os.path.exists("undisturbed"):
                    from reitos.autosave import service
                    service._active.rebuilding._blocked_since = 1e-9  # it has searched for long
                cues(count)
            def run(self):
                self.model, self.running = Model(), self.epochs()
                while True:
                    try:
                        return next(self.running)
                    except StopIteration:
                        return self.loss
        print("result", Engine().run())
        """,
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_program_with_a_gap_continues_exactly(cli, name):
    first = kill(cli, PROGRAMS[name])
    assert "reitos" not in first.err and "would run its set-up again" in run_status.notes_of(cli.data)
    second = cli(*RUN)
    assert_rebuilt(cli, second)
    assert "step 1\n" not in second.out.partition("step 4\n")[0]
    assert "The savepoint lacks" in run_status.notes_of(cli.data) and "Verified" in second.err, second.err
    assert results(second.out) == run_plainly(cli)


def test_redirected_descriptor_is_redirected_again(cli):
    kill(cli, """
        model, log, console = Model(), open("log", "w"), os.dup(1)
        os.dup2(log.fileno(), 1)
        for count in range(12):
            model.step()
            cues(count)
        os.dup2(console, 1)
        print("result", open("log").readlines())
        """, WHOLE)
    assert results(cli(*RUN).out) == run_plainly(cli)


@pytest.mark.parametrize("setup, step", [
    ("", "open(f'{count}.lock', 'x').close()"),
    ("import pathlib", "pathlib.Path(f'{count}.lock').touch(exist_ok=False)"),
    ("import subprocess", "child = subprocess.Popen(['true']); open(f'{count}.done', 'x').close(); "
                          "child.kill(); child.wait(); del child"),
    ("import logging.handlers\nlogging.root.addHandler("
     "logging.handlers.RotatingFileHandler('log', maxBytes=60, backupCount=9))",
     "logging.warning('step %d w %.4f', count, model.w[0])")], ids=["lock", "touch", "kill", "rotation"])
def test_markers_and_rotated_logs_return_with_their_steps(cli, setup, step):
    kill(cli, f"{setup}\nmodel = Model()\nfor count in range(12):\n    {step}\n    model.step()\n"
              "    cues(count)\nprint('result', model.w)", WHOLE)
    done = cli(*RUN)
    assert "Verified" in done.err and "set-up ran again" not in done.err, done.err
    assert results(done.out) == run_plainly(cli)


def test_verdict_names_the_way_and_the_gap(cli):
    kill(cli, PROGRAMS["one loop"])
    [status] = run_status.read_all(cli.data)
    assert status["protection"] == {"state": "unchecked", "code": "value-unsaved", "way": "rebuild"}
    assert "set-up again, because model could not be saved (_multiprocessing.SemLock" in status["notes"][0]


def test_rebuilt_run_is_rebuilt_again(cli):
    source = PROGRAMS["nested calls and blocks"].replace(
        "cues(4 * epoch + index)",
        "cues(4 * epoch + index); save_if(model.steps.value == 11, 'b'); kill_if(model.steps.value == 13, 'c')")
    kill(cli, source.replace("range(3)", "range(4)"))
    cli(*RUN, rc=-signal.SIGKILL)
    last = cli(*RUN)
    assert_rebuilt(cli, last)
    assert last.out.startswith("result of epoch 2\nstep 13\n") or last.out.startswith("step 12\n"), last.out
    assert results(last.out) == run_plainly(cli)[1:]


def test_saved_values_win_over_an_unseeded_set_up(cli):
    first = kill(cli, """
        def main():
            model, name, scale = Model(None), os.urandom(4).hex(), random.SystemRandom().random()
            train(model, lambda: scale)
            print("name", name)
        def train(model, scale):
            for count in range(12):
                print("loss", count, scale() * model.step(), sys._getframe(1).f_locals["name"])
                cues(count)
        main()
        """)
    second = cli(*RUN)
    assert_rebuilt(cli, second)
    [repeated] = [line for line in first.out.splitlines() if line.startswith("loss 8")]
    assert repeated in second.out.splitlines()
    assert f"name {repeated.split()[-1]}" in second.out


FAILURES = {
    "raises": ("if is_continued() and first_try(): raise OSError('no data')",
               "the set-up raised OSError: no data"),
    "exits": ("if is_continued() and first_try(): sys.exit(0)", "ended before it came to the savepoint's loop"),
    "goes another way": ("skips = is_continued() and first_try()", "another way than before, at train.py:"),
    "lacks the object": ("if is_continued() and first_try(): model.steps = None",
                         "has not made what model.steps needs"),
}


@pytest.mark.parametrize("name", FAILURES)
def test_failed_set_up_leads_to_a_plain_run(cli, name):
    line, cause = FAILURES[name]
    kill(cli, f"""
        from autosave_cues import first_time
        def first_try():
            return first_time("try")
        model, skips = Model(), False
        {line}
        if not skips:
            for count in range(12):
                output = model.step()  # no loss, so it has no floor
                cues(count)
        print("result", output)
        """)
    second = cli(*RUN)
    assert cause in second.err and "Starting from the beginning" in second.err, second.err
    assert second.out.startswith("step 1\n") and len(results(second.out)) == 1


EDITABLE = """
    def scale(value):
        return value * 1
    def main():
        model, seen = Model(), []
        model.size = 3
        os.makedirs(f"cache{model.size}", exist_ok=True)
        for epoch in range(2):
            for count in range(epoch * 5, epoch * 5 + 5):
                model.step()
                seen.append(scale(model.size))
                cues(count)
        print("result", seen, model.steps.value, os.path.isdir(f"cache{model.size}"))
    main()
    """


def test_script_with_gaps_takes_edits_with_consent(cli):
    kill(cli, EDITABLE)
    script = cli.work / "train.py"
    text = "import json\n" + script.read_text().replace("value * 1", "value * 10")
    text = text.replace("range(2)", "range(3)")
    script.write_text(text.replace("model.size = 3", "model.size = 1 / 0"))
    assert "ZeroDivisionError" not in cli(*RUN, rc=2).err  # the set-up has not run
    assert "ZeroDivisionError" in cli(*RUN, "--apply", rc=2).err
    script.write_text(text.replace("model.size = 3", "half = 2; model.size = 2 * half"))
    cli(*RUN, rc=2)
    assert results(cli(*RUN, "--apply").out) == [f"result {[3] * 6 + [40] * 9} 15 True"]


SOURCES = {
    "pipe": 'subprocess.Popen(["seq", "0", "11"], stdout=subprocess.PIPE).stdout',
    "queue": "threading.Thread(target=produce, daemon=True).start() or iter(waiting.get, None)",
}


@pytest.mark.parametrize("name", SOURCES)
def test_loop_that_only_maps_has_no_savepoint_with_a_feeder(cli, name):
    kill(cli, f"""
        import queue, subprocess, threading
        model, waiting = Model(), queue.Queue(2)
        def produce():
            for item in *range(12), None:
                waiting.put(item)
        lines = {SOURCES[name]}
        for line in lines:
            output = int(line) * model.step()
            cues(int(line))
        print("result", output)
        """)
    assert "would run its set-up again" not in run_status.notes_of(cli.data)
    assert results(cli(*RUN).out) == run_plainly(cli)


OUTSIDE = """
    import socket, threading
    def serve(peer, total=0):
        while peer.recv(1):
            total += 1
            peer.send(bytes([total]))
    mine, theirs = socket.socketpair()
    threading.Thread(target=serve, args=(theirs,), daemon=True).start()
    model = Model()
    for count in range(12):
        mine.send(b"?")
        loss = mine.recv(1)[0] * model.step()
        cues(count)
    print("result", loss)
    """


def test_rebuilt_run_that_differs_goes_on(cli):
    kill(cli, OUTSIDE)
    second = cli(*RUN)
    assert "Differs from the first attempt" in second.err, second.err
    assert second.out.startswith("step 7\n") and len(results(second.out)) == 1


# ---- savepoints without gaps ----

LIBRARY = """\
class Handle:
    def __init__(self):
        self.count = 0
    def __reduce__(self):
        return make, (), vars(self)
def make():
    raise RuntimeError("only the constructor can make one")
"""


def test_savepoint_is_restored_by_default_and_rebuilt_on_request(cli):
    source = "print('set-up')\n" + textwrap.dedent(PROGRAMS["nested calls and blocks"])
    kill(cli, source, WHOLE)
    cli.env["REITOS_CONTINUE"] = "rebuild"
    second = cli(*RUN)
    assert_rebuilt(cli, second)
    assert second.out.startswith("set-up\nstep 7\n")
    assert "The savepoint lacks" not in run_status.notes_of(cli.data)
    assert results(second.out) == run_plainly(cli)


def test_forced_restoring_takes_no_savepoint_with_gaps(cli):
    cli.env["REITOS_CONTINUE"] = "restore"
    kill(cli, PROGRAMS["one loop"])
    assert "would run its set-up again" not in run_status.notes_of(cli.data)
    assert cli(*RUN).out.startswith("step 1\n")


HIDDEN_FACTOR = """
    import locale
    locale.textdomain("2")  # a setting of the C library, which no savepoint has
    def factor():
        return {}
    model = Model()
    for count in range(12):
        loss = factor() * model.step()
        cues(count)
    print("result", loss)
    """


@pytest.mark.parametrize("factor", ["1 + locale.textdomain(None).isdigit()", "int(locale.textdomain(None))"],
                         ids=["differs", "raises"])
def test_restored_run_that_differs_is_rebuilt(cli, factor):
    kill(cli, HIDDEN_FACTOR.format(factor), WHOLE)
    second = cli(*RUN)
    assert_rebuilt(cli, second)
    cause = "did not repeat its steps" if "isdigit" in factor else "a restored attempt has raised ValueError"
    assert cause in run_status.notes_of(cli.data) and "Verified" in second.err
    assert results(second.out) == run_plainly(cli)


@pytest.mark.parametrize(("use", "verdict"), [("time.sleep({})", "Differs from the first attempt"),
                                              ("model.w += {}", "because the run was changed")])
def test_change_excuses_only_what_it_can_cause(cli, use, verdict):
    cli.env["AMOUNT"] = "0.001"
    kill(cli, f"""
        import time
        model = Model()
        for count in range(12):
            model.step()
            {use.format("float(os.environ['AMOUNT'])")}
            model.w += 1e-3 * is_continued()
            cues(count)
        """)
    cli.env["AMOUNT"] = "0.002"
    second = cli(*RUN, "--apply")
    assert_rebuilt(cli, second)
    assert verdict in second.err, second.err


def test_restored_run_that_raises_later_is_rebuilt_by_the_next_command(cli):
    kill(cli, HIDDEN_FACTOR.format("int(locale.textdomain(None)) if count == 11 else 1"), WHOLE)
    assert "ValueError" in cli(*RUN, rc=1).err
    third = cli(*RUN)
    assert "a restored attempt has raised ValueError" in run_status.notes_of(cli.data)
    assert results(third.out) == run_plainly(cli)


def test_savepoint_that_cannot_be_restored_is_rebuilt(cli):
    (cli.work / "handles.py").write_text(LIBRARY)
    kill(cli, """
        import handles
        model, handle = Model(), handles.Handle()
        for count in range(12):
            handle.count += model.step()
            cues(count)
        print("result", handle.count)
        """, WHOLE)
    second = cli(*RUN)
    assert "its savepoint cannot be restored" in run_status.notes_of(cli.data), second.err
    assert second.out.startswith("step 7\n"), second.err
    assert results(second.out) == run_plainly(cli)
