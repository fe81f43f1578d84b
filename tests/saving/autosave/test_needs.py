"""A savepoint is offered only if it has all that its frames can reach, and nothing waits for a lost thread."""

import re
from pathlib import Path

import pytest
from daemon import VENV
from long_cells import LongCellNotebook, start_daemon

LIBRARY = """import concurrent.futures, socket, threading, zlib
_session = None
class Callback:
    def on_step(self): pass
class Monitor(Callback):
    def __init__(self):
        self.thread = threading.Thread(target=threading.Event().wait, daemon=True)
        self.thread.start()
class Uploader(Callback):
    def __init__(self):
        self.pool = concurrent.futures.ThreadPoolExecutor(1)
        self.jobs = [self.pool.submit(block), self.pool.submit(block)]
    def finish(self):
        return len(concurrent.futures.wait([*self.jobs, self.pool.submit(int)]).done)
class World:
    def __init__(self): self.engine = zlib.compressobj()
    def __reduce__(self): return World, ()
    def reset(self): pass
    step = render = reset
class Trainer:
    def __init__(self, *callbacks): self.callbacks = callbacks
    def step(self):
        for callback in self.callbacks: callback.on_step()
class Loader:
    _num_yielded = 0
    def __iter__(self): return self
    def __next__(self):
        self._num_yielded += 1
        if self._num_yielded > 1500: raise StopIteration
def search(evaluate):
    for generation in "abc":
        for batch_idx in range(3): evaluate(generation, batch_idx)
def block():
    threading.Event().wait()
def init(level):
    global _session
    _session = level, zlib.compressobj(level)
def load_world():
    global world
    world = Scene()
class Scene:
    __init__ = World.__init__
    def __reduce__(self): return Scene, ()
def log():
    _session[1].compress(b"x")
"""
OWN_MODULE = "link = None\ndef report():\n    link.fileno()\ndef idle():\n    pass"
SETUP = """import concurrent.futures, multiprocessing.pool, queue, socket, threading, tracker
def fit(trainer):
    for i in range(6):
        trainer.step()
        save_if(i == 2); kill_if(i == 4)
    return i
class Reporter(tracker.Callback):
    def __init__(self): self.link = socket.socket()
"""
LOOP = "for i in range(6):\n    {}\n    save_if(i == 2); kill_if(i == 4)\n"
WORKER = """jobs, has_taken = queue.Queue(), threading.Event()
def work():
    jobs.get(); has_taken.set(); tracker.block()
jobs.put(1); threading.Thread(target=work, name="worker", daemon=True).start(); has_taken.wait()
"""
POOL = "pool = concurrent.futures.ThreadPoolExecutor(1)\n"
# name -> (setup, cell, obstacle)
REFUSED = {
    "argument": ("Reporter.on_step = lambda self: self.link.fileno()\nreporter = Reporter()\n"
                 "trainer = tracker.Trainer(reporter)", "fit(trainer)", r"could not be saved \(.*socket\)"),
    "global_of_a_callback": ("link = socket.socket()\nclass Sender(tracker.Callback):\n"
                             "    def on_step(self): link.fileno()",
                             "fit(tracker.Trainer(Sender()))", r"link could not be saved \(socket\)"),
    "variable_as_an_attribute": ("import sys\nlink = socket.socket()\n"
                                 "def read(): sys.modules['__main__'].link.fileno()", LOOP.format("read()"),
                                 r"link could not be saved \(socket\)"),
    "own_module": ("import own\nown.link = socket.socket()", LOOP.format("own.report()"), "own.link could not"),
    "library_state": ("tracker.init(1)", LOOP.format("tracker.log()"), "library state tracker._session could"),
    "queue": (WORKER, LOOP.format("jobs.put(i)") + "jobs.join()", "Queue that the thread worker serves"),
    "result": (POOL + "job = pool.submit(tracker.block)", LOOP.format("pass") + "job.result()",
               r"job could not be saved \(a task that is still running\)"),
    "results_of_map": (POOL + "rows = pool.map(lambda _: tracker.block(), [1])",
                       LOOP.format("pass") + "list(rows)", "rows could not be saved"),
    "episode": ("world = tracker.World()", LOOP.format("world.step()"), "in the middle of an episode"),
    "episode_with_another_reset": ("world, noise = tracker.World(), threading.Barrier(1)",
                                   LOOP.format("noise.reset(); world.step()"), "in the middle of an episode"),
    "episode_around_the_loop": ("world = tracker.World()\ndef update():\n " + LOOP.format("pass"),
                                "while True:\n    world.step(); update()", "in the middle of an episode"),
}
UNAFFECTED = {
    "attribute_of_the_constructor": ("reporter = Reporter()", "fit(tracker.Trainer(reporter))"),
    "other_variable": ("link, reporter = socket.socket(), Reporter()", "fit(tracker.Trainer())"),
    "other_function_of_own_module": ("import own\nown.link = socket.socket()", LOOP.format("own.idle()")),
    "attribute_named_like_a_variable": ("link, settings = socket.socket(), tracker.Callback()\n"
                                        "settings.link = 1\ndef read(): return settings.link",
                                        LOOP.format("read()")),
    "other_library": ("tracker.init(1)", LOOP.format("queue.Queue()")),
}


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="json", python=VENV / "bin/python")
    Path(started.env["PYTHONPATH"], "tracker.py").write_text(LIBRARY)
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    (notebook.folder / "own.py").write_text(OWN_MODULE)
    notebook.run(SETUP)
    yield notebook
    notebook.kill(notebook.pid())  # a pool's blocked thread would delay its exit
    notebook.close()


