"""The file undo, whoever writes: renames, links, deletions, databases, and what stands in its way."""

import json
import os
import re
import sqlite3
import stat
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from long_cells import LongCellNotebook

SETUP = """
import glob, logging.handlers, os, shutil, sqlite3, tempfile
from pathlib import Path
shutil.rmtree('w', ignore_errors=True); os.makedirs('w/in'); os.mkdir('w/done')
for n in range(8):
    Path(f'w/in/{n}').write_text(str(n)); os.chmod(f'w/in/{n}', 0o664)
def large(path, text):
    with open(path, 'w') as file: file.write(text); file.truncate(65 << 20)
def sql(query, *values):
    db = sqlite3.connect('w/a.db'); rows = db.execute(query, values).fetchall(); db.commit(); db.close()
    return rows
seen = []
"""
PARTIAL = "Files NOT returned to the savepoint"


def loop(*lines, before="", after=""):
    body = "".join(f"    {line}\n" for line in (*lines, "save_if(i == 2); kill_if(i == 5)"))
    return f"{before}\nfor i in range(8):\n{body}{after}"


MARKED_DONE = ("if not sql('select 1 from done where i = ?', i):",
               "    Path(f'w/done/{i}').write_text(str(i)); sql('insert into done values (?)', i)")
REVERSIBLE = {
    "moved": loop("shutil.move(f'w/in/{i}', f'w/done/{i}')", before="large('w/in/4', 'big')"),
    "listed": loop("name = min(os.listdir('w/in')); seen.append(sorted(os.listdir('w/done')))",
                   "shutil.copy('w/in/' + name, 'w/done'); os.remove('w/in/' + name)"),
    "hard_link": loop("if i: os.remove('w/input')", "os.link(f'w/in/{i}', 'w/input')",
                      "seen.append(Path('w/input').read_text())"),
    "written_through_link": loop("Path('w/best').write_text(Path('w/in/0').read_text() + str(i))",
                                 before="os.link('w/in/0', 'w/best')"),
    "symbolic_link": loop("os.symlink(f'in/{i}', 'w/new'); os.replace('w/new', 'w/latest')",
                          "os.symlink('latest', f'w/{i}'); print(i, file=open('w/latest', 'a'))"),
    "swapped": loop("os.rename('w/in/0', 'w/t'); os.rename('w/in/1', 'w/in/0'); os.rename('w/t', 'w/in/1')",
                    "seen.append(Path('w/in/0').read_text())"),
    "modes": loop("seen.append(os.stat(f'w/in/{i}').st_mode); os.chmod(f'w/in/{i}', 0o400)"),
    "folder_renamed": loop("os.rename(f'w/at{i}', f'w/at{i + 1}'); os.remove(f'w/at{i + 1}/{i}')",
                           before="os.rename('w/in', 'w/at0')"),
    "folder_becomes_link": loop("if i == 4: os.rename('w/in', 'w/real'); os.symlink('real', 'w/in')",
                                "print(i, file=open(f'w/in/{i}', 'a'))"),
    "emptied_folder_removed": loop("if i < 7: print(i, file=open('w/done/part', 'a'))",
                                   "if i == 7: os.rename('w/done/part', 'w/all'); os.rmdir('w/done')"),
    "large_rotation": loop("large(f'w/ck{i}', str(i))", "if i: os.remove(f'w/ck{i - 1}')"),
    "skip_if_done": loop("if not os.path.exists(f'w/{i}.done'): seen.append(i); Path(f'w/{i}.done').touch()"),
    "held_log_renamed": loop("print(i, file=log, flush=True)", "if i == 4: os.rename('w/log', 'w/log.1')",
                             before="log = open('w/log', 'w')", after="log.close()"),
    "held_log_deleted": loop("print(i, file=log, flush=True)",
                             "if i == 4: seen.append(open('w/log').read()); os.remove('w/log')",
                             before="log = open('w/log', 'w')", after="log.close()"),
    "open_input_moved": loop("seen.append(source.read(1))", "if i == 4: os.rename('w/text', 'w/done/text')",
                             before="Path('w/text').write_text('abcdefgh'); source = open('w/text')"),
    "rotating_handler": loop("log.error('%d' % i * 9)", before="log = logging.getLogger('r'); log.handlers = "
                             "[logging.handlers.RotatingFileHandler('w/log', maxBytes=25, backupCount=9)]"),
    "temporary_folder": loop("with tempfile.TemporaryDirectory(dir='w') as t:",
                             "    os.system(f'echo {i} > {t}/a'); os.rename(t + '/a', f'w/done/{i}')"),
    "database": loop(*MARKED_DONE, before="sql('create table done (i)')"),
    "new_database": loop("if i == 3: sql('create table t (i)')",
                         "if i > 3: sql('insert into t values (?)', i)"),
    "wal_database": loop(*MARKED_DONE, before="sql('pragma journal_mode = wal'); sql('create table done (i)')"),
    "large_overwritten": loop("seen.append(open('w/last').read(1)); large('w/last', str(i))",
                              before="large('w/last', 'old')"),
    "series": loop("if i == 4: os.system('mkdir w/next; ln -sfn next w/to')",
                   "seen.append(len(glob.glob('w/*/*')))",
                   "for n in range(30 * i, 30 * i + 35): print(i, file=open(f'w/to/{n}', 'a'))",
                   before="os.symlink('done', 'w/to')"),
    "child_appends": loop("os.system(f'echo {i} >> w/rows; echo {i} > w/child{i}')"),
    "child_marks": loop("if not os.path.exists(f'w/{i}.done'): seen.append(i); os.system(f'touch w/{i}.done')"),
    "child_moves_and_deletes": loop("seen.append(sorted(os.listdir('w/in')))",
                                    "os.system(f'mv w/in/{i} w/done' if i % 2 else f'rm w/in/{i}')"),
    "child_rewrites": loop("os.system(f'echo $(cat w/in/0) {i} > w/new; cp w/new w/in/0')",
                           "os.system('sed -i s/$/x/ w/in/1')"),
    "child_renames_folder": loop("os.system(f'mv w/at{i} w/at{i + 1}; rm w/at{i + 1}/{i}')",
                                 before="os.rename('w/in', 'w/at0')"),
    "child_removes_tree": loop("if i < 5: seen.append(sorted(os.listdir('w/in')))",
                               "if i == 4: os.system('rm -r w/in; ln -s done w/in')"),
    "child_overwrites_large": loop("seen.append(open('w/last').read(1))",
                                   "os.system(f'echo {i} > w/last; truncate -s 65M w/last')",
                                   before="large('w/last', 'old')"),
    "child_rotates_log": loop("print(i, file=open('w/rows', 'a'))", "if i == 4: os.system('mv w/rows w/old')",
                              "os.system(f'echo {i} >> w/old')"),
    "forked_worker": loop("if not os.fork(): print(i, file=open('w/rows', 'a'), flush=True); os._exit(0)",
                          "os.wait()"),
}


