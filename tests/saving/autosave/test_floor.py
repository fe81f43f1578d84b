"""A training that cannot continue exactly keeps what it has learned, and takes the steps that were left."""

import signal
import sys
import textwrap
from pathlib import Path

import pytest
import run_status
from cli import BUILD
from killed_scripts import RUN, WHOLE, cli, kill, results, run_plainly  # noqa: F401 - `cli` is a fixture

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.records import ladder
from reitos.autosave.records.savepoint import Details
from reitos.autosave.records.ways import Gaps
from reitos.wording.messages import message

# Neither restoring nor rebuilding can load a Handle.
LIBRARY = """\
import os
class Handle:
    def __reduce__(self):
        return make, (os.getpid(),), {"is_broken": True}
class Tally:
    def __init__(self):
        self.total, self.cache = 0, [1]
    def __getstate__(self):
        return {"total": self.total}
    def __setstate__(self, state):
        vars(self).update(state)
def make(pid):
    raise RuntimeError("only the constructor can make one")
"""
# The model ends the same with any order of samples, so a lost or a repeated step shows in the result.
HEAD = """\
import itertools, os, random, handles
import numpy as np
if os.path.exists("undisturbed"):
    save_if = kill_if = lambda *args: None
else:
    from autosave_cues import kill_if, save_if
class Model:
    def __init__(self):
        self.w, self.steps, self.rng, self.handle = np.zeros(3), 0, np.random.default_rng(0), handles.Handle()
    def step(self, batch):
        self.w += self.rng.normal(size=3) * random.random()
        self.steps += 1
        print("step", self.steps, flush=True)
        save_if(self.steps == SAVED)
        kill_if(self.steps >= SAVED + 3)
        return 1 / self.steps
def batches(size=5):
    start = 0
    while start < 2 * size:
        yield start
        start += 2
def bar(items):
    for item in items:
        yield item
class Batches:
    def __iter__(self):
        self.taken = 0
        return self
    def __next__(self):
        self.taken += 1
        if self.taken > 5:
            raise StopIteration
SAVED = 7
random.seed(1)
"""
PROGRAMS = {
    "generators": """
        def run_epoch(model, epoch):
            total = 0.0
            for batch in batches():
                loss = model.step(batch)
                total += loss * epoch
            return total
        def main():
            model, history, best = Model(), [], None
            for epoch in bar(range(3)):
                history.append(run_epoch(model, epoch))
                best = {"epoch": epoch, "w": model.w.copy()} if best is None else best
            print("result", model.w, history, best)
        main()
        """,
    "iterator in a variable": """
        model, epoch = Model(), 0
        while epoch < 3:
            epoch += 1
            source = iter(Batches())
            while next(source, "end") != "end":
                loss = model.step(0)
        print("result", model.w, model.steps, epoch)
        """,
    "model of each fold": """
        scores = []
        for fold in bar([5, 4, 3]):
            model = Model()
            model.steps = 5 * len(scores)
            for index, batch in enumerate(batches(fold)):
                loss = model.step(batch)
            scores.append((fold, index, model.w.sum()))
        print("result", scores)
        """,
    "slice of an endless source": """
        def forever():
            while True:
                yield from batches()
        model = Model()
        for batch in itertools.islice(forever(), 12):
            loss = model.step(batch)
        print("result", model.w, model.steps)
        """,
    "passes in a generator": """
        def passes():
            epoch = 0
            while epoch < 2:
                for batch in itertools.chain.from_iterable(itertools.repeat([1, 2], 3)):
                    yield batch
                epoch += 1
        model = Model()
        for batch in passes():
            loss = model.step(batch)
        print("result", model.w, model.steps)
        """,
    "learned parts": """
        class Statistics:
            def __init__(self):
                self.mean, self.var = 0.0, 1.0
        class Env:
            reset = step = render = print
        env, model, tally = Env(), Model(), handles.Tally()
        env.inner = Env()
        env.inner.statistics = {"image": Statistics()}
        for count in range(12):
            env.inner.statistics["image"].mean += 1
            tally.total += 1
            loss = model.step(0)
        print("result", model.w, env.inner.statistics["image"].mean, tally.total)
        """,
    "namespace and values": """
        import datetime, pathlib, types
        model, day = Model(), datetime.date(2020, 1, 1)
        settings = types.SimpleNamespace(rate=1.0, best=pathlib.Path("none"), scale=lambda x: 2 * x)
        for count in range(12):
            loss = model.step(0)
            settings.rate /= 2
            if count == 2:
                settings.best, day = pathlib.Path("step-2"), datetime.date(2020, 1, 2)
        print("result", model.w, settings.scale(settings.rate), settings.best, day)
        """,
    "except block": """
        def train():
            model = Model()
            for epoch in range(3):
                for batch in batches():
                    loss = model.step(batch)
                open("last.pt", "w").close()
            print("result", model.w, model.steps)
        try:
            open("last.pt").close()
        except OSError:
            train()
        """,
    "missed validation": """
        model, SAVED = Model(), 99
        for turn in itertools.count():
            loss = model.step(0)
            if model.steps % 4 == 0:
                for batch in batches():
                    save_if(model.steps == 8)
            kill_if(model.steps == 10)
            if turn == 11:
                break
        print("result", model.w, model.steps)
        """,
}


