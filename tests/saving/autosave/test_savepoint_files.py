"""The files that a continued cell reads and writes."""

import re
import shutil
from pathlib import Path

import pytest
from long_cells import LongCellNotebook, start_daemon

SETUP = """
import contextlib, csv, logging, os, pathlib, shutil, types
shutil.rmtree('out', ignore_errors=True); os.mkdir('out')
pathlib.Path('out/old').write_text('old')
pathlib.Path('in.csv').write_bytes(''.join(f'{n},{"é" * 900}\\r\\n' for n in range(12)).encode())
seen = []
"""
RESULT = ("seen, {str(p): p.read_bytes() for p in sorted(pathlib.Path('out').rglob('*')) "
          "if p.is_file() and 'after-savepoint' not in str(p)}")
CUE = "\n    save_if(i == 3); kill_if(i == 8)\n"
LOOP = "for i in range(12):\n    "
APPEND = LOOP + "with open('out/a', 'a') as f: print(i, file=f)" + CUE
HELD = ("log = types.SimpleNamespace(file=open('out/a', 'w'))\n" + LOOP + "print(i, file=log.file, flush=True)"
        + CUE + "log.file.close()")
CELLS = {
    "attribute": HELD,
    "reopened": APPEND,
    "first_written_later": LOOP + "if i > 5:\n        for n in 'old', 'new':\n"
                                  "            with open('out/' + n, 'a') as f: print(i, file=f)" + CUE,
    "rewritten": LOOP + "p = pathlib.Path('out/old'); p.write_text(str(i) + p.read_text())" + CUE,
    "replaced": LOOP + "p = pathlib.Path('out/tmp'); p.write_text(open('out/old').read() + str(i)); "
                       "p.replace('out/old')" + CUE,
    "rotated_folders": LOOP + "os.mkdir(f'out/{i}'); pathlib.Path(f'out/{i}/a').write_text('x')\n"
                              "    if i: shutil.rmtree(f'out/{i - 1}')" + CUE,
    "logging": "log = logging.getLogger('a'); log.handlers = [logging.FileHandler('out/a')]\n"
               + LOOP + "log.error(i)" + CUE,
    "redirected": "with open('out/a', 'w') as f, contextlib.redirect_stdout(f), "
                  "open(os.devnull) as empty, open(os.devnull, 'w') as null:\n  "
                  + LOOP + "print(i, flush=True); null.write('x')" + CUE,
    "function": "def work():\n with open('in.csv') as lines, open('out/a', 'w') as f:\n"
                "  for i, line in enumerate(lines):\n    f.write(line)" + CUE + "work()",
    "closed_writer": "with open('out/a', 'w') as f: w = csv.writer(f)\n" + LOOP + "seen.append(bool(w))" + CUE,
    "lines": "for i, line in enumerate(open('in.csv', encoding='utf-8')):\n    seen.append(line)" + CUE,
    "csv": "rows = csv.reader(open('in.csv', newline=''))\n"
           "f = open('out/a', 'w', newline='', encoding='utf-16')\n"
           "w = csv.DictWriter(f, 'ab', delimiter=';')\nfor i, row in enumerate(rows):\n"
           "    w.writerow({'a': row, 'b': rows.line_num})" + CUE + "f.close()",
    "chunks": "import pandas\nfor i, chunk in enumerate(pandas.read_csv('in.csv', chunksize=1)):\n"
              "    chunk.to_csv('out/a', mode='a')" + CUE,
    "memory_map": "import numpy\nm = numpy.memmap('out/m', 'i4', 'w+', shape=8); half = m[4:]\n"
                  + LOOP + "m += i; half *= 2" + CUE + "del m, half",
}


@pytest.fixture(scope="module")
def daemon():
    started = start_daemon(preload="pandas")
    yield started
    started.close()


@pytest.fixture
def nb(daemon, request):
    notebook = LongCellNotebook(daemon, re.sub(r"\W", "-", request.node.name))
    notebook.run(SETUP)
    yield notebook
    notebook.close()


def numbers(nb, name="a"):
    return [int(word) for word in (nb.folder / "out" / name).read_text().split()]


@pytest.mark.parametrize("name", CELLS)
def test_files_equal_those_of_an_undisturbed_run(nb, name):
    expected = nb.undisturbed("pass", CELLS[name], RESULT)
    nb.run(SETUP)
    nb.run_until_killed(CELLS[name])
    notice = nb.shown(nb.run("%reitos continue"))
    assert "Continuing" in notice and "NOT" not in notice
    assert nb.value(RESULT) == expected