@pytest.mark.parametrize("name", REFUSED)
def test_no_offer_if_the_frames_reach_a_loss(nb, name):
    nb.only_restore()
    setup, cell, obstacle = REFUSED[name]
    nb.run(setup)
    nb.run_until_killed(cell)
    [savepoint] = [version["autosave"] for version in nb.autosaves()]
    assert not savepoint["resumable"] and "inexact" not in savepoint
    assert re.search(obstacle, savepoint["obstacle"])


@pytest.mark.parametrize("name", UNAFFECTED)
def test_loss_that_the_cell_cannot_use_is_no_obstacle(nb, name):
    setup, cell = UNAFFECTED[name]
    nb.run(setup)
    nb.run_until_killed(cell + "\nhas_ended = True")
    nb.run("%reitos continue")
    assert nb.value("has_ended") == "True"


def test_thread_that_only_a_library_holds_needs_consent(nb):
    nb.only_restore()
    nb.run_until_killed("last = fit(tracker.Trainer(tracker.Monitor()))")
    assert re.search(r"tracker's Monitor: thread.*--inexact", nb.run("%reitos continue", "error").text)
    nb.run("%reitos continue --inexact")
    assert nb.value("last") == "5"


def test_environment_that_the_loop_resets_needs_only_consent(nb):
    nb.run_until_killed("world = tracker.World()\n" + LOOP.format("world.reset(); world.step()"))
    nb.run("%reitos continue --inexact")
    assert nb.value("i") == "5"


def test_inexact_object_in_library_state_needs_consent(nb):
    nb.run("tracker.load_world()")
    nb.run_until_killed(LOOP.format("tracker.world.engine.compress(b'x')"))
    assert "library state tracker.world cannot be restored exactly" in nb.run("%reitos continue", "error").text


def test_unfinished_uploads_return_as_failed(nb):
    nb.run("uploader = tracker.Uploader()")
    nb.run_until_killed("result = fit(tracker.Trainer(uploader))\nfinished = uploader.finish()")
    assert "uploader (unfinished work of a background thread" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("finished, {type(job.exception()).__name__ for job in uploader.jobs}") == (
        "(3, {'LostWorkError'})")