def kill_training(cli, source, head=HEAD):  # noqa: F811
    Path(cli.work, "handles.py").write_text(LIBRARY)
    return kill(cli, source, head)


@pytest.mark.parametrize("name", PROGRAMS)
def test_floor_keeps_the_weights_and_the_steps(cli, name):  # noqa: F811
    kill_training(cli, PROGRAMS[name])
    second = cli(*RUN)
    [line] = [line for line in second.err.splitlines() if "Continuing" in line]
    expected = "has started `env` again" if name == "learned parts" else "only weights, optimizers"
    assert expected in line and "`model.handle` was not loaded" in line, second.err
    assert "Verified" not in second.err and "Differs" not in second.err
    assert ("running iteration is left out" in line) == (name == "missed validation")
    assert "pass over the data" not in line and "step 3\n" not in second.out
    assert results(second.out) == run_plainly(cli)


def test_floor_does_not_write_the_saved_batch_into_other_samples(cli):  # noqa: F811
    """The fresh loop over the parts of a batch holds samples that only the loader's data set has besides."""
    kill_training(cli, """
        class Sample:
            def __init__(self, number):
                self.number = number
        class Loader:
            multiprocessing_context = "fork"  # as in a DataLoader
            def __init__(self):
                self.dataset, self.handle = [Sample(number) for number in range(12)], handles.Handle()
            def __iter__(self):
                shift = 5 * os.path.exists("cue-kill")
                for index in range(12):
                    yield [self.dataset[(index + shift) % 12]]
        model, loader = Model(), Loader()
        for batch in loader:
            parts = [batch]
            for part in parts:
                loss = model.step(part)
        print("result", [sample.number for sample in loader.dataset], model.steps)
        """)
    second = cli(*RUN)
    assert "order of samples" in second.err and results(second.out) == run_plainly(cli), second.err


def test_line_names_no_deep_path_and_no_queue_of_events(cli):  # noqa: F811
    kill_training(cli, """
        import queue
        model, events, batch = Model(), queue.Queue(), [[handles.Handle(), handles.Handle()]]
        model._modules = {"encoder": handles.Handle()}
        for count in range(12):
            loss = model.step([batch, events])
        """)
    [line] = [line for line in cli(*RUN).err.splitlines() if "Continuing" in line]
    assert "parts of `batch`" in line and "`model.encoder`" in line, line
    assert "[" not in line and "order of samples" not in line, line


EVALUATED = """
    class Game:
        def __init__(self):
            self.emulator = __import__("ctypes").pointer(__import__("ctypes").c_int())
        def step(self, action):
            return self.emulator[0], 0, False, {{}}
        reset = render = step
    def evaluate(game, turn):
        for frame in range(3):
            state, reward, done, info = game.step(0)
            save_if(turn == 8, "evaluation")
        print("evaluated", turn)
    def main():
        model, SAVED = Model(), {saved}
        model.games, model.handle = {{"train": Game(), "test": [Game()]}}, None
        for turn in range(12):
            state, reward, done, info = model.games["train"].step(0)
            model.steps += 1
            save_if(turn == SAVED)
            if model.steps % 3 == 0:
                evaluate(model.games["test"][0], turn)
            kill_if(turn == 10)
    main()
    """


@pytest.mark.parametrize("saved", [3, None], ids=["later", "first"])
def test_savepoint_for_the_floor_waits_for_the_end_of_an_evaluation(cli, saved):  # noqa: F811
    first = kill_training(cli, EVALUATED.format(saved=saved))
    second = cli(*RUN)
    assert "evaluated 8" in first.out and second.out == "evaluated 11\n", second.err
    assert "left out" not in second.err
    assert "started model.games['train'] in main(), model.games['test'][0] in main() again" in second.err


