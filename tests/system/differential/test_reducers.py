"""Saving does not affect library objects, and a restore equals plain Python or names the difference."""

import shutil
from pathlib import Path

import pytest

from daemon import VENV
from drivers import PlainKernel, ReitosKernel, ReitosServer

ENVIRONMENT = Path(__file__).parents[3] / "build/venv-objects"

# name: (cell, an expression that must print the same after a server stop as on ipykernel)
EXACT = {
    "omitted attribute": ("import pickling_library as lib; recorder = lib.Recorder()",
                          "recorder.losses, lib.calls"),
    "interning": ("interned = lib.Interned('a')", "interned is lib.Interned('a')"),
    "hashes": ("keys = {lib.LazyHash(1), lib.EagerHash(2)}",
               "lib.LazyHash(1) in keys, lib.EagerHash(2) in keys"),
    "descriptor": ("reader = lib.Descriptor(); reader.read()", "reader.read()"),
    "data beside a resource": ("connected = lib.Connected()", "connected.history, connected.rows"),
    "data beside a credential": ("client, lexer = lib.Client('hunter2'), lib.Lexer()",
                                 "client.host, client.retries, lexer.token, lexer.rules"),
    "dropped data and objects": ("sampler = lib.Sampler()", "sampler.seen, sampler.generator.random()"),
    "data beside a reset native object": ("compressor = lib.Compressor(3)", "compressor.level"),
    "helpers that a reducer sets": ("dispatcher = lib.make_dispatcher(); dispatcher.generator.random()",
                                    "dispatcher.generator.random(), list(dispatcher.names)"),
    "pickler in a reducer": ("weights = [1]; packed = lib.Packed(weights), lib.PackedByHelper(weights)",
                             "[each.weights is weights for each in packed]"),
    "registration beside a pickler": ("lib.registry['packed'] = listed = lib.PackedAndRegistered([2])",
                                      "lib.registry['packed'] is listed, listed.weights"),
    "cycles": ("""class Node:
    def get(self): return 7
method = Node().get; method.__self__.last = method
hooks = (Node().get,); hooks[0].__self__.hooks = hooks
append = [].append; append(append)""",
               "method.__self__.last is method, hooks[0].__self__.hooks is hooks, append in append.__self__"),
    "sympy": ("""import sympy as sp
x, p, f = sp.Symbol('x'), sp.Symbol('p', positive=True), sp.Function('f')
forms = [sp.factor(2 * x + 2), sp.Add(p, p, evaluate=False), -p - 1, sp.Poly(x**2 + 1), sp.S.Half, f(x).diff(x),
         sp.Matrix([[x, 1], [0, p]]), sp.Float('0.1', 30), sp.Interval(0, sp.oo), {sp.sin(x): 1}]""",
              "forms, [e.is_positive for e in forms[:3]], forms[4] is sp.S.Half, forms[5] - f(x).diff(x), "
              "forms[6].inv(), forms[3] * forms[3], forms[9][sp.sin(sp.Symbol('x'))]"),
    "sympy's patterns": ("wild = sp.Wild('w', exclude=[x])\n"
                         "sp.integrate(sp.exp(-x), (x, 0, sp.oo), meijerg=True)",
                         "x.match(wild), sp.integrals.meijerint._rewrite_single(sp.sin(x), x, False)"),
    "pint's default registry": ("import pint; width = pint.Quantity(2, 'm')", "width + pint.Quantity(1, 'm')"),
    "pint": ("import pint; units = pint.UnitRegistry(); units.define('hop = 2 m'); length = 3 * units.hop",
             "(length + 1 * units.m).to('km')"),
    "uncertainties": ("from uncertainties import ufloat; u = ufloat(1, 0.1); twice = 2 * u", "twice - u - u"),
    "scipy": ("""from scipy.spatial.transform import RigidTransform, Rotation
turn = RigidTransform.from_rotation(Rotation.random(20, rng=1)).inv()""", "turn.as_matrix().tolist()"),
    "unread images": ("""import os; from PIL import Image
gradient = Image.radial_gradient('L')
paths = [f'a.{kind}' for kind in ('jpg', 'png', 'bmp', 'webp', 'tiff')]
for path in paths: gradient.save(path)
gradient.save('a.gif', save_all=True, append_images=[Image.linear_gradient('L')])
images = [Image.open(path) for path in [*paths, 'a.gif']]
images[0].draft('L', (64, 64)); images[-1].seek(1)
unread = Image.open('a.png'); os.remove('a.png')
with Image.open('a.jpg') as closed: pass""",
                      "[(i.size, i.format, sum(i.tobytes())) for i in images], unread.verify(), closed.size"),
    "sqlite": ("""import sqlite3
db = sqlite3.connect(':memory:', detect_types=sqlite3.PARSE_COLNAMES)
db.executescript('pragma foreign_keys = on; pragma case_sensitive_like = on')""",
               """db.execute('''select *, 'a' like 'A', '2020-01-02' as "d [date]"
                                from pragma_foreign_keys''').fetchall()"""),
    "sqlite's callbacks": ("""traced, statements = sqlite3.connect(':memory:'), []
traced.executescript('create table t (a); insert into t values (1); insert into t values (2), (3)')
traced.set_trace_callback(statements.append)
traced.set_authorizer(lambda action, *_: sqlite3.SQLITE_IGNORE * (action == sqlite3.SQLITE_READ))""",
                           "traced.execute('select a, last_insert_rowid(), changes() from t').fetchall(), "
                           "statements, traced.total_changes"),
    "shared array": ("""import multiprocessing as mp, numpy as np
shared = np.frombuffer(mp.RawArray('d', [1, 2])); raw = mp.RawArray('i', 2); view = np.ctypeslib.as_array(raw)
def in_child():
    child = mp.get_context('fork').Process(target=lambda: (shared[:1].fill(5), view.fill(6)))
    child.start(); child.join()""", "in_child(), shared, raw[:]"),
    "structured row": ("table = np.zeros(2, 'i4, f8'); row, record = table[1], table.view(np.recarray)[0]",
                       "table['f0'].fill(5), row, record.f0"),
    "dict iterators": ("""costs = dict.fromkeys('abc', 0); cyclic = {'a': 1, 'b': 2, 'rest': None}
forward, backward, cyclic['rest'] = iter(costs.items()), reversed(costs.values()), iter(cyclic)
next(forward), next(backward), next(cyclic['rest'])""",
                       "costs.update(b=5), list(forward), list(backward), type(forward), list(cyclic['rest'])"),
    "ordered iterators": ("""import collections; layers = collections.OrderedDict(a=0, b=0, c=0)
layers.move_to_end('a'); ordered = [iter(layers.items()), reversed(layers.values()), iter(layers)]
[*map(next, ordered)]""", "layers.update(c=5), [*map(list, ordered)]"),
    "set iterators": ("""members = {1, 2, 3}; kept, broken = iter(members), iter(members); next(kept)
def after_growth():
    members.add(4)
    try: return next(broken)
    except RuntimeError as error: return error""", "list(kept), after_growth(), list(kept)"),
    "counter's attribute": ("tally = collections.Counter('aab'); vars(tally)['n'] = 3", "tally, tally.n"),
    "line endings": (r"import io; lines = [io.StringIO('a\r\nb\r', e) for e in (None, '')]; lines[0].read(1)",
                     "[(text.newlines, text.read()) for text in lines]"),
    "repeated hour": ("import pandas as pd; hour = pd.Timestamp(2020, 1, 1, fold=1)", "hour, hour.fold"),
    "working days": ("""shifts = [
    getattr(pd.offsets, 'CustomBusiness' + unit)(calendar=np.busdaycalendar('1100000'))
    for unit in ('Day', 'Hour', 'MonthEnd')] + [pd.offsets.CDay(weekmask='Sun')]""",
                     "[hour + shift for shift in shifts]"),
    "distribution": ("import scipy.stats; normal = scipy.stats.norm(1)", "normal.cdf(0)"),
    "scoped address": ("import ipaddress; address = ipaddress.ip_address('fe80::1%a')", "address"),
    "sqlite's limits": ("db.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, 10**6)", "db.getlimit(0)"),
    "temporary folder": ("import tempfile; scratch = tempfile.TemporaryDirectory()",
                         "os.path.isdir(scratch.name), scratch.cleanup()"),
    "mapped array": ("import mmap; mapped = np.ndarray(2, buffer=mmap.mmap(-1, 16)); mapped[0] = 1", "mapped"),
}
DJANGO = """import django, django.conf, django.core.management
django.conf.settings.configure(DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db'}},
                               INSTALLED_APPS=['django.contrib.contenttypes'])
django.setup()
django.core.management.call_command('migrate', verbosity=0)
from django.contrib.contenttypes.models import ContentType"""
ORM = """import sqlalchemy as sa
from sqlalchemy import orm
class Base(orm.DeclarativeBase): pass
class User(Base):
    __tablename__ = 'user'
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)"""


