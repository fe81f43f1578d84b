"""What reopening a database or an HDF5 file must never do: lose work silently, or harm the file."""

import os
import sqlite3
from contextlib import closing

import pytest
from daemon import REPO
from drivers import ReitosKernel, ReitosServer
from http_mock import serving
from idle_notebook import Sleeper
from scenario import PYTHON, run_all
from waiting import code_setting_timers

[OBJECTS] = (REPO / "build/venv-objects/lib").glob("*/site-packages")  # h5py and SQLAlchemy
ENVIRONMENT = {"REITOS_PRELOAD": "json", "PYTHONPATH": str(OBJECTS)}


@pytest.fixture(scope="module")
def server():
    with ReitosServer(PYTHON, ENVIRONMENT) as started:
        yield started


@pytest.fixture
def kernel(server, request):
    with ReitosKernel(server, request.node.name) as started:
        yield started


def crash_after(kernel, *cells):
    """Returns the notice of the restore."""
    run_all(kernel, cells)
    kernel.settle()
    kernel.kill()
    run_all(kernel, ["pass"])
    return kernel.notices[-1].text


def test_sqlite_files_cursors_and_rows(kernel):
    notice = crash_after(kernel, """import sqlite3
db = sqlite3.connect('a?.db', timeout=7); db.row_factory = sqlite3.Row
db.executescript('pragma foreign_keys = on; pragma journal_mode = wal; create table t (x)')
cursor = db.executemany('insert into t values (?)', [(1,), (2,), (3,)]); db.commit()
unread = db.execute('select x from t'); row = unread.fetchone()
sqlite3.connect('b.db').executescript('create table t (x)').connection.close()
reader = sqlite3.connect('file:b.db?mode=ro', uri=True)""")
    assert "unread rows of an SQLite cursor" in notice and "Not restored" not in notice
    assert "run its query again" in kernel.run("unread.fetchall()").error
    assert "readonly" in kernel.run("reader.execute('insert into t values (1)')").error
    assert run_all(kernel, [
        "print(row['x'], cursor.rowcount, db.total_changes, cursor.connection is db, unread.description[0][0])",
        "names = 'foreign_keys', 'journal_mode', 'busy_timeout'\n"
        "print(*(db.execute('pragma ' + name).fetchone()[0] for name in names))",
        "print(len(unread.execute('select x from t').fetchall()))",
    ]) == ["1 3 3 True x\n", "1 wal 7000\n", "3\n"]


def test_uncommitted_work_is_reported(kernel):
    notice = crash_after(kernel, """import duckdb, sqlite3, sqlalchemy as sa, sqlalchemy.orm
lite = sqlite3.connect('a.db')
lite.execute('create table t (x)'); lite.execute('insert into t values (1)')
duck = duckdb.connect(); duck.execute('create table t (x int); begin; insert into t values (1)')
session = sa.orm.Session(sa.create_engine('sqlite:///b.db'))
for statement in 'create table t (x)', 'insert into t values (1)': session.execute(sa.text(statement))""")
    assert all(name in kernel.notices[0].text for name in ("lite", "duck", "session", "commit() first"))
    assert "To reconnect, run `lite = sqlite3.connect('a.db')`" in notice
    assert run_all(kernel, ["print({'lite', 'duck'} & set(dir()))"]) == ["set()\n"]
    with closing(sqlite3.connect(kernel.folder / "a.db")) as db:
        assert db.execute("select * from t").fetchall() == []