def test_run_on_the_floor_passes_its_validations(cli):  # noqa: F811
    kill_training(cli, """
        model = Model()
        for count in range(16):
            loss = model.step(0)
            if model.steps % 4 == 0:
                for batch in batches():
                    save_if(model.steps == 12, "b")
                print("validated", model.steps)
            kill_if(count == 14, "c")
        """)
    cli(*RUN, rc=-signal.SIGKILL)
    last = cli(*RUN)
    assert last.out.startswith("step 13\n") and "left out" not in last.err, last.err


def test_rebuilt_run_observes_its_optimizer_before_later_savepoints(cli):  # noqa: F811
    kill_training(cli, """
        import sys, types
        mock = sys.modules["torch.optim.optimizer"] = types.ModuleType("mock")
        mock._global_optimizer_post_hooks = {}
        del mock
        model = Model()
        for count in range(12):
            loss = model.step(0)
        print("result", len(sys.modules["torch.optim.optimizer"]._global_optimizer_post_hooks))
        """)
    assert results(cli(*RUN).out) == ["result 1"]


SETTINGS = """
    def main():
        model, total, rate = Model(), 0, 1
        {}
        for epoch in range(3):
            for batch in range(5):
                loss = model.step(batch)
                total += rate * 1
        print("result", model.steps, total)
    main()
    """


@pytest.mark.parametrize("gap", ["", "model.shared = __import__('multiprocessing').Value('i')"],
                         ids=["whole", "gaps"])
def test_floor_takes_edits_with_consent(cli, gap):  # noqa: F811
    kill_training(cli, SETTINGS.format(gap))
    script = Path(cli.work, "train.py")
    text = "import json\n" + script.read_text().replace("rate * 1", "rate * 10")
    text = text.replace("range(3)", "range(4)").replace("range(5)", "range(6)")
    script.write_text(text.replace("0, 1\n", "0, 1 / 0\n"))
    for options in [], ["--apply"]:
        assert "Starting from the beginning" not in cli(*RUN, *options, rc=2).err
    script.write_text(text.replace("0, 1\n", "0, 2\n"))
    cli(*RUN, rc=2)
    if gap:  # only its load shows that the floor is needed, which has another plan
        assert "lines that were not shown before" in cli(*RUN, "--apply", rc=2).err
    done = cli(*RUN, "--apply")
    assert done.out.startswith("step 8\n") and "only weights, optimizers" in done.err, done.err
    assert "were loaded, as from a checkpoint. If they must be exact, start over." in done.err
    assert results(done.out) == [f"result 23 {7 + 16 * 20}"]


@pytest.mark.parametrize("seconds", [0, 1000], ids=["short", "long"])
def test_change_that_no_way_takes_stops_a_long_training(cli, seconds):  # noqa: F811
    kill_training(cli, f"""
        from autosave_cues import work_for
        model = Model()
        work_for({seconds})
        for count in range(12):
            loss = model.step(0)
        """)
    Path(cli.work, "handles.py").write_text(LIBRARY + "def added(): pass\n")
    done = cli(*RUN, "--as-saved", rc=2 if seconds else 0)
    assert "handles changed" in done.err or not seconds
    assert ("Starting from the beginning" in done.err) == (not seconds), done.err


@pytest.mark.parametrize("name, is_rebuilt", [("training", False), ("width", True)])
def test_attribute_that_unpickling_resets_does_not_stop_a_training(cli, name, is_rebuilt):  # noqa: F811
    """The layer is like those of einops, whose __setstate__() calls the constructor."""
    (cli.home / "site-packages/layers.py").write_text(textwrap.dedent("""
        import select
        class Layer:
            def __init__(self):
                self.training = self.width = True
                self._cache = select.poll()  # it cannot be saved, so the reducer is used
            def __getstate__(self): return {"version": 1}
            def __setstate__(self, state): self.__init__()
        """))
    kill(cli, f"""
        import layers
        model, layer = Model(), layers.Layer()
        layer.{name} = False
        for count in range(12):
            loss = model.step() + layer.{name}
            cues(count)
        print("result", layer.{name})
        """, WHOLE)
    done = cli(*RUN)
    assert done.out.startswith("step 7\n") and results(done.out) == ["result False"], done.err
    assert ("The set-up ran again" in done.err) == is_rebuilt, done.err


def test_training_whose_library_object_would_be_copied_is_rebuilt(cli):  # noqa: F811
    (cli.home / "site-packages/options.py").write_text("import array\nSHARED = {'native': array.array('i')}\n")
    kill(cli, """
        import options
        from options import SHARED
        model = Model()
        for count in range(12):
            loss = model.step()
            SHARED["steps"] = SHARED.get("steps", 0) + 1
            cues(count)
        print("result", options.SHARED["steps"], SHARED is options.SHARED)
        """, WHOLE)
    done = cli(*RUN)
    assert done.out.startswith("step 7\n") and results(done.out) == ["result 12 True"], done.err