@pytest.fixture(scope="module")
def server():
    [site], [runtime] = (folder.glob("lib/python3*/site-packages") for folder in (ENVIRONMENT, VENV))
    (site / "runtime.pth").write_text(f"{runtime.resolve()}\n")
    with ReitosServer(str(ENVIRONMENT / "bin/python"), {"DJANGO_ALLOW_ASYNC_UNSAFE": "1"}) as started:
        shutil.copy(Path(__file__).with_name("pickling_library.py"), started.libraries)
        yield started


@pytest.fixture
def kernel(server, request):
    with ReitosKernel(server, request.node.name) as started:
        yield started


def run_and_save(kernel, *cells):
    for cell in cells:
        assert kernel.run(cell).error == ""
        kernel.settle()


def evaluate(kernel):
    outputs = {name: kernel.run(f"print({expression})") for name, (_, expression) in EXACT.items()}
    return {name: (output.stdout, output.error) for name, output in outputs.items()}


@pytest.fixture(scope="module")
def resumed(server, tmp_path_factory):
    """(outputs of ipykernel, outputs after a stop, the notices)"""
    setup = "\n".join(cell for cell, _ in EXACT.values())
    env = {"PYTHONPATH": str(server.libraries)}
    with PlainKernel(tmp_path_factory.mktemp("plain"), str(ENVIRONMENT / "bin/python"), env) as plain:
        assert plain.run(setup).error == ""
        expected = evaluate(plain)
    with ReitosKernel(server, "resumed") as kernel:
        run_and_save(kernel, setup)
        kernel.stop()
        kernel.run("%reitos off")
        return expected, evaluate(kernel), "\n".join(notice.text for notice in kernel.notices)