@pytest.fixture
def nb(cue_daemon, request):
    with closing(LongCellNotebook(cue_daemon, re.sub(r"\W", "-", request.node.name))) as notebook:
        notebook.run(SETUP)
        yield notebook


def content(path):
    if path.is_symlink():
        return os.readlink(path)
    if path.suffix == ".db":
        with closing(sqlite3.connect(path)) as db:
            return list(db.iterdump())
    if path.is_file():
        with open(path) as file:
            return file.read(999).strip("\0"), path.stat().st_size, stat.S_IMODE(path.stat().st_mode)
    return "folder"


def tree(nb):
    top = nb.folder / "w"
    return {str(path.relative_to(top)): content(path) for path in sorted(top.rglob("*"))
            if ".after-savepoint" not in str(path)}


def expected_of(nb, cell):
    seen, files = nb.undisturbed("pass", cell, "seen"), tree(nb)
    nb.run(SETUP)
    return seen, files


def words(nb, name):
    return (nb.folder / "w" / name).read_text().split()


@pytest.mark.parametrize("name", REVERSIBLE)
def test_folder_equals_that_of_an_undisturbed_run(nb, name):
    expected = expected_of(nb, REVERSIBLE[name])
    nb.run_until_killed(REVERSIBLE[name])
    notice = nb.shown(nb.run("%reitos continue"))
    assert "Files returned to the savepoint" in notice and "NOT" not in notice
    assert (nb.value("seen"), tree(nb)) == expected


