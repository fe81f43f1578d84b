"""What surrounds a training does not keep it from continuing: threads, renderers, checkouts and shells."""

import contextlib
import re
import shutil
import socket
from pathlib import Path

import pytest
from daemon import BUILD, Daemon
from long_cells import LongCellNotebook, install_cues, start_daemon
from waiting import code_setting_timers, wait_until

LOOP = "for step in range(6):\n    {}\n    save_if(step == 2); kill_if(step == 4)\n"
STEPS = list(range(6))


def open_notebook(daemon, request):
    return contextlib.closing(LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name)))


@pytest.fixture(scope="module")
def daemon():
    with contextlib.closing(start_daemon(preload="json")) as started:
        shutil.copy(Path(__file__).with_name("service_library.py"), started.env["PYTHONPATH"])
        yield started


@pytest.fixture
def nb(daemon, request):
    with open_notebook(daemon, request) as notebook:
        notebook.run("import threading, service_library as library")
        yield notebook


def test_idle_threads_start_again_once(nb):
    nb.run("library.init()\nresult = library.result()\nsleeper = library.Sender('after_sleep')\n"
           "senders = [library.Sender('on_queue', keeps_thread=False), library.Sender('on_condition')]")
    everyone = "(library.current, sleeper, *senders)"
    nb.run_until_killed(LOOP.format(f"[each.log(step) for each in {everyone}]"))
    assert "Not restored" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value(f"[each.finish() for each in {everyone}]") == repr([STEPS] * 4)
    wait_until(lambda: nb.value("[each.name for each in threading.enumerate()].count('on_event')") == "1",
               "the thread of the replaced state to end")
    nb.calm()
    nb.kill(nb.pid())
    assert nb.value(f"[each.log(6) or each.finish() for each in {everyone}]") == repr([[*STEPS, 6]] * 4)


def test_sleeping_thread_writes_nothing_during_a_savepoint(nb):
    nb.run_until_killed("writer = library.Starter.writer = library.Writer('polling')\n"
                        "starter = library.Starter()\n" + LOOP.format("writer.log(step)"))
    nb.run("%reitos continue")
    nb.run("writer.may_write = True; writer.finish()")
    assert (nb.folder / "rows").read_text() == "012345"


def test_thread_that_wakes_after_its_variable_was_saved_repeats_no_row(nb):
    nb.run_until_killed("early = library.Starter.writer = library.Writer('on_notification')\n"
                        "late = library.Flusher()\n" + LOOP.format("early.rows.put(step)"))
    nb.run("%reitos continue")
    nb.run("early.may_write = True; early.flush()")
    assert (nb.folder / "rows").read_text() == "012345"


def test_rows_at_a_librarys_own_paths_are_named(nb):
    nb.run_until_killed(LOOP.format("library.track(step)"))
    notice = nb.shown(nb.run("%reitos continue"))
    assert ".cache/runs.db" in notice and "tracked" in notice
    assert (nb.folder / "tracked").read_text() == "01234345"


@pytest.mark.parametrize("method", ["counting", "resetting", "holding"])
def test_thread_with_state_in_its_frame_is_not_started_again(nb, method):
    nb.only_restore()
    nb.run(code_setting_timers(busy_thread_s=0.1))
    nb.run_until_killed(f"sender = library.Sender({method!r}); sender.log(0); sender.finish()\n"
                        + LOOP.format("sender.log(step)"))
    assert [version["autosave"]["resumable"] for version in nb.autosaves()] == [False]


def test_savepoint_keeps_objects_whose_reducers_count_as_slow(nb):
    nb.run(code_setting_timers(slow_reducer_s=0, slow_reducer_max_s=0))
    nb.run_until_killed("library.init()\n" + LOOP.format("library.current.log(step)"))
    nb.run("%reitos continue")
    assert nb.value("library.current.finish()") == repr(STEPS)


# ---- real libraries ----