@pytest.mark.parametrize("name", EXACT)
def test_restore_equals_plain_python(resumed, name):
    expected, found, notices = resumed
    assert found[name] == (expected[name][0], ""), notices


def test_only_the_differences_are_named(resumed):
    assert sorted(line for line in resumed[2].splitlines() if "Not " in line) == [
        "Not restored exactly: client (Client does not pickle its password, session).",
        "Not restored exactly: compressor (Compressor does not pickle its engine).",
        "Not restored exactly: connected (Connected does not pickle its socket).",
        "Not restored exactly: dispatcher (Dispatcher does not pickle its poller).",
        "Not restored exactly: mapped (an array is now a copy, not shared with other processes or a file).",
        "Not restored exactly: scratch (a temporary folder had been deleted, and is now empty)."], resumed[2]


def test_every_variable_that_leads_to_an_inexact_object_is_named(kernel):
    run_and_save(kernel, "import pickling_library as lib; con = lib.Connected(); table, other = [con], [1]")
    kernel.kill()
    kernel.run("pass")
    assert kernel.notices[-1].variables == {"inexact": ["con", "table"]}


def test_helper_that_is_recreated_instead_of_saved_is_named(kernel):
    run_and_save(kernel, "import pickling_library as lib; used = lib.make_dispatcher()",
                 "used.poller.register(1); next(used.names); holder, other = [used], [1]")
    kernel.kill()
    assert kernel.run("print(used.poller.poll(0), list(used.names))").stdout == "[] ['b']\n"
    assert kernel.notices[-1].variables == {"inexact": ["holder", "used"]}