def test_notice_names_folders_in_place_of_their_files(nb):
    nb.run("import os, tempfile\nscratch = tempfile.mkdtemp()")
    nb.run_until_killed("for i in range(3):\n    if i:\n        os.makedirs(f'new{i}/inner')\n"
                        "        for name in 'a', 'inner/b': open(f'new{i}/{name}', 'w').write(name)\n"
                        "    if i == 1: os.rmdir(scratch)\n    save_if(i == 0); kill_if(i == 1)")
    notice = nb.shown(nb.run("%reitos continue"))
    assert "savepoint: new1. What was written after it is kept in .after-savepoint." in notice


def test_moved_and_deleted_files_keep_their_inodes(nb):
    inodes = [(nb.folder / f"w/in/{i}").stat().st_ino for i in range(8)]
    nb.run_until_killed(loop("seen.append(os.stat(f'w/in/{i}').st_ino)",
                             "os.remove(f'w/in/{i}') if i % 2 else os.rename(f'w/in/{i}', f'w/done/{i}')"))
    nb.run("%reitos continue")
    assert nb.value("seen") == str(inodes)
    assert not list(nb.folder.rglob("*after-savepoint*"))


NATIVE_WRITER = """import ctypes, sys
from reitos.patches.patching import Patch
from reitos.state.common import native_writes
def save(path, text):
    libc = ctypes.CDLL(None)
    if (file := libc.creat(path.encode(), 0o644)) >= 0:
        libc.write(file, text.encode(), len(text)); libc.ftruncate(file, ctypes.c_long(65 << 20))
        libc.close(file)
def save_somehow(text, path):
    save(path, text)
native_writes.announce(Patch("native.save", "A test."), sys.modules[__name__], "save_somehow", "path")
"""


def test_large_native_checkpoint_returns_after_each_crash(cue_daemon, nb):
    Path(cue_daemon.env["PYTHONPATH"], "native.py").write_text(NATIVE_WRITER)
    nb.run("import native; large('w/last', 'old')")
    nb.run_until_killed(loop("seen.append(open('w/last').read(1))",
                             "native.save('w/last', str(i)); kill_if(i == 6, 'again')"))
    nb.run_until_killed("%reitos continue")
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("''.join(seen)") == "'o0123456'"
    nb.run("for i in range(3):\n    save_if(i == 0, 'late')\n    if i == 2: native.save('w/last/', 'fails')")
    assert content(nb.folder / "w/last")[0] == "7"


def test_renamed_native_checkpoint_gets_no_second_name(cue_daemon, nb):
    Path(cue_daemon.env["PYTHONPATH"], "native.py").write_text(NATIVE_WRITER)
    nb.run("import native")
    nb.run_until_killed(loop("native.save_somehow(str(i), 'w/last')",
                             "if i == 5: os.rename('w/last', 'w/best')"))
    assert PARTIAL in nb.shown(nb.run("%reitos continue"))
    assert [content(nb.folder / "w" / name)[0] for name in ("best", "last")] == ["5", "7"]


def test_deleted_file_on_another_file_system_returns(nb):
    folder = Path(nb.value("tempfile.mkdtemp(dir='/dev/shm')").strip("'"))
    try:
        nb.run_until_killed(loop(
            f"p = Path('{folder}', str(i)); seen.append((p.read_text(), p.stat().st_mode)); p.unlink()",
            before=f"shutil.copytree('w/in', '{folder}', dirs_exist_ok=True)"))
        assert "NOT" not in nb.shown(nb.run("%reitos continue"))
        assert nb.value("seen") == str([(str(i), 0o100664) for i in range(8)])
    finally:
        subprocess.run(["rm", "-r", folder], check=True)