def test_clean_up_after_an_error_takes_no_savepoint(cli):  # noqa: F811
    kill(cli, """
        model = Model()
        for count in range(8):
            try:
                loss = model.step()
                save_if(count == 2)
                assert count < 5 or is_continued()
            except AssertionError:
                for file in range(4):
                    save_if(file == 1, "b"); kill_if(file == 3)
                sys.exit(1)
        """, WHOLE)
    assert cli(*RUN).out.startswith("step 4\n")


def test_training_in_an_except_block_is_restored(cli):  # noqa: F811
    kill(cli, """
        model = Model()
        try:
            open("last.pt").close()
        except OSError as error:
            for count in range(12):
                loss = model.step()
                cues(count)
            print("result", model.w, error)
        """, WHOLE)
    second = cli(*RUN)
    assert second.out.startswith("step 7\n") and "set-up" not in second.err
    assert results(second.out) == run_plainly(cli)


def test_inexact_run_with_gaps_gets_the_result_that_it_was_promised(cli):  # noqa: F811
    kill_training(cli, SETTINGS.format("model.shared = __import__('multiprocessing').Value('i')"))
    assert "Not verified" in cli(*RUN).err


def test_later_savepoints_expect_the_floor(cli):  # noqa: F811
    kill_training(cli, """
        model = Model()
        for count in range(16):
            loss = model.step(0)
            save_if(count == 12, "b"); kill_if(count == 14, "c")
        print("result", model.w)
        """)
    cli(*RUN, rc=-signal.SIGKILL)
    [status] = run_status.read_all(cli.data)
    assert status["protection"] == {"state": "unchecked", "code": "only-floor", "way": "rebuild"}
    last = cli(*RUN)
    assert last.err.count("The set-up ran again") == 1 and last.out.startswith("step 14\n")
    assert results(last.out) == run_plainly(cli)


# Only a Handle that the program has made itself works.
RAISES_LATER = """
    model = Model()
    for count in range(14):
        {} = model.step(0)
        assert count < {} or not hasattr(model.handle, "is_broken")
    print("result", model.w)
    """


def kill_with_loadable_handle(cli, source):  # noqa: F811
    Path(cli.work, "handles.py").write_text(LIBRARY.replace("raise RuntimeError(", "return Handle()  # "))
    kill(cli, source, HEAD)


def test_ways_that_raise_in_repeated_steps_are_left_at_once(cli):  # noqa: F811
    kill_with_loadable_handle(cli, RAISES_LATER.format("loss", 0))
    second = cli(*RUN)
    notes = run_status.notes_of(cli.data)
    assert "cannot continue exactly: an attempt that ran the set-up again has raised AssertionError" in notes
    assert "step 1\n" not in second.out and results(second.out) == run_plainly(cli)


@pytest.mark.parametrize("variable", ["loss", "val_loss"], ids=["trains", "scores"])
def test_ways_that_raise_later_do_not_block_the_command(cli, variable):  # noqa: F811
    kill_with_loadable_handle(cli, RAISES_LATER.format(variable, 12))
    cli(*RUN, rc=1)
    assert ("same command starts from the beginning" in cli(*RUN, rc=1).err) == (variable == "val_loss")
    last = cli(*RUN)
    assert ("Starting from the beginning" in last.err) == (variable == "val_loss")
    assert results(last.out) == run_plainly(cli)


def test_programs_own_error_costs_no_work(cli):  # noqa: F811
    Path(cli.work, "handles.py").write_text("class Handle: pass")
    Path(cli.work, "train.py").write_text(HEAD + textwrap.dedent("""
        model = Model()
        for count in range(9):
            loss = model.step(0)
            assert count < 8 or os.path.exists(".cache/repaired")
        """))
    for _ in range(4):
        assert "AssertionError" in cli(*RUN, rc=1).err
    Path(cli.work, ".cache").mkdir(exist_ok=True)
    Path(cli.work, ".cache/repaired").touch()
    last = cli(*RUN)
    assert last.out == "step 8\nstep 9\n" and "may differ" not in last.err


@pytest.mark.parametrize("error", ["ConnectionError()", "RuntimeError('CUDA error: launch failure')",
                                   "FileNotFoundError()"], ids=["network", "device", "file"])
def test_outage_costs_no_work(cli, error):  # noqa: F811
    Path(cli.work, "handles.py").write_text("class Handle: pass")
    kill(cli, f"""
        model = Model()
        for count in range(12):
            output = model.step(0)
            if count == 11:
                raise {error}
        """, HEAD)
    for _ in range(3):
        assert cli(*RUN, rc=1).out.startswith("step 8\n")