def test_saves_leave_duckdb_results_and_transactions_alone(kernel):
    run_all(kernel, [code_setting_timers(slow_reducer_s=600)])  # a slow export is not repeated after each cell
    run_all(kernel, ["import duckdb; con = duckdb.connect(); con.execute('create table t as from range(3)')"])
    for cell, printed in [("print(con.execute('from t').fetchone())", "(0,)\n"),
                          ("print(con.fetchall(), con.description[0][0])", "[(1,), (2,)] range\n"),
                          ("con.execute('begin; delete from t')", ""),
                          ("print(con.rollback().sql('from t').shape)", "(3, 1)\n")]:
        assert run_all(kernel, [cell]) == [printed]
        kernel.settle()
    notice = crash_after(kernel, "con.execute('delete from t where range = 1').execute('from t').fetchone()")
    assert "had a result with unread rows" in notice
    assert "result" in kernel.run("con.fetchall()").error
    assert run_all(kernel, ["print(con.sql('from t').fetchall())"]) == ["[(0,), (2,)]\n"]


def test_each_change_inside_duckdb_is_saved(kernel):
    changes = ["con.sql(\"select nextval('s')\").fetchall()", "con.sql('update t set x = 2')",
               "con.sql('set variable v = 3')",
               "con.sql(\"attach ':memory:' as b; create table b.u as select 4\")",
               "con.sql('use b')", "con.sql('from frame').create_view('lost')"]
    run_all(kernel, ["import duckdb, pandas; con, frame = duckdb.connect(), pandas.DataFrame({'x': [1]})\n"
                     "con.execute('create table t as select 1 as x; create sequence s')"])
    for change in changes:
        kernel.settle()
        run_all(kernel, [change])
    assert "restored without the view lost" in crash_after(kernel)
    check = "print(con.sql(\"select nextval('memory.s'), getvariable('v'), * from memory.t, u\").fetchall())"
    assert run_all(kernel, [check]) == ["[(2, 3, 2, 4)]\n"]


def test_missing_files_are_named_and_not_created(kernel):
    run_all(kernel, ["import duckdb, h5py, sqlite3\n"
                     "a, b, c = sqlite3.connect('a.db'), duckdb.connect('b.db'), h5py.File('c.db', 'w')"])
    kernel.settle()
    kernel.run("%reitos off", history=False)
    for name in "abc":
        os.remove(kernel.folder / f"{name}.db")
    kernel.kill()
    run_all(kernel, ["pass"])
    assert all(f"{name}.db is missing" in kernel.notices[-1].text for name in "abc"), kernel.notices
    assert not list(kernel.folder.glob("*.db"))


def test_hdf5_is_flushed_by_a_savepoint_without_a_variable(kernel):
    run_all(kernel, ["import h5py, os, reitos"])
    killed = kernel.run("def write():\n    file = h5py.File('a.h5', 'w'); file['x'] = [1, 2]\n"
                        "    reitos.savepoint(wait=60); os.kill(os.getpid(), 9)\nwrite()")
    assert killed.error.startswith("KernelDied")
    assert run_all(kernel, ["print(h5py.File('a.h5')['x'][:])"]) == ["[1 2]\n"]


def test_hdf5_file_that_is_read_in_swmr_mode_is_opened_again(kernel):
    crash_after(kernel, "import h5py\nwith h5py.File('a.h5', 'w', libver='latest') as first: first['x'] = [7]",
                "file = h5py.File('a.h5', 'r', swmr=True); column = file['x']")
    assert run_all(kernel, ["print(column[:], file.mode, file.swmr_mode)"]) == ["[7] r True\n"]


def test_failed_flush_is_reported_once(kernel):
    run_all(kernel, ["""import h5py, io
class Disk(io.BytesIO):
    is_full = False
    def flush(self):
        if self.is_full: raise OSError('no space')
disk = Disk(); _ = h5py.File(disk, 'w'); held = [_]; disk.is_full = True""", "x = 1"])
    kernel.settle()
    [text] = [notice.text for notice in kernel.notices if "flush" in notice.text]
    assert text.startswith("Cannot flush the open files of h5py") and "no space" in text