TOOLKIT = """
from autosave_cues import kill_if, save_if
def apply(weight, loss):
    loss.backward()
    weight.data -= 0.01 * weight.grad
def train_step(step, weight):
    loss = weight.square().sum()
    save_if(step == 2)
    for factor in 1, 2:
        loss = loss * factor
    apply(weight, loss)
def fit(weight):
    for step in range(6):
        train_step(step, weight)
        kill_if(step == 4)
"""
RENDERING = """
import gymnasium, pygame, zlib
envs = [gymnasium.make(name, render_mode="rgb_array")
        for name in ("CartPole-v1", "FrozenLake-v1", "Blackjack-v1", "Pendulum-v1")]
for env in envs:
    env.reset(seed=0); env.action_space.seed(0)
surfaces = [pygame.Surface((5, 3), *kind) for kind in [(0, 8), (0, 16), (0, 24), (pygame.SRCALPHA, 32)] * 2]
surfaces[0].set_palette_at(1, (9, 8, 7)); surfaces[1].set_colorkey((0, 0, 0))
surfaces[2].set_alpha(99); surfaces[3].set_alpha(None); surfaces[4].set_clip((1, 1, 2, 2))
surfaces.append(surfaces[7].subsurface((1, 1, 2, 2)))
mask = pygame.Mask((70, 3))
pictures = []
def draw(step):
    mask.set_at((13 * step, step % 3))
    pictures.append((mask.count(), mask.centroid()))
    for env in envs:
        env.step(env.action_space.sample())
        pictures.append(zlib.crc32(env.render().tobytes()))
    for surface in surfaces:
        surface.set_at((step % 5, 1), (40 * step, 8, 7, 100))
        target = pygame.Surface((5, 3)); target.fill("blue"); target.blit(surface, (0, 0))
        pictures.append(zlib.crc32(target.get_buffer().raw))
"""
UNIGRAM = """
import random, tokenizers
random.seed(0)
model = tokenizers.models.Unigram([(str(i), -10 * random.random()) for i in range(200)], 0)
tokenizer = tokenizers.Tokenizer(model)
tokenizer.add_special_tokens(["<end>"]); tokenizer.enable_truncation(9)
"""
MECAB = r"""
import fugashi, pathlib, transformers
files = {"dicrc": "cost-factor = 800\nbos-feature = B", "matrix.def": "1 1\n0 0 0", "words.csv": "ab,0,0,1,W",
         "char.def": "DEFAULT 0 0 1\nSPACE 0 1 0\n0x0020 SPACE", "unk.def": "DEFAULT,0,0,9,U\nSPACE,0,0,9,U",
         "vocab.txt": "[UNK]\nab\nc"}
for name, text in files.items():
    pathlib.Path(name).write_text(text + "\n")
fugashi.build_dictionary("index -f utf8 -t utf8")
options = {"mecab_dic": None, "mecab_option": f"-r /dev/null -d {pathlib.Path.cwd()}"}
tokenizer, edited = [
    transformers.BertJapaneseTokenizer("vocab.txt", word_tokenizer_type="mecab", mecab_kwargs=options)
    for _ in range(2)]
edited.word_tokenizer.do_lower_case = True
"""
IGNITE = """
from ignite.engine import Engine
from reitos.autosave import service
seen = []
def describe_protection(engine, step):
    save_if(True, "refused"); service._active._on_poll(0)  # as the timer does
    return service._active.execution.describe()
def train_step(engine, step):
    seen.append(step)
    save_if(step == 2); kill_if(step == 4)
"""
PROGRAMS = {
    "checkout": ("import torch, toolkit\nweight = torch.ones(2, requires_grad=True)", "toolkit.fit(weight)",
                 "weight.tolist()"),
    "rendering": (RENDERING, LOOP.format("draw(step)"), "pictures"),
    "unigram": (UNIGRAM, LOOP.format("ids = tokenizer.encode('123<end>').ids"),
                "ids, tokenizer.to_str(), model.__getstate__()"),
}


@pytest.fixture
def ml_nb(request, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    env = {"REITOS_STATE_AUTOSAVE": "1000000", "SDL_AUDIODRIVER": "dummy", "SDL_VIDEODRIVER": "dummy",
           "HF_HUB_OFFLINE": "1", "HF_HUB_DISABLE_TELEMETRY": "1", "HF_HOME": str(tmp_path / "hub"),
           "GRADIO_SERVER_PORT": str(port), "GRADIO_NUM_PORTS": "1"}
    [packages] = BUILD.glob("venv-surroundings/lib/*/site-packages")
    (tmp_path / "toolkit.py").write_text(TOOLKIT)
    with contextlib.closing(Daemon(env=env, python=BUILD / "venv-ml/bin/python", preload="json")) as daemon:
        daemon.env["PYTHONPATH"] = f"{install_cues(Path(daemon.home))}:{packages}:{tmp_path}"
        with open_notebook(daemon.start(), request) as notebook:
            yield notebook


@pytest.mark.extended
@pytest.mark.parametrize("name", PROGRAMS)
def test_continues_exactly(ml_nb, name):
    setup, cell, result = PROGRAMS[name]
    expected = ml_nb.undisturbed(setup, cell, result)
    ml_nb.run(setup)
    ml_nb.run_until_killed(cell)
    assert "Not restored" not in ml_nb.shown(ml_nb.run("%reitos continue"))
    assert ml_nb.value(result) == expected


@pytest.mark.extended
def test_japanese_tokenizer_is_exact_unless_its_splitter_was_edited(ml_nb):
    ml_nb.run(MECAB)
    ml_nb.run_until_killed(LOOP.format("words = tokenizer.tokenize('abc')"))
    shown = ml_nb.shown(ml_nb.run("%reitos continue"))
    assert "Not restored exactly: edited (" in shown
    assert ml_nb.value("step, words") == "(5, ['ab', 'c'])"


@pytest.mark.extended
def test_ignite_continues_with_the_option_that_the_refusal_names(ml_nb):
    option = "Engine.interrupt_resume_enabled = False"
    ml_nb.run(IGNITE)
    assert option in ml_nb.value("Engine(describe_protection).run([0]).output")
    ml_nb.run(option)
    ml_nb.run_until_killed("state = Engine(train_step).run(range(6))")
    ml_nb.run("%reitos continue")
    assert ml_nb.value("seen") == repr(STEPS)


@pytest.mark.extended
@pytest.mark.parametrize("has_dashboard", [False, True])
def test_trackio_run_gets_every_step(ml_nb, has_dashboard):
    ml_nb.run(f"import trackio\ntrackio.init(project='p', name='r', auto_log_cpu=True, embed={has_dashboard});")
    wait = "while step == 4 and len(trackio.SQLiteStorage.get_logs('p', 'r')) < 5: time.sleep(0.05)"
    ml_nb.run("import time")
    ml_nb.run_until_killed(LOOP.format("trackio.log({'x': step})\n    " + wait) + "trackio.finish()")
    assert "p.db" in ml_nb.shown(ml_nb.run("%reitos continue"))
    rows = "sorted({(row['step'], row['x']) for row in trackio.SQLiteStorage.get_logs('p', 'r')})"
    assert ml_nb.value(rows) == repr([(step, step) for step in STEPS])