def test_file_that_cannot_return_is_named_and_the_others_return(nb):
    nb.run("large('w/big', 'old')")
    nb.run_until_killed(loop("open('w/big', 'r+').write(str(i)); print(i, file=open('w/rows', 'a'))",
                             "seen.append(len(os.listdir('w/done'))); os.rename(f'w/in/{i}', f'w/done/{i}')"))
    notice = nb.shown(nb.run("%reitos continue"))
    assert PARTIAL in notice and "w/big (too large to keep)" in notice and "Verified" not in notice
    assert words(nb, "rows") == list("01234567") and nb.value("seen") == str([*range(8)])


def test_file_stays_under_its_new_name_if_the_old_one_cannot_return(nb):
    nb.run_until_killed(loop("if i == 4 and not os.path.exists('w/done/0'): os.rename('w/in/0', 'w/done/0')"))
    (nb.folder / "w/in/0").write_text("mine")
    nb.run("%reitos continue --dry-run")
    notice = nb.shown(nb.run("%reitos continue --apply"))
    assert "w/in/0 (changed by something else)" in notice
    assert (words(nb, "in/0"), words(nb, "done/0")) == (["mine"], ["0"])


def test_static_program_is_named_and_the_other_files_return(nb):
    source = '#include <stdio.h>\nint main(void) { return !fopen("w/static", "w"); }'
    subprocess.run(["cc", "-static", "-x", "c", "-o", nb.folder / "maker", "-"],
                   input=source.encode(), check=True)
    nb.run_until_killed(loop("os.system('./maker'); print(i, file=open('w/rows', 'a'))"))
    notice = nb.shown(nb.run("%reitos continue"))
    assert PARTIAL in notice and "maker changed after it" in notice and "Verified" not in notice
    assert words(nb, "rows") == list("01234567")


def test_own_helper_is_not_named_although_it_cannot_be_observed(nb):
    """After an upgrade of the C library, no program can be. An empty variable marks a trial's process."""
    subprocess.run(["cc", "-static", "-x", "c", "-o", nb.folder / "helper", "-"],
                   input=b"int main(void) { return 0; }", check=True)
    nb.run_until_killed(loop("os.system('REITOS_WRITES= ./helper'); print(i, file=open('w/rows', 'a'))"))
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))


def test_kept_copies_in_a_renamed_folder_are_no_obstacle(nb):
    cell = loop("if i < 7: print(i, file=open('w/in/0', 'a'))",
                "if i == 6: os.rename('w/in', 'w/out'); kill_if(True, 'again')")
    expected = expected_of(nb, cell)
    nb.run_until_killed(cell)
    nb.run_until_killed("%reitos continue")
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert (nb.value("seen"), tree(nb)) == expected


def test_native_writes_outside_the_working_directory_return(nb, tmp_path):
    nb.run(f"import ctypes; target = '{tmp_path}/out'")
    nb.run_until_killed(loop("seen.append(os.path.exists(f'{target}{i}'))",
                             "os.close(ctypes.CDLL(None).creat(f'{target}{i}'.encode(), 0o600))"))
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("any(seen)") == "False"


def test_caches_and_later_files_of_the_user_are_no_obstacle(nb):
    nb.run_until_killed(loop("os.system(f'mkdir -p .cache wandb; date > .cache/{i}; date > wandb/{i}')",
                             "print(i, file=open('w/rows', 'a'))"))
    nb.run("Path('w/notes').write_text('mine')")
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert words(nb, "rows") == list("01234567") and words(nb, "notes") == ["mine"]