def test_trial_restore_leaves_files_alone():
    with ReitosServer(PYTHON, ENVIRONMENT, sleep_after=1) as server:
        nb = Sleeper(server, "a.ipynb")
        nb.run("""import duckdb, glob, h5py, sqlite3
with duckdb.connect('a.duckdb') as first: first.execute('create table t as select 1')
sqlite3.connect('a.db').executescript('create table t as select 2').connection.close()
with h5py.File('a.h5', 'w') as second: second['x'] = [3]
duck, lite = duckdb.connect('a.duckdb', read_only=True), sqlite3.connect('file:a.db?mode=ro', uri=True)
memory, column = duckdb.connect(), h5py.File('a.h5')['x']
memory.execute('create table t as select 4')
def contents(): return {name: open(name, 'rb').read() for name in glob.glob('a.[dh]*')}
before = contents()""")
        nb.sleeps()
        printed = nb.text("print(*(db.execute('select * from t').fetchall() for db in (duck, lite, memory)),\n"
                          "      column[:], contents() == before)")
        assert printed == "[(1,)] [(2,)] [(4,)] [3] True"


def test_connection_to_a_server_opens_on_first_use(kernel):
    """A wrapper around SQLite stands for the driver of a server."""
    notice = crash_after(kernel, """import socket, sqlite3, sqlalchemy as sa
class Driver:
    def __init__(self): opened.append(1); self.db, self.socket = sqlite3.connect('a.db'), socket.socket()
    def __getattr__(self, name): return getattr(self.db, name)
opened = []
engine = sa.create_engine('sqlite:///a.db', creator=Driver)
held = engine.connect(); held.exec_driver_sql('create table t as select 1'); held.commit()
engine.connect().close()""")
    assert "opens again on first use" in notice and "Not restored" not in notice
    check = "print(len(opened), held.exec_driver_sql('select * from t').all(), len(opened))"
    assert run_all(kernel, [check]) == ["2 [(1,)] 3\n"]


def test_creating_statement_is_offered_for_a_client(kernel):
    with serving(lambda request, body: 1) as service:
        statement = f"client = socket.create_connection(('127.0.0.1', {service.server_port}))"
        notice = crash_after(kernel, f"import socket\n{statement}\nother = 1", "client.fileno()")
        assert f"To reconnect, run `{statement}` again." in notice
        assert f"its requests, run only: {statement}" in kernel.run("%reitos recompute client").stdout


def test_hdf5_objects_share_the_handles_that_they_shared(kernel):
    crash_after(kernel, """import h5py
first = h5py.File('a.h5', 'w'); group = first.create_group('g'); same = group.file
second = h5py.File('a.h5', 'r+'); other = second['g']""")
    crash_after(kernel, "later = other.file")
    assert run_all(kernel, ["first.close(); print(*map(bool, [group, same, second, other, later]))",
                            "second.close(); print(bool(later), h5py.File('a.h5').mode)"]) == [
        "False False True True True\n", "False r\n"]


def test_closed_duckdb_connection_is_no_loss(kernel):
    notice = crash_after(kernel, "import duckdb\nwith duckdb.connect('a.duckdb') as con: con.sql('select 1')")
    assert "unusable" not in notice and "Not restored" not in notice
    assert kernel.run("con.sql('select 1')").error.startswith("ConnectionException")


def test_sqlalchemy_result_that_was_read_returns(kernel):
    notice = crash_after(kernel, """import sqlalchemy as sa
connection = sa.create_engine('sqlite://').connect()
table = sa.Table('t', sa.MetaData(), sa.Column('x', sa.Integer, index=True))
table.create(connection); connection.execute(table.insert().values(x=1)); connection.commit()
result = connection.execute(sa.text('select x from t')); rows = result.fetchall()""")
    assert kernel.notices[-1].variables.keys() <= {"inexact"} and "its lower" not in notice, notice
    assert run_all(kernel, ["print(rows, list(result.keys()), result.fetchall(), table.name.upper())"]) == [
        "[(1,)] ['x'] [] T\n"]