@pytest.mark.parametrize("cell", [APPEND, HELD], ids=["reopened", "open"])
def test_removed_rows_are_kept_and_named_after_each_crash(nb, cell):
    nb.run_until_killed(cell.replace("kill_if(i == 8)", "kill_if(i == 8); kill_if(i == 9, 'again')"))
    nb.run_until_killed("%reitos continue")
    assert "kept in .after-savepoint/out/a.after-savepoint-2" in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(12)]
    assert numbers(nb, "../.after-savepoint/out/a.after-savepoint") == [*range(4, 9)]
    assert numbers(nb, "../.after-savepoint/out/a.after-savepoint-2") == [*range(4, 10)]


@pytest.mark.parametrize("cell", [APPEND, HELD], ids=["reopened", "open"])
def test_file_that_something_else_changed_is_left_alone(nb, cell):
    nb.run_until_killed(cell)
    nb.run("with open('out/a', 'a') as other: print(99, file=other)")
    assert "out/a (changed by something else)" in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(9), 99, *range(4, 12)]


def test_rerun_that_truncates_the_file_is_undone(nb):
    cell = HELD.replace("    save_if", "    assert not fails; save_if")
    nb.run("fails = False")
    nb.run_until_killed(cell)
    nb.run("fails = True")
    nb.run(cell, "error")
    nb.run(re.search(r"%reitos continue \d+", nb.run("%reitos continue", "error").text)[0] + " --as-saved")
    assert numbers(nb) == [*range(12)]


@pytest.mark.parametrize("cell", [APPEND, HELD], ids=["reopened", "open"])
def test_option_leaves_files_alone(nb, cell):
    nb.run_until_killed(cell)
    nb.run("%env REITOS_CONTINUE=keep-file")
    assert "unknown word keep-file " in nb.run("%reitos continue", "error").text
    nb.run("%env REITOS_CONTINUE=keep-files")
    assert "out/a (REITOS_CONTINUE has keep-files)" in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(9), *range(4, 12)]


def test_path_in_a_local_module_is_rewound(nb):
    (nb.folder / "logs.py").write_text("def add(i):\n    with open('out/a', 'a') as f: print(i, file=f)")
    nb.run_until_killed("import logs\n" + LOOP + "logs.add(i)" + CUE)
    nb.run("%reitos continue")
    assert numbers(nb) == [*range(12)]


def test_removed_flag_returns(nb):
    (nb.folder / "flag").touch()
    nb.run_until_killed(LOOP + "if i == 6 and os.path.exists('flag'): os.remove('flag'); seen.append(i)" + CUE)
    nb.run("%reitos continue")
    assert nb.value("seen") == "[6]"


@pytest.mark.parametrize("guard", [
    "if i == 8 and not os.path.exists('crashed'):\n        pathlib.Path('crashed').touch()",
    "if i == 8 and not os.path.exists('crashed'):\n        with open('crashed', 'w') as f:\n"
    "          f.write('1')",
    "if i == 8 and os.path.exists('in.csv'):\n        os.remove('in.csv')"], ids=["touch", "write", "remove"])
def test_file_that_guards_a_deliberate_crash_stays(nb, guard):
    nb.run_until_killed(APPEND.replace("kill_if(i == 8)", "import autosave_cues as c; c.wait_until_durable()")
                        + f"    {guard}\n        os.kill(os.getpid(), 9)")
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(12)]


def test_libraries_do_not_take_kept_files_for_their_own(nb):
    nb.run_until_killed(LOOP + "os.mkdir(f'out/checkpoint-{i}')\n    for folder in '.', f'checkpoint-{i}':\n"
                        "        print(i, file=open(f'out/{folder}/a.tfevents.1', 'a'))" + CUE)
    nb.run("%reitos continue")
    assert [len(list(nb.folder.rglob(name))) for name in ("checkpoint-*", "*tfevents*")] == [12, 13]


def test_host_without_the_undo_log(nb):
    nb.run_until_killed(HELD.replace("    save_if", "    open('out/b', 'a').write('x'); save_if"))
    nb.run("pass")
    shutil.rmtree(Path(nb.d.data, "undo"))
    assert "out/b (changed, and this host" in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(12)]


def test_file_of_a_child_process_returns(nb):
    nb.run_until_killed(LOOP + "os.system(f'echo {i} >> out/a')" + CUE)
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert numbers(nb) == [*range(12)]


def test_changed_input_is_refused(nb):
    nb.run_until_killed(CELLS["lines"])
    (nb.folder / "in.csv").write_text("other\n" * 9000)
    assert "in.csv was changed" in nb.run("%reitos continue", "error").text


def test_checkout_opens_no_file_for_writing(nb):
    nb.run_until_killed(HELD)
    nb.run(f"%reitos checkout {nb.autosaves()[0]['version']}")
    nb.run("log.file.write('x')", "error")
    assert numbers(nb) == [*range(9)]