def continue_after_write_of_another_program(nb, name):
    """Returns the notices of a cell that was killed after this process had written a file in its folder."""
    nb.run("import sys, time; Path('helper.py').touch(); sys.path.append(os.getcwd()); import helper")
    (nb.folder / name).touch()
    wait = f"while i == 4 and not os.path.getsize('{name}'): Path('cue-hold').touch(); time.sleep(0.01)"
    request = nb.run_until_held(loop("print(i, file=open('w/rows', 'a'))", wait))
    (nb.folder / name).write_text("# changed")
    assert [each["content"]["ename"] for each in nb.collect(request).of("error")] == ["KernelDied"]
    return nb.shown(nb.run("%reitos continue"))


@pytest.mark.parametrize("name", ["helper.py", "other.log"])
def test_files_of_other_programs_are_no_obstacle(nb, name):
    assert PARTIAL not in continue_after_write_of_another_program(nb, name)
    assert words(nb, "rows") == list("01234567")
    assert (nb.folder / name).read_text() == "# changed"


def test_new_folder_stays_if_it_holds_another_programs_file(nb):
    nb.run_until_killed(loop("if i > 2: os.makedirs('w/new', exist_ok=True)",
                             "if i > 2: print(i, file=open('w/new/rows', 'a'))"))
    (nb.folder / "w/new/notes").write_text("mine")
    assert PARTIAL not in nb.shown(nb.run("%reitos continue"))
    assert words(nb, "new/rows") == list("34567") and words(nb, "new/notes") == ["mine"]


def test_rows_of_a_process_that_holds_the_same_log_stay(nb):
    with open(nb.folder / "w/log", "a") as other:
        nb.run_until_killed(loop("print(i, file=log, flush=True)", before="log = open('w/log', 'a')"))
        assert "w/log (changed by something else)" in nb.shown(nb.run("%reitos continue"))
        print("other", file=other)
    assert words(nb, "log") == [*"01234534567", "other"]


def test_rows_of_a_process_that_reopens_the_same_log_stay(nb):
    nb.run("import subprocess; from reitos.kernel import current")
    nb.run_until_killed(loop(
        "print(i, file=log, flush=True)",
        "if i == 4 and not os.path.exists('cue-kill'): "
        "subprocess.run('echo other >> w/log', shell=True, env={'REITOS_WRITES': ''})",
        "current.keeper.autosave.savepoints.files._on_heartbeat()", before="log = open('w/log', 'a')"))
    assert "w/log (changed by something else)" in nb.shown(nb.run("%reitos continue"))
    assert words(nb, "log") == [*"01234", "other", *"534567"]


def test_database_that_another_process_has_written_stays(nb):
    nb.run_until_killed(REVERSIBLE["database"])
    nb.run("pass")
    subprocess.run([sys.executable, "-c", "import sqlite3; sqlite3.connect('a.db', isolation_level=None)"
                    ".execute('insert into done values (99)')"], cwd=nb.folder / "w", check=True)
    assert "w/a.db (changed by something else)" in nb.shown(nb.run("%reitos continue"))
    assert nb.value("sorted(i for i, in sql('select * from done'))") == str([*range(8), 99])


POOL = """
import functools, os, sqlite3
@functools.cache
def connection(): return sqlite3.connect(os.path.abspath('w/a.db'), isolation_level=None)
def run(query): return connection().execute(query).fetchall()
"""


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_database_that_a_library_holds_open_returns(nb, mode):
    Path(nb.d.env["PYTHONPATH"], "pool.py").write_text(POOL)
    nb.run(f"import pool; pool.run('pragma journal_mode = {mode}'); pool.run('create table t (i)')")
    nb.run_until_killed(loop("pool.run(f'insert into t values ({i})')"))
    assert nb.value("len(sql('select * from t'))") == "6"  # looking at it is no change
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("[i for i, in pool.run('select * from t')]") == str([*range(8)])