def test_nothing_waits_for_lost_threads_after_a_crash_between_cells(nb):
    nb.run(WORKER + POOL + """jobs.put(2)
done = pool.submit(abs, -3); done.result()
running, own = pool.submit(tracker.block), concurrent.futures.Future()
threads = multiprocessing.pool.ThreadPool(1)
ready = threads.apply_async(abs, [-4]); ready.wait()
waiting = threads.apply_async(tracker.block)""")
    nb.calm(compared=False)
    nb.kill(nb.pid())
    assert re.search("jobs, pool, running, waiting .*returns as failed", nb.shown(nb.run("pass")))
    assert nb.value("done.result(), ready.get(), own.done(), pool.submit(abs, -5).result()") == (
        "(3, 4, False, 5)")
    for call in "running.result()", "waiting.get()", "jobs.join()":
        assert nb.run(call, "error").reply["ename"] == "LostWorkError"
    nb.run("threading.Thread(target=lambda: (jobs.get(), jobs.task_done())).start(); jobs.join()")


def test_cell_learns_once_of_its_outermost_loops_obstacle(nb):
    nb.only_restore()
    nb.run("from reitos.autosave import service\nlink = socket.socket()")
    shown = nb.shown(nb.run("""def layers():
    inner = socket.socket()
    for _ in range(2):
        inner.fileno(); save_if(i == 2, "inner")
for i in range(6):
    link.fileno(); layers(); save_if(i == 0)
    if i == 3:
        service._active.protection._saved_at = float('-inf')
    if i >= 3:
        service._active.protection.poll()"""))
    assert shown.count("could not continue after a crash, because link could not be saved (socket)") == 1


@pytest.mark.parametrize(("loops", "place"), [
    ("for epoch in range(1, 5):\n  for i in range(1500):\n    now = epoch, i", "at epoch 3, step 1,250"),
    ("for epoch in range(1, 5):\n  for x in [(n,) for n in range(1, 1500)]:\n    now = epoch, *x",
     "at epoch 3, step 1,250"),
    ("for epoch in range(1, 5):\n for phase in ['train']:\n  for i in range(1500):\n    now = epoch, i",
     "at epoch 3, step 1,250"),
    ("for fold in range(5):\n  for k in range(1500):\n    now = fold, k", "at fold 3, k = 1250"),
    ("for step in range(1, 5):\n  for micro_step in range(1500):\n    now = step, micro_step",
     "at step 3, micro_step = 1250"),
    ("for epoch in range(5):\n  for _ in range(1500):\n    now = epoch, _", "at epoch 3, step 1,250"),
    ("for fold in range(5):\n  for _ in range(1500):\n    now = fold, _", "at fold 3, iteration 1,250"),
    ("for epoch in range(5):\n for batch in range(1500):\n  for i in [7]:\n    now = epoch, batch",
     "at epoch 3, batch 1,250"),
    ("for epoch in range(5):\n for batch in range(1500):\n  for step in range(1):\n    now = epoch, batch",
     "at epoch 3, batch 1,250"),
    ("for n in range(5):\n  for steps_done_in_this_epoch in range(1500):\n"
     "    now = n, steps_done_in_this_epoch", "at n = 3, step 1,250"),
    ("for input_len in [24]:\n for epoch in range(5):\n  for i in range(1500):\n    now = epoch, i",
     "at epoch 3, step 1,250"),
    ("for step in range(5):\n  for new_pos in range(1500):\n    now = step, new_pos", "at step 3"),
    ("for epoch in range(5):\n  for x in map(float, range(1500)):\n    now = epoch, x",
     "at epoch 3, in the loop on line 2"),
    ("global_step = 0\nfor epoch in range(5):\n  for x in map(float, range(1500)):\n    global_step += 1\n"
     "    now = epoch, x", "at epoch 3, step 5,751"),
    ("class Run: pass\nrun = Run(); run.step = 0\nwhile run.step < 5:\n    run.step += 1; now = run.step, 1250",
     "at step 3"),
    ("epochs = 5\nfor i in range(epochs):\n    now = i, 1250", "at the end of epoch 3"),
    ("for iter in range(5):\n    now = iter, 1250", "at the end of iteration 3"),
    ("for epoch in range(5):\n  for bx, _ in enumerate(tracker.Loader()):\n    now = epoch, bx",
     "at epoch 3, step 1,250"),
    ("limit, done = 9, []\nwhile len(done) < limit:\n  done += [0]\n  for epoch in [len(done)]:\n"
     "    now = epoch, 1250", "at the end of epoch 3"),
    ("for epoch in range(5):\n    now = epoch, 1250", "at the end of epoch 3")])