def test_exception_on_the_last_way_keeps_the_training(cli):  # noqa: F811
    kill_training(cli, """
        model = Model()
        for count in range(14):
            loss = model.step(0)
            assert count < 12 or os.path.exists(".cache/repaired")
        """)
    for _ in range(3):
        assert cli(*RUN, rc=1).out.startswith("step 8\n")
    Path(cli.work, ".cache").mkdir(exist_ok=True)
    Path(cli.work, ".cache/repaired").touch()
    assert cli(*RUN).out.startswith("step 8\n")


def test_worker_that_is_busy_once_is_no_feeder(cli):  # noqa: F811
    cli.env["REITOS_TEST_BUSY_S"] = "3"
    kill(cli, """
        def serve(pipe):
            for is_slow in iter(pipe.recv, None):
                pipe.send(0)
                if is_slow and not is_continued():
                    multiprocessing.Event().wait(300)
        model, (pipe, theirs) = Model(), multiprocessing.Pipe()
        multiprocessing.Process(target=serve, args=[theirs], daemon=True).start()
        for count in range(8):
            loss = model.step()
            if count <= 4:
                pipe.send(count == 4); pipe.recv()
            save_if(count == 2); save_if(count == 4, "b"); kill_if(count == 6)
        """)
    second = cli(*RUN)
    assert second.out.startswith("step 4\n") and "order of samples" not in second.err, second.err


def test_damage_stops_the_floor(cli):  # noqa: F811
    kill_training(cli, """
        model = Model()
        for count in range(30):
            model.handle.is_warm = count == 0 or getattr(model.handle, "is_warm", False)
            scale = 1 if model.handle.is_warm else 1000
            loss = scale * model.step(0)
            model.w *= scale
        """)
    assert "Stopped: " in cli(*RUN, rc=1).err


@pytest.mark.parametrize("seconds", [0, 2000], ids=["short", "long"])
def test_loop_after_the_training_must_be_worth_repeating_it(cli, seconds):  # noqa: F811
    kill(cli, f"""
        work_for = int
        if not os.path.exists("undisturbed"):
            from autosave_cues import work_for
        model = Model()
        work_for(1000)
        for count in range(8):
            loss = model.step()
            save_if(count == 5)
        work_for({seconds})
        for row in range(6):
            print("row", row, model.steps.value)
            save_if(row == 2, "b"); kill_if(row == 4)
        print("result", model.w)
        """)
    second = cli(*RUN)
    assert second.out.startswith("step 1\n" if seconds else "step 7\n"), second.err
    assert results(second.out) == run_plainly(cli)


def test_savepoint_of_the_set_up_does_not_keep_a_training_from_its_own(cli):  # noqa: F811
    kill(cli, """
        def show_step():
            if not os.path.exists("undisturbed"):
                cell = sys.modules["reitos.autosave.service"]._active
                cell.rebuilding._blocked_since = time.monotonic() - 20
                cell.after_optimizer_step()
        class Trainer:
            def __init__(self):
                model = Model()
                for count in range(12):
                    loss = model.step()
                    show_step(); cues(count)
                print("result", model.w)
        for shard in range(3):
            save_if(shard == 1, "set-up")
        Trainer()
        """, "import time\n" + WHOLE)
    second = cli(*RUN)
    assert second.out.startswith("step 7\n") and results(second.out) == run_plainly(cli)


WHY = message("being-traced")
LOSS = Gaps(WHY, losses=("writer",))


@pytest.mark.parametrize(("gaps", "trains", "work_s", "failed", "expected"), [
    (None, True, 0, [], ["restore", "rebuild", "floor"]),
    (None, False, 0, [], ["restore", "rebuild"]),
    (None, True, 0, ["restore", "rebuild"], ["floor"]),
    (Gaps(WHY), False, 0, ["rebuild"], []),
    (Gaps(WHY, feeders=("loader",)), True, 0, [], ["floor", "rebuild"]),
    (LOSS, True, 599, [], []),
    (LOSS, True, 600, [], ["rebuild", "floor"]),
])
def test_order_of_the_ways(gaps, trains, work_s, failed, expected):
    savepoint = Details("", None, None, None, gaps, None, None, False, None, "", None, {},
                        loop_counts=[{}] if trains else None, work_s=work_s)
    found = ladder.list_ways(savepoint, "", dict.fromkeys(failed, WHY), True, lambda topic, posts: posts)
    assert found.ways == expected