def test_reducers_leave_live_objects_unchanged(kernel):
    run_and_save(kernel, "import pickling_library as lib; connected, stream = lib.Connected(), lib.Draining()")
    check = "print(connected.rows, connected.history, list(stream.items))"
    assert kernel.run(check).stdout == "None [1, 2] [1, 2, 3]\n"
    assert "stream (Draining whose list_iterator a save would consume)" in kernel.notices[0].text


def test_credentials_that_a_class_omits_are_not_stored(kernel):
    output = kernel.run("""import os, pickling_library as lib; from reitos import _state
image = os.memfd_create('image')
_state.encode({'all': [lib.Client('hunter2'), lib.Account('hunter2'), lib.Lexer()]}, image, {'globals': {}})
print([word in os.pread(image, 1 << 20, 0) for word in (b'hunter2', b'pickled')])""")
    assert output.stdout == "[False, True]\n", output.error


def test_pickling_methods_of_own_modules_run(kernel):
    (kernel.folder / "own.py").write_text(
        "class Model:\n    def __setstate__(self, state): vars(self).update(state, cache={})")
    run_and_save(kernel, "import own; model = own.Model(); vars(model).update(n=1, cache={2: 3})")
    kernel.kill()
    assert kernel.run("print(vars(model))").stdout == "{'n': 1, 'cache': {}}\n"


def test_sqlite_callbacks_that_cannot_be_read_are_named(kernel):
    run_and_save(kernel, """import sqlite3; calls = []
replaced = sqlite3.connect(':memory:'); replaced.create_function('lower', 1, str.casefold)
collated = sqlite3.connect(':memory:'); collated.create_collation('NOCASE', lambda *texts: calls.append(texts))
watched = sqlite3.connect(':memory:'); watched.set_progress_handler(lambda: calls.append(1), 1)""")
    assert kernel.run("print(calls)").stdout == "[]\n"
    for name in ("replaced", "collated", "watched"):
        assert f"{name} (database" in kernel.notices[0].text


def test_functions_of_a_compiled_dispatcher(kernel):
    run_and_save(kernel, "import plum; from plum import dispatch\n@dispatch\ndef f(x: int): return 1")
    kernel.kill()
    output = kernel.run("@dispatch\ndef f(x: str): return 2\nprint(f(0), f(''), dispatch is plum.dispatch)")
    assert output.stdout == "1 2 True\n", kernel.notices


def test_query_set_stays_lazy(kernel):
    run_and_save(kernel, DJANGO, "django.db.connection.force_debug_cursor = True\n"
                                 "rows = ContentType.objects.filter(model='a')")
    check = "print(django.db.connection.queries); ContentType.objects.create(model='a'); print(rows.count())"
    assert kernel.run(check).stdout == "[]\n1\n"


def test_one_short_notice_per_cause(kernel):
    run_and_save(kernel, ORM, "ada = User(id=1)", "query = sa.select(User)",
                 "import h5py; file = h5py.File('a.h5', 'w', driver='core')\n"
                 "column = file.create_dataset('c', data=[1])")
    texts = [notice.text for notice in kernel.notices]
    assert len(texts) == 2, "\n".join(texts) + kernel.run("%reitos status").stdout
    assert texts[0].startswith("Not saved: Base, User (") and "_" not in texts[0], texts[0]
    assert texts[1].startswith("Not saved: file, column (open HDF5 file a.h5 with the driver core).")