KILL_UNDO = """
def install():
    import os, signal
    from reitos.autosave.files import rewind
    start, left = rewind.Rewind.__init__, [{steps}]
    def init(self, plan, changes, folder, announce):
        def announce_and_die(change):
            announce(change)
            left[0] -= 1
            if left[0] < 0 and not os.path.exists('.cache'):
                os.mkdir('.cache')
                os.kill(os.getpid(), signal.SIGKILL)
        start(self, plan, changes, folder, announce_and_die)
    rewind.Rewind.__init__ = init
"""


@pytest.mark.parametrize("steps", [1, 4, 7, 10])
def test_killed_undo_runs_again(nb, steps):
    cell = loop("os.rename('w/a', 'w/t'); os.rename('w/b', 'w/a'); os.rename('w/t', 'w/b')",
                "os.mkdir(f'w/d{i}'); os.rename(f'w/in/{i}', f'w/d{i}/x'); print(i, file=open('w/a', 'a'))",
                "if i: shutil.rmtree(f'w/d{i - 1}')", before="Path('w/a').write_text('a'); Path('w/b').touch()")
    expected = expected_of(nb, cell)
    nb.run_until_killed(cell)
    Path(nb.d.env["PYTHONPATH"], f"kill_undo_{steps}.py").write_text(KILL_UNDO.format(steps=steps))
    nb.run(f"__import__('kill_undo_{steps}').install()")
    nb.run_until_killed("%reitos continue")
    version = max(each["version"] for each in nb.autosaves())
    assert "NOT" not in nb.shown(nb.run(f"%reitos continue {version}"))
    assert (nb.value("seen"), tree(nb)) == expected


@pytest.mark.parametrize("damage", ["changes", "copies"])
@pytest.mark.parametrize("length", [0, 1])
def test_damaged_log_removes_nothing(nb, damage, length):
    nb.run_until_killed(loop("Path('w/in/0').write_text('step %d' % i); Path(f'w/done/{i}').write_text('x')",
                             "seen.append(len(os.listdir('w/done')))"))
    nb.run("pass")
    logs = [path for path in Path(nb.d.data, "undo").rglob("changes")
            if json.dumps(str(nb.folder.resolve()))[:-1] + "/" in path.read_text()]
    assert logs
    for path in logs[0].parent.iterdir():
        if (path.name == "changes") == (damage == "changes"):
            os.truncate(path, length)
    assert PARTIAL in nb.shown(nb.run("%reitos continue"))
    assert nb.value("seen") == str([1, 2, 3, 6, 6, 6, 7, 8] if damage == "changes" else [*range(1, 9)])


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_database_of_a_crash_in_a_transaction_returns_with_several_savepoints(nb, mode):
    """Reading it for one savepoint's log recovers it, which changes the file."""
    nb.run(f"sql('pragma journal_mode = {mode}'); sql('create table t (i)')\n"
           "def add(i):\n"
           "    db = sqlite3.connect('w/a.db'); db.execute('pragma synchronous = off')\n"
           "    db.execute('insert into t values (?)', (i,)); db.commit()\n"
           "    db.execute('insert into t values (?)', (i,)); kill_if(i == 4); db.commit(); db.close()")
    nb.run_until_killed("for i in range(6):\n    add(i); save_if(i in (1, 2), f'save{i}')")
    assert "NOT" not in nb.shown(nb.run("%reitos continue"))
    assert nb.value("[i for i, in sql('select * from t')]") == str(sorted([*range(6)] * 2))


def test_undo_cell_names_only_the_files_of_the_cell(nb):
    nb.calm()
    nb.run("for i in range(4):\n    save_if(i == 1)\n    with open('rows', 'a') as f:\n        f.write('row')")
    folder = nb.folder.resolve()
    assert f"as the cell left them: {folder}/cue-save, {folder}/rows.\n" in nb.run("%reitos undo").text


def test_undo_cell_names_a_removed_file_but_no_existing_folder(nb):
    nb.calm()
    nb.run("os.makedirs('w/done', exist_ok=True); os.remove('w/in/0')")
    assert f"as the cell left them: {nb.folder.resolve()}/w/in/0.\n" in nb.run("%reitos undo").text