def test_exact_continuation_shows_one_line_with_its_place(nb, loops, place):
    nb.run_until_killed(f"{loops}\n    save_if(now == (3, 1250)); kill_if(now[0] == 4)")
    first, result = nb.shown(nb.run("%reitos continue")).strip().splitlines()
    assert re.fullmatch(rf"Continuing {place} \([\d :-]+\)\.", first)
    assert re.match("Verified|Not verified", result)


@pytest.mark.parametrize(("items", "place"), [("range(40)", "after iteration 28 of"), ("range(9, 40)", "in")])
def test_a_place_never_names_an_underscore(nb, items, place):
    nb.run("tqdm = lambda items: map(int, items)  # it does not tell how many it has yielded")
    nb.run_until_killed(f"for _ in tqdm({items}):\n    save_if(_ == 27); kill_if(_ == 29)")
    assert [each["autosave"]["counters"] for each in nb.autosaves()] == ["iteration=27"]
    assert f"{place} the loop on line 1" in nb.shown(nb.run("%reitos continue"))


def test_an_object_without_a_variable_is_named_by_its_class(nb):
    nb.only_restore()
    nb.run("class Agent:\n    def run(self):\n        self.link = socket.socket()\n"
           "        for i in range(4): save_if(i == 1); kill_if(i == 3); self.link.fileno()")
    nb.run_until_killed("Agent().run()")
    assert "the Agent in run() could not be saved" in nb.run("%reitos continue", "error").text


def test_counter_of_a_librarys_inner_loop_is_not_given_as_the_place(nb):
    nb.run_until_killed("def evaluate(*now):\n    save_if(now == ('b', 0)); kill_if(now == ('c', 0))\n"
                        "tracker.search(evaluate)")
    assert "of search() in tracker." in nb.shown(nb.run("%reitos continue"))


def test_scan_of_a_folder_that_the_cell_changes_after_its_savepoint(nb):
    nb.run("""import os, pathlib
os.mkdir("rows")
for name in "abcdefgh":
    pathlib.Path("rows", name).touch()
os.utime("rows", (0, 0))
names, done = os.listdir("rows"), []""")
    nb.run_until_killed("""with os.scandir("rows") as scan:
    for entry in scan:
        done.append(entry.name)
        if len(done) > 2:
            os.rename(entry.path, entry.path + ".done")
        save_if(len(done) == 2); kill_if(len(done) == 4)
        if len(done) == 5:
            del entry
        save_if(len(done) == 5, "again"); kill_if(len(done) == 7, "at last")""")
    nb.run_until_killed("%reitos continue")
    nb.run("%reitos continue")
    assert nb.value("done == names, list(scan)") == "(True, [])"
    assert len(list(nb.folder.glob("rows/?.done"))) == 6


@pytest.mark.parametrize("end", ["kill_if(i == 4)", "assert i < 4"])
def test_saves_that_keep_failing_are_reported_to_the_end(nb, end):
    nb.calm(compared=False)
    nb.run("from reitos.state.process import ambient\nfrom reitos.state.saving import health\n"
           "health.REMINDER_S = float('inf')\n"
           "ambient.capture = lambda shell: 1 / 0")
    assert "State not saved" in nb.shown(nb.run("pass"))
    assert "State not saved" not in nb.shown(nb.run("pass"))
    nb.wait_log("Traceback")
    cell = f"health.REMINDER_S = 0\nfor i in range(6):\n    save_if(i < 3, i); {end}"
    assert nb.shown(nb.c.execute(cell)).count("State not saved") == 1
    assert "could not be saved: ZeroDivisionError" in nb.run("%reitos continue", "error").text


def test_setting_that_cannot_be_read_does_not_fail_the_save(nb):
    nb.run("from reitos.state.process import patches\npatches.extended = lambda: 1 / 0")
    nb.run_until_killed(LOOP.format("pass"))
    assert "assignments to modules and classes (ZeroDivisionError" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("i") == "5"
