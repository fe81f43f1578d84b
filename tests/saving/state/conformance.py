"""What test_conformance.py plays in real kernels. A story is a list of cells and a check; the check has to
print the same in a kernel that was killed after the cells as in one that never was.

The one-idea cases of tests/saving/state/cases.py are stories of one cell. Those here need several cells, since
they change something behind the back of whoever looks at the names of a cell only, or they need a real
kernel. Names differ, so that many stories fit into one notebook; `alone` marks those that do not, because
they change the process. A cell that begins with `# raises` has to fail.
"""

# ruff: noqa: E501 (programs in one line)
import sys
from dataclasses import dataclass, field
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from cases import CASES  # noqa: E402


@dataclass
class Story:
    name: str
    cells: list
    check: str
    missing: dict = field(default_factory=dict)  # name: part of the reason
    alone: bool = False
    partial: tuple = ()  # names that return with a placeholder


PARTIAL = {"unsaveable": ("o", "bad", "uses", "d")}  # unlike state.save(), a kernel saves placeholders
STORIES = [Story(c.name, [c.setup], c.check, {n: why for n, why in c.missing.items() if n not in partial}, "globals()" in c.check, partial)
           for c in CASES for partial in [PARTIAL.get(c.name, ())]]


def story(name, *cells, check, alone=False, missing=None, partial=()):
    STORIES.append(Story(name, list(cells), check, missing or {}, alone, partial))


# ---- one idea each ----

story("set_with_collisions", "sc = {7, 15}", check="result = list(sc)")
story("memory_database", "import sqlite3\nmdb = sqlite3.connect(':memory:'); mdb.execute('create table t (a, b)')\nmdb.execute('insert into t values (1, ?)', ('x',)); mdb.commit()",
      check="result = mdb.execute('select * from t').fetchall()")
story("open_transaction", "import sqlite3\ntd0 = 1; tdb = sqlite3.connect(':memory:'); tdb.execute('create table t (a)')\ntdb.execute('insert into t values (1)'); None",
      check="result = td0", missing={"tdb": "transaction"})
story("database_of_a_file", "import sqlite3\nfdb = sqlite3.connect('some.db'); fdb.execute('create table t (a)'); fdb.commit(); fd0 = 1",
      check="result = [fd0, fdb.execute('select * from t').fetchall()]")
story("read_position", "with open('lines.txt', 'w') as rw: rw.write('one\\ntwo\\nthree\\n')\nrp = open('lines.txt'); rp.readline()\nrb = open('lines.txt', 'rb'); rb.seek(5)",
      check="result = [rp.readline(), rb.read(3).decode(), rp.name, rp.mode, rb.mode, rp.encoding.lower()]")
story("closed_file", "cf = open('out.txt', 'w'); cf.write('precious'); cf.close()\nwith open('out.txt') as cr: pass",
      check="result = [cf.closed, cf.name, cf.mode, cr.closed, cr.mode, open('out.txt').read()]")
story("file_open_for_writing", "wf = open('log.txt', 'a'); wf.write('kept'); wf.flush()\nuf = open('both.txt', 'w+'); uf.write('kept'); uf.flush()",
      check="result = [open(n).read() for n in ('log.txt', 'both.txt')]", missing={"wf": "open file", "uf": "open file"})
story("memory_map", "import numpy as np\nnp.arange(5.).tofile('five.bin'); mm = np.memmap('five.bin', 'f8', 'r+')",
      check="result = np.fromfile('five.bin').tolist()", missing={"mm": "memory map"})
story("text_in_memory", "import io\nst = io.StringIO('one\\ntwo'); st.readline(); bt = io.BytesIO(b'abc'); bt.read(1)",
      check="result = [st.read(), bt.read().decode(), bt.getvalue().decode()]")
story("iterators", "il = [1, 2, 3]; it = iter(il); next(it); en = enumerate('ab'); next(en); zi = zip(il, 'abc'); next(zi)\nma = map(str, il); next(ma); re_ = reversed(il); next(re_)",
      check="il.append(4); result = [list(it), list(en), list(zi), list(ma), list(re_)]")
story("views_of_dicts", "vd = {'a': 1}; vk = vd.keys(); vi = vd.items(); vv = vd.values()",
      check="vd['b'] = 2; result = [list(vk), list(vi), list(vv)]")
story("process", "import subprocess\npr = subprocess.Popen(['sleep', '0']); pok = 1",
      check="result = pok", missing={"pr": "process"})
story("random_goes_on", "import random, numpy as np\nrandom.seed(7); np.random.seed(8)", "rd = [random.random(), np.random.randn()]",
      check="result = [random.random(), random.gauss(0, 1), np.random.randn(3).tolist()]")
story("bound_to_nothing", "class Late: pass\nlt = Late(); lt.f = lambda: lt", check="result = lt.f() is lt")

# ---- hazards: changes that no name in the cell tells of ----

story("alias_of_an_earlier_cell", "hal = [1]", "ham = {'k': hal}", "ham['k'].append(2)", check="result = [hal, ham['k'] is hal]")
story("address_used_again", "import numpy as np\nidl = [0] * 50; idb = np.zeros(300000)",
      "del idl, idb\nidl = [7] * 50; idb = np.ones(300000)", check="result = [idl, float(idb.sum())]")
story("write_through_a_view", "import numpy as np\nwb = np.zeros(400000); ww = wb[100:200]; wm = memoryview(wb)[:9]", "ww[:] = 5", "wm[0] = 3.0",
      check="result = [wb[0], wb[100], wb[199], float(wb.sum()), float(ww.sum())]")
story("write_by_c_code", "import ctypes, numpy as np\ncb = np.zeros(200000); ca = cb.ctypes.data; cs = np.zeros(5); ct = cs.ctypes.data",
      "ctypes.memset(ca + 800000, 1, 8); ctypes.memset(ct, 1, 8); None", "del ca, ct", check="result = [cb[100000], cs[0], float(cb.sum())]")
story("write_by_the_system", "import os\nrb_ = bytearray(2000000); rv_ = memoryview(rb_)[500000:500100]; small_ = bytearray(9); sv_ = memoryview(small_)",
      "r, w = os.pipe(); os.write(w, b'x' * 109); os.readv(r, [rv_, sv_]); os.close(r); os.close(w); del r, w",
      check="result = [rb_.count(b'x'), small_.decode()]")
story("buffer_that_moved", "import numpy as np\nbm = bytearray(b'a' * 1500000); bn = np.ones(200000)", "bm.extend(b'b' * 3000000); bn.resize(600000, refcheck=False); bn[500000] = 2",
      "bm[0] = 99", check="result = [len(bm), bm[0], bm[-1], float(bn.sum())]")
story("object_array_inside", "import numpy as np\noi = [1]; oa = np.array([oi, None], dtype=object); ob = np.zeros(2, dtype=[('o', 'O'), ('i', 'i4')]); ob['o'][0] = oi",
      "oi.append(9)", check="result = [oa[0] is oi, ob['o'][0] is oi, oi]")
story("hidden_state_of_functions", """
def hcount(step=[0]):
    step[0] += 1; hcount.calls = step[0]; return step[0]
def hmake():
    total = [0]; n = 0
    def add():
        nonlocal n; n += 1; total[0] += 1; return n, total[0]
    return add
hadd = hmake()
class HReg: items = []; last = None
def hregister(x): HReg.items.append(x); HReg.last = x
""", "hcount(); hadd(); hregister(1)", "hcount(); hadd(); hregister([2])",
      check="result = [hcount(), hcount.calls, hadd(), HReg.items, HReg.last is HReg.items[1]]")
story("called_through_data", "tl1 = []; tl2 = []; tl3 = []; td = {'f': lambda: tl1.append(1)}\nclass TObj: pass\nto = TObj(); to.f = lambda: tl2.append(1)\nimport functools\ntp_ = [functools.partial(tl3.append, 4)]",
      "td['f'](); to.f(); tp_[0]()", check="result = [tl1, tl2, tl3]")
story("called_by_a_library", "sl1 = []; slk = [lambda v: sl1.append(v) or 0]\nclass SKey:\n    seen = []\n    def __eq__(self, o): SKey.seen.append(1); return True\nsk = [SKey()]", "sorted([3, 1], key=slk[0]); sk.index(5)",
      check="result = [sl1, SKey.seen]")
story("called_at_an_end", "dl = []\nclass DEnd:\n    def __del__(self): dl.append('gone')\nde = DEnd(); dk = [DEnd()]", "del de", "dk.clear()", check="result = list(dl)")
story("class_defined_again", "class Re:\n    v = 1\nreo = Re(); rel = [reo]", "class Re:\n    v = 2\nren = Re()", "type(reo).v = 7",
      check="result = [reo.v, ren.v, type(reo) is type(ren), type(rel[0]) is type(reo), type(ren) is Re]")
story("global_in_a_function", "gs = 1\ndef gset():\n    global gs, gfresh\n    gs = 5; gfresh = [gs]", "gset()", check="result = [gs, gfresh]")
story("names_out_of_nowhere", "exec('ex = [1]')", "globals()['gx'] = ex; vars()['vx'] = 3", "getattr(ex, 'append')(2)", "del ex",
      check="result = [gx, vx, 'ex' in globals()]")
story("names_that_no_code_can_have", "import numpy as np\nkl = [1]; globals().update({'a b': kl, 'os.sep': [2], 'a-b': 3, \"key 'a b'\": 9, '': 4, 5: kl, None: 6, (1, 2): 7, np.str_('npn'): kl})\nfor _i1 in range(3): pass",
      "globals()['a b'].append(8)\n!exit 3", check="import os\nresult = [[globals().get(k) for k in ('a b', 'os.sep', 'a-b', \"key 'a b'\", '', 5, None, (1, 2))], npn is kl, globals()[5] is kl, os.sep, _i1, _exit_code]", alone=True)
story("star_import", "from math import *\nfrom collections import *", "pi2 = pi * 2; del tau", check="result = [pi2, floor(2.5), Counter('aa')['a'], 'tau' in globals()]", alone=True)
story("future_statements", "from __future__ import annotations\n__file__ = 'a.ipynb'; __doc__ = 'mine'", check="def later(x: Unknown): pass\nresult = [later.__annotations__, __file__, __doc__]", alone=True)
story("reset", "rs1 = 1; rs2 = [2]", "%reset -f", "rs3 = 3", check="result = [n for n in ('rs1', 'rs2', 'rs3') if n in globals()]", alone=True)
story("results", "[1, 2]", "ra = _", "_2.append(3)", "'last'", check="result = [ra, ra is Out[2], Out[2] is _2, _, In[2:5], len(Out)]", alone=True)
story("cell_that_fails", "# raises\nfa = 1; fb = [2]\n1 / 0\nfc = 3", check="result = [fa, fb, 'fc' in globals()]")
story("thread_goes_on", "import threading, time\nthl = []\ndef thw():\n    time.sleep(0.2); thl.append(1)\nthreading.Thread(target=thw).start()", "while not thl: time.sleep(0.01)", check="result = thl")
story("thread_between_cells", "import threading, time\nbtl = []; btt = [0]\ndef btw():\n    time.sleep(0.15); btl.append(1)\nthreading.Thread(target=btw, name='btw').start()",
      "btt_ = 1; [t.join() for t in threading.enumerate() if t.name == 'btw']; None", "btt__ = 2", check="result = btl")
story("task_goes_on", "import asyncio\nasl = []\nasync def asw():\n    await asyncio.sleep(0.1); asl.append(1)\nasyncio.create_task(asw()); None", "while not asl: await asyncio.sleep(0.01)", check="result = asl")
story("saving_runs_nothing", """
svl = []
class Sv:
    def __getstate__(self): svl.append('get'); return dict(self.__dict__)
    def __getattr__(self, n): svl.append(n); raise AttributeError(n)
    def __del__(self): svl.append('del')
    def __hash__(self): svl.append('hash'); return 1
    def __len__(self): svl.append('len'); return 0
    def __repr__(self): svl.append('repr'); return ''
svo = Sv(); svo.a = 1
""", "svz = 1", "svz = 2", check="result = list(svl)")

# ---- hazards and reports: what belongs to the process ----

story("process_settings", """
import os, sys, locale, resource, signal
os.makedirs('sub'); os.chdir('sub'); os.umask(0o027); os.environ['MINE'] = 'yes'; os.environ.pop('LC_TIME', None)
sys.path.insert(0, '/made/up'); sys.setrecursionlimit(4321)
locale.setlocale(locale.LC_ALL, 'C')
resource.setrlimit(resource.RLIMIT_NOFILE, (200, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
signal.signal(signal.SIGUSR1, signal.SIG_IGN)
def on_usr2(number, frame): caught.append(number)
caught = []; signal.signal(signal.SIGUSR2, on_usr2); None
""", check="""
import time
os.kill(os.getpid(), signal.SIGUSR1); os.kill(os.getpid(), signal.SIGUSR2); time.sleep(0.01)
result = [os.path.basename(os.getcwd()), os.environ['MINE'], sys.path[0], caught, locale.setlocale(locale.LC_ALL),
          resource.getrlimit(resource.RLIMIT_NOFILE)[0]]
""", alone=True)
story("time_zone", "import os, time\nos.environ['TZ'] = 'Asia/Tokyo'; time.tzset()", check="result = time.localtime(0).tm_hour", alone=True)
story("settings_by_calls", "import csv, socket, sys\ncsv.field_size_limit(5000000); socket.setdefaulttimeout(7.5); sys.set_int_max_str_digits(9999); None",
      check="result = [csv.field_size_limit(), socket.getdefaulttimeout(), sys.get_int_max_str_digits()]", alone=True)
story("library_settings", """
import warnings, logging, decimal, numpy as np, pandas as pd, matplotlib
warnings.filterwarnings('error', 'mine.*'); logging.getLogger('mine').setLevel(10); decimal.getcontext().prec = 11
np.set_printoptions(precision=3); np.seterr(divide='raise'); pd.set_option('display.max_rows', 7)
matplotlib.rcParams['lines.linewidth'] = 9.5
""", check="""
result = [decimal.getcontext().prec, repr(np.array([1.23456])), np.geterr()['divide'], pd.get_option('display.max_rows'),
          matplotlib.rcParams['lines.linewidth'], logging.getLogger('mine').level]
try: warnings.warn('mine is it')
except UserWarning: result.append('raised')
""", alone=True)
story("logging_setup", "import logging\nclass Keep(logging.Handler):\n    got = []\n    def emit(self, r): self.got.append(r.getMessage())\nlg = logging.getLogger('app'); lg.addHandler(Keep()); lg.setLevel(20); lg.info('one')",
      check="lg.info('two'); lg.debug('no'); result = [Keep.got, len(lg.handlers)]", alone=True)
story("log_in_a_file", "import logging, logging.handlers\nlogging.basicConfig(filename='train.log', filemode='w', level=20, format='%(message)s'); log = logging.getLogger('train'); log.info('one')\nlog.addHandler(logging.handlers.RotatingFileHandler('other.log', maxBytes=9, backupCount=1)); log.warning('two')",
      check="log.info('three'); log.info('four'); result = [open(n).read() for n in ('train.log', 'other.log', 'other.log.1')]", alone=True)
story("patched_module", "import statistics, string\npm = statistics.mean\ndef loud(v): return 100 + pm(v)\nstatistics.mean = loud; string.mine = [1]; sl = string.mine",
      "import textwrap, fractions", "textwrap.fill = len; fractions.Fraction.mine = 5",
      check="sl.append(2); result = [statistics.mean([1, 3]), string.mine, textwrap.fill('abc'), fractions.Fraction.mine]", alone=True)
story("own_module", "open('own_mod.py', 'w').write('level = 1\\nseen = []\\ndef f(): seen.append(level); return seen\\nclass C: pass\\n')\nimport own_mod",
      "own_mod.level = 5; own_mod.f(); oc = own_mod.C()", "own_mod.f()", check="result = [own_mod.f(), own_mod.level, isinstance(oc, own_mod.C)]", alone=True)
story("class_of_own_module", "open('cls_mod.py', 'w').write('import enum\\nclass Base:\\n    seen = {}; made = 0\\n    def __init__(self, n): self.n = n; Base.seen[n] = self; Base.made += 1\\nclass Sub(Base):\\n    one = None\\n    @classmethod\\n    def get(cls): cls.one = cls.one or cls(9); return cls.one\\nclass Kind(enum.Enum): A = 1\\n')\nimport cls_mod\nfrom cls_mod import Base, Kind",
      "ca = Base(1); cb = cls_mod.Sub.get()", "Base(2); cb.n = 8", check="result = [sorted(Base.seen), Base.seen[1] is ca, Base.made, cls_mod.Sub.get() is cb, cb.n, Kind.A is Kind(1)]", alone=True)
story("function_of_own_module", "open('fun_mod.py', 'w').write('def f(n, seen=[]): seen.append(n); f.last = n; return seen\\n')\nimport fun_mod; fl = fun_mod.f(1)", "from fun_mod import f as ff; ff(2)", check="result = [ff.last, ff(3) is fl, fl]", alone=True)
story("object_of_own_module", "open('reg_mod.py', 'w').write('class R: pass\\nreg = R()\\nreg.x = 1\\ndef get(): return reg.x\\n')\nimport reg_mod\nfrom reg_mod import reg",
      "reg.x = [5]", check="result = [reg_mod.get(), reg is reg_mod.reg, type(reg) is reg_mod.R]", alone=True)
story("class_of_a_part_that_is_not_loaded", "import numpy as np; rec = np.array([(1, 'a')], dtype='i4,U3').view(np.recarray)", check="result = [rec.f1.tolist(), type(rec).__name__]", alone=True)
story("module_in_a_folder_that_was_left", "import os; os.makedirs('left_pkg'); os.makedirs('data'); open('left_mod.py', 'w').write('level = 1\\nclass C:\\n    def get(self): return level\\n')\nopen('left_pkg/__init__.py', 'w').write('seen = []'); open('left_pkg/part.py', 'w').write('from . import seen\\ndef f(): seen.append(1); return seen')",
      "import left_mod, left_pkg.part; lc = left_mod.C(); left_mod.level = 7; left_pkg.part.f()", "os.chdir('data')", "left_pkg.part.f()",
      check="import left_mod as again; again.level += 1; result = [lc.get(), again is left_mod, type(lc) is left_mod.C, left_pkg.part.f()]", alone=True)
story("module_loaded_by_its_path", "import os, sys, importlib.util; os.makedirs('tools')\nfor n in 'tool_a', 'tool_b': open(f'tools/{n}.py', 'w').write('n = 1\\nclass C: pass\\ndef f():\\n    global n; n += 1; return n')\n"
      "def load_tool(name, listed):\n    spec = importlib.util.spec_from_file_location(name, f'tools/{name}.py'); m = importlib.util.module_from_spec(spec)\n    if listed: sys.modules[name] = m\n    spec.loader.exec_module(m); return m\n"
      "ta, tb = load_tool('tool_a', True), load_tool('tool_b', False); tac, tbc = ta.C(), tb.C()", "ta.f(); tb.f()",
      check="import tool_a; result = [ta.f(), tb.f(), tool_a is ta, type(tac) is ta.C, type(tbc) is tb.C]", alone=True)
story("libraries_that_make_anew", """
import os, sys
def lib(name, text): os.makedirs(os.path.dirname('site/' + name), exist_ok=True); open('site/' + name, 'w').write(text)
lib('x.dist-info/METADATA', ''); lib('plotly/basedatatypes.py', '''
class Trace:
    color = None
class BaseFigure:
    def __init__(self, n): self.data = [Trace() for _ in range(n)]
    def __reduce__(self): return type(self), (len(self.data),)
''')
lib('statsmodels/base/data.py', '''
from patsy.design_info import Design
class ModelData:
    def __init__(self, names): self.design = Design(names)
    def __getstate__(self): return {'formula': 1}
    def __setstate__(self, state): raise NameError('np')
class PandasData(ModelData): pass
''')
lib('patsy/design_info.py', '''
class Design:
    def __init__(self, names): self.names = names
    def __getstate__(self): raise NotImplementedError('not picklable')
''')
lib('bokeh/containers.py', '''
class Values(list):
    def __init__(self, *a): list.__init__(self, *a); self.owners = []
    def append(self, x): self.owners.append(x); list.append(self, x)
    def extend(self, x): [self.append(i) for i in x]
def made():
    class Dispatch:
        def __reduce__(self): return made, ()
    d = Dispatch(); d.ref = (i for i in () for _ in range(1)); d.heard = Values(); return d
''')
sys.path.insert(0, os.path.abspath('site'))
""", "import plotly.basedatatypes, statsmodels.base.data, bokeh.containers as bc\nlmf = plotly.basedatatypes.BaseFigure(2); lmt = lmf.data[0]; lmd = statsmodels.base.data.PandasData(globals()); lmv = bc.Values([1]); lmv.append(2); lmm = bc.made(); lmm.heard.append(4)",
      check="lmt.color = 'red'; lmv.append(3); result = [lmf.data[0].color, lmd.design.names is globals(), lmv, lmv.owners, type(lmm).__name__, lmm.heard, list(lmm.ref)]", alone=True)
story("function_of_a_renamed_module", "import os; frm = [os._check_methods]", check="result = frm[0] is os._check_methods", alone=True)
story("settings_by_name", "from matplotlib import rcParams\nfrom numpy import sqrt, random as nr\nrcParams['lines.linewidth'] = 4.5", check="import matplotlib; result = [rcParams is matplotlib.rcParams, rcParams['lines.linewidth'], float(sqrt(4)), nr.__name__]", alone=True)
story("magics", "%mkdir -p sub\n%cd -q sub\n%env MINE=1\n%load_ext autoreload\n%autoreload 2\n%alias greet echo hello %s\n%matplotlib inline\nfrom IPython.core.magic import register_line_magic\n@register_line_magic\ndef twice(line): return line * 2\ndel twice\n%alias_magic often timeit",
      "%%bash\necho 'def v(): return 1' > edited.py", "%%writefile ran.py\nrun_made = [5]", "%run ran.py\nimport edited; edited.v()",
      "import os, time\nopen('edited.py', 'w').write('def v():  return 22222\\n'); None",
      check="result = [os.path.basename(os.getcwd()), os.environ['MINE'], run_made, edited.v(), __import__('matplotlib').get_backend().rpartition('.')[2], get_ipython().run_line_magic('twice', 'a'), 'often' in get_ipython().magics_manager.magics['line']]\n%greet you", alone=True)
story("pylab", "%pylab inline", "pa = arange(5.); plot(pa); title('t'); pf = gcf(); close('all')", check="result = [pa.tolist(), pf.axes[0].get_title(), sin(0)]", alone=True)
story("inline_plot", "import matplotlib.pyplot as plt\nfig, ax = plt.subplots(); ax.plot([1, 2, 3]); ipd = {'a': [1]}", check="result = [ipd, ax.lines[0].get_ydata().tolist(), ax.figure is fig]", alone=True)
story("formats_of_figures", "from matplotlib_inline.backend_inline import set_matplotlib_formats\nset_matplotlib_formats('svg', 'jpeg', pil_kwargs={'quality': 5})\nimport matplotlib.pyplot as plt\nff, ax = plt.subplots(figsize=(1, 1)); plt.close()",
      check="found = get_ipython().display_formatter.format(ff)[0]; result = [sorted(found), len(found['image/jpeg'])]", alone=True)
story("shown_again", "import matplotlib.pyplot as plt\nsa, ax = plt.subplots(figsize=(1, 1)); ax.plot([1, 2]); plt.close()", check="result = sorted(get_ipython().display_formatter.format(sa)[0])", alone=True)
story("current_figure", "import matplotlib; matplotlib.use('agg')\nimport matplotlib.pyplot as plt\nplt.figure(7); plt.plot([1, 2])", check="result = [plt.get_fignums(), len(plt.gca().lines)]", alone=True)
story("kernels_own_input", "import getpass\nask = input; gp = getpass.getpass; shell = get_ipython(); out = __import__('sys').stdout; dsp = display",
      check="result = [ask == input, gp.__name__, shell is get_ipython(), out is __import__('sys').stdout, dsp is display]", alone=True)
story("context", "import contextvars\ncv = contextvars.ContextVar('cv', default=1); cvt = {cv: 2}; cvo = cv.set(3); cvx = contextvars.copy_context()", check="result = [cv.get(), cvt[cv]]", missing={"cvo": "Token", "cvx": "Context"})

# ---- objects of libraries: their reducers, if they have one, do not tell all ----

story("derived_from_library_classes", """
import collections, functools, random, types
class LDeque(collections.deque): pass
class LOrdered(collections.OrderedDict): pass
class LDefault(collections.defaultdict): pass
class LRandom(random.Random): pass
class LPartial(functools.partial): pass
class LModule(types.ModuleType): pass
class LProperty(property): pass
class LFile(OSError): pass
ldq = LDeque([1, 2], 3); lod = LOrdered(b=1, a=2); ldd = LDefault(list, k=[1]); lra = LRandom(5); lra.random(); lpa = LPartial(pow, 2)
lmo = LModule('lmo'); lmo.a = [5]; lpr = LProperty(lambda o: 7); lfe = LFile(2, 'no', 'a.txt'); ldq.note = ldd.note = 1
class LHas: seven = lpr
""", check="ldq.append(3); ldq.append(4); result = [list(ldq), ldq.maxlen, list(lod), ldd['new'], dict(ldd), ldq.note, ldd.note, lra.random(), "
      "lpa(3), lmo.a, type(lmo) is LModule, LHas().seven, lfe.filename, str(lfe)]")
story("what_an_exception_knows", "try: import nowhere_at_all\nexcept ImportError as error: wie = error\ntry: nothing_like_it\nexcept NameError as error: wne = error\ntry: open('not/there')\nexcept OSError as error: woe = error",
      check="result = [wie.name, wne.name, woe.filename, woe.errno]")
story("attrs_classes", """
import attrs
@attrs.define
class AtA:
    x: int = 1
    y: list = attrs.field(factory=list)
    def up(self): return [self.x, self.y]
@attrs.frozen(cache_hash=True)
class AtF:
    x: int = 1
@attrs.define
class AtB(AtA):
    def up(self): return super().up() + [2]
ata = AtA(5); atb = AtB(6, ata.y); atf = {AtF(2): 'found'}
""", check="ata.y.append(3); result = [atb.up(), atf[AtF(2)], repr(attrs.evolve(atb, x=9)), AtB(6, [3]) == atb]")
story("typing_objects", "import typing\nTyId = typing.NewType('TyId', int); TyP = typing.ParamSpec('TyP'); TyT = typing.TypeVar('TyT', bound=int); TyTs = typing.TypeVarTuple('TyTs')\ntyc = typing.Callable[TyP, TyT]; tyu = typing.Unpack[TyTs]",
      check="result = [TyId(5), repr([TyId, tyc, tyu, TyP, TyTs]), TyId.__supertype__ is int, tyc.__parameters__ == (TyP, TyT), TyT.__bound__ is int, TyT.__module__]")
story("matches", "import re\nma1 = re.match('(a)(?P<n>b)?', 'abab'); ma2 = list(re.finditer('(?<=a)b', 'abab')); ma3 = re.compile(b'b+').search(b'aabbb', 1, 4); ma4 = re.fullmatch('a|ab', 'ab'); ma5 = [ma1]",
      check="result = [[m.regs, m.pos, m.endpos, m.lastindex, str(m.string), m.re.pattern.__class__.__name__] for m in (ma1, *ma2, ma3, ma4)] + [ma5[0] is ma1, ma1['n']]")
story("made_again", "import functools, random, struct, tempfile, weakref, numpy as np\nmst = struct.Struct('<if'); msr = random.SystemRandom(); msr.note = 1\nmvz = np.vectorize(lambda x: x + 1, otypes=[float]); mvz([1]); muf = np.frompyfunc(lambda a, b: a * b, 2, 1)\n"
      "class MFin: pass\nmfo = MFin(); mfl = []; mfi = weakref.finalize(mfo, mfl.append, 'gone')",
      check="mal = mfi.alive; del mfo; result = [mst.pack(1, 2.).hex(), 0 <= msr.random() < 1, msr.note, mvz([1, 2]).tolist(), muf(3, 4), mal, mfl]")
story("attributes_on_library_objects", "import pandas as pd\nald = pd.DataFrame({'a': [1]}); ald.attrs['source'] = [1]; ald.origin = alo = ['here']; als = ald['a']; als.unit_of_it = 'm'; ali = ald.index; ali.remark = 3",
      check="alo.append(1); result = [ald.attrs, ald.origin, als.unit_of_it, ald.index.remark, ald.origin is alo]")
story("http", """
import http.server, threading, requests
class HtOne(http.server.BaseHTTPRequestHandler):
    def do_GET(self): self.send_response(200); self.send_header('Content-Length', '200000'); self.end_headers(); self.wfile.write(b'x' * 200000)
    def log_message(self, *a): pass
def htserve():
    server = http.server.HTTPServer(('127.0.0.1', 0), HtOne); threading.Thread(target=server.handle_request).start(); return 'http://127.0.0.1:%d/' % server.server_port
hts = requests.Session(); hts.headers['X'] = 'y'; hts.team = ['a']; hts.hooks['response'].append(lambda r, *a, **k: None); hts.get_adapter('http://x').mine = 5
htd = hts.get(htserve()).content; htp = requests.get(htserve(), stream=True); hti = htp.iter_content(1000); htn = len(next(hti)); hts.cookies._now = hts.cookies._policy._now = 0
""", "htn += len(next(hti))", check="result = [hts.headers['X'], hts.team, len(hts.hooks['response']), hts.get_adapter('http://x').mine, len(htd), htn]",
      missing={"htp": "unread content", "hti": "open file"})
story("half_read_response_goes_on", "import http.server, threading, requests\nclass HrOne(http.server.BaseHTTPRequestHandler):\n    def do_GET(self): self.send_response(200); self.end_headers(); self.wfile.write(b'x' * 200000)\n    def log_message(self, *a): pass\n"
      "hrs = http.server.HTTPServer(('127.0.0.1', 0), HrOne); hrt = threading.Thread(target=hrs.handle_request); hrt.start()\nhrr = requests.get('http://127.0.0.1:%d/' % hrs.server_port, stream=True); hri = hrr.iter_content(1000); hrn = len(next(hri))",
      "hrn += sum(map(len, hri)); del hri, hrr, hrs, hrt", check="result = hrn")
story("what_cached_functions_remember", """
import functools, sqlite3, dataclasses
class RcModel: w = 0
@functools.cache
def rcget(): return RcModel()
rcget().w = 5; rcran = []
@functools.lru_cache(maxsize=3)
def rcload(a, b=1): rcran.append(a); return [a]
rc1 = rcload(1); rc2 = rcload('x', b=2)
@functools.cache
def rcdb(): return sqlite3.connect(':memory:').cursor()
rcdb()
@dataclasses.dataclass(frozen=True)
class RcKey:
    a: int
    @functools.lru_cache(None, typed=True)
    def me(self, k=1): rcran.append(self); return {self}
rcs = [RcKey(n).me(k=n) for n in (1, 2)]
""", "rc1.append(1); rcload(3)", check="result = [rcget().w, rcload(1) is rc1, rcload('x', b=2) is rc2, rcload(3), [RcKey(n).me(k=n) is rcs[n - 1] for n in (1, 2)], len(rcran), rcload(4), rcload(5), rcload.cache_info().currsize, type(rcdb()).__name__]")
story("waited_for", "import asyncio\nwfs = asyncio.Semaphore(1); wfq = asyncio.Queue(1); wfl = []\nasync def wfw(n):\n    async with wfs: await asyncio.sleep(0.001); wfl.append(n)\nawait asyncio.gather(*map(wfw, range(3)), wfq.put(1), wfq.put(2), wfq.get()); None",
      check="wfl, wfdone = [], wfl; await asyncio.gather(*map(wfw, range(2))); result = [wfl, wfdone, wfq.get_nowait()]")
story("images", """
import io, PIL.Image
igs = [PIL.Image.new('RGB', (4, 4), c) for c in ('red', 'green', 'blue')]; igs[0].save('one.png'); igs[0].save('one.jpg')
igb = io.BytesIO(); igs[0].save(igb, 'GIF', save_all=True, append_images=igs[1:]); igs[0].save('many.tif', save_all=True, append_images=igs[1:])
igg = PIL.Image.open(igb); igg.seek(1); igt = PIL.Image.open('many.tif'); igt.seek(2); igp = PIL.Image.open('one.png'); igj = PIL.Image.open('one.jpg'); igj.origin = 'camera'
igm = igs[1].convert('P'); igm.info['a'] = 1; igm.origin = 'mine'
""", check="result = []\nfor v in (igg, igt, igp, igj, igm):\n    result.append([type(v).__name__, v.format, v.size, v.mode, v.tell(), getattr(v, 'n_frames', 1), list(v.convert('RGB').getpixel((1, 1))), getattr(v, 'origin', None)])\n"
      "igg.seek(2); igt.seek(0); result += [list(igg.convert('RGB').getpixel((1, 1))), igt.getpixel((1, 1)), sorted(igj.quantization), igm.info, igp.filename]")
story("drawing_and_fonts", "from PIL import Image, ImageDraw, ImageFont\ndrf = ImageFont.load_default(20); dri = Image.new('RGB', (30, 30)); drd = ImageDraw.Draw(dri); drd.point((1, 1), 'red')",
      check="drd.text((1, 1), 'x', font=drf, fill='blue'); result = [dri.getpixel((1, 1)), len(set(dri.getdata())) > 1, drf.getbbox('abc')]")
story("memory_that_cython_gave", "from scipy.spatial.transform import Rotation\nrot = Rotation.from_euler('xyz', [[1, 2, 3], [4, 5, 6]])", check="result = (rot * rot).as_quat().tolist()")
story("handed_out_by_another_module", "import concurrent.futures as hof\nhoc = hof.ThreadPoolExecutor\nclass HoOwn(hof.ThreadPoolExecutor): pass", check="result = [hoc is hof.ThreadPoolExecutor, HoOwn.__base__ is hoc]")
story("mocks", "from unittest import mock\nmom = mock.MagicMock(return_value=3); mom(1); mos = mock.sentinel.DEFAULT; mop = mock.patch('os.getcwd', return_value='here')",
      check="result = mos is mock.DEFAULT\nwith mop: result = [result, __import__('os').getcwd()]", missing={"mom": "mock"})
story("parsed_page", "import bs4\nbss = bs4.BeautifulSoup('<a><b>x</b><b>y</b></a>', 'html.parser'); bsb = bss.b; bsl = bss.find_all('b')",
      check="bsb['id'] = 'z'; bsl[1].string = 'new'; bss.a.append(bss.new_tag('i')); result = [str(bss), bsb is bss.b, bsb.parent is bss.a, len(bss.select('b'))]")
story("this_process", "import psutil\npsp = psutil.Process(); psk = 1", check="result = psk", missing={"psp": "process"})
story("event_loops", "import asyncio\nevl = asyncio.new_event_loop(); evh = {'loop': evl}; evf = evl.create_future(); evt = asyncio.ensure_future(asyncio.sleep(60)); evs = {evt}; evq = asyncio.Queue(); evq.put_nowait(1)\nclass EvApp: pass\neva = EvApp(); eva.loop = evl",
      check="result = evq.get_nowait()", missing={"evl": "event loop", "evf": "future", "evt": "task"}, partial=("evh", "evs", "eva"))

# ---- what a notebook leaves in modules ----

story("wrapped_builtins", "import builtins\nplain_print, wrapped_open = print, open\nprinted = []\ndef loud_print(*a, **k): printed.append(a) if a == ('x',) else None; return plain_print(*a, **k)\nbuiltins.print = loud_print\nopened = []\ndef loud_open(*a, **k): opened.append(a[0]) if 'describe' not in str(a[0]) else None; return wrapped_open(*a, **k)\nbuiltins.open = loud_open", "used = 1",
      check="print('x'); result = [printed, print is loud_print, type(plain_print).__name__, open('some', 'w').name, opened]", alone=True)
story("wrapped_as_if_it_were_the_original", "import functools, statistics, string\ndef wrapped(f):\n    @functools.wraps(f)\n    def inner(*a): return ['wrapped', f(*a)]\n    return inner\nstatistics.mean = wrapped(statistics.mean); inner_mean = statistics.mean.__wrapped__\n"
      "OldFormatter = string.Formatter\nclass NewFormatter(OldFormatter): pass\nstring.Formatter = NewFormatter; made_by_old = OldFormatter()",
      check="import sys; result = [statistics.mean([1, 3]), inner_mean([1, 3]), string.Formatter is NewFormatter, OldFormatter.__module__, made_by_old.format('{}', 1), isinstance(NewFormatter(), OldFormatter), inner_mean.__globals__ is vars(statistics)]", alone=True)
story("installed_by_a_function", "import urllib.request, multiprocessing, gc, threading\nopener = urllib.request.build_opener(); opener.addheaders = [('User-agent', 'me')]; urllib.request.install_opener(opener)\nmultiprocessing.set_start_method('spawn', force=True); gc.set_threshold(5000, 20, 20); threading.stack_size(1 << 20); None",
      check="result = [opener.addheaders, urllib.request._opener is opener, multiprocessing.get_start_method(), gc.get_threshold(), threading.stack_size()]", alone=True)
story("set_on_an_object_of_a_library", "import calendar, decimal\nfrom reprlib import aRepr\naRepr.maxlist = 2", "from random import _inst\nimport string, reprlib; reprlib.aRepr.maxdict = 1; string.Formatter.mine = 5",
      check="result = [reprlib.repr([1, 2, 3]), reprlib.repr({1: 1, 2: 2}), aRepr is reprlib.aRepr]", alone=True)
story("object_of_a_library_by_name", "from made_up import ctx\nctx.set_digits(5); obn = ctx.Number()", "obc = ctx; obc.digits = obc.digits + 1",
      check="import made_up; result = [made_up.third(), ctx is made_up.ctx, type(obn) is made_up.Number]; ctx.set_digits(9); result += [made_up.third(), obn.text()]", alone=True)
story("set_inside_of_libraries", """
import calendar, shutil, yaml, gettext, jinja2, xml.etree.ElementTree as et
class Tag: pass
calendar.setfirstweekday(6); gettext.textdomain('mine'); et.register_namespace('my', 'http://x')
yaml.add_constructor('!tag', lambda loader, node: Tag()); yaml.add_representer(Tag, lambda dumper, v: dumper.represent_scalar('!tag', 'x'))
def setup(n): shutil.register_archive_format(f'mine{n}', print, description='own')
def later(): return setup(2)
""", "setup(1)\njinja2.filters.FILTERS['loud'] = lambda v: v + '!'; del jinja2.filters.FILTERS['abs']", "calendar.setfirstweekday(5); shutil.unregister_archive_format('tar')",
      check="later(); import jinja2.filters; result = [calendar.firstweekday(), gettext.textdomain(), et.tostring(et.Element('{http://x}a')).decode(), yaml.dump(yaml.load('!tag x', yaml.FullLoader)), "
      "[f[0] for f in shutil.get_archive_formats()], jinja2.Template('{{ \"a\" | loud }}').render(), 'abs' in jinja2.filters.FILTERS]", alone=True)
story("arguments_of_the_program", "import sys\nsys.argv = ['prog', '--rate', '1']", "sys.argv.append('more')", check="result = sys.argv", alone=True)
story("module_without_a_file", "import sys, types\nmade = types.ModuleType('made'); exec('level = 1\\ndef f(): return level', vars(made)); sys.modules['made'] = made; alone = types.ModuleType('alone'); exec('n = 1\\ndef f(): return n', vars(alone)); af = alone.f",
      "from made import f as mf", check="import made as again; again.level = alone.n = 7; result = [mf(), made.f(), again is made, af(), af is alone.f]", alone=True)
story("entered_in_libraries", """
import copyreg, csv, gc, sqlite3, pandas as pd, matplotlib, matplotlib.pyplot as plt, matplotlib.units as units, matplotlib.scale, matplotlib.colors
class Money:
    def __init__(self, v): self.v = v
class Converter(units.ConversionInterface):
    @staticmethod
    def convert(v, unit, axis): return [x.v for x in v] if hasattr(v, '__len__') else v.v
units.registry[Money] = Converter()
class Own(matplotlib.scale.LinearScale): name = 'own'
matplotlib.scale.register_scale(Own); matplotlib.colors.get_named_colors_mapping()['mine'] = '#123456'
plt.style.library['mine'] = matplotlib.RcParams({'lines.linewidth': 7}); plt.rcParams['axes.grid'] = True
@pd.api.extensions.register_extension_dtype
class Kind(pd.api.extensions.ExtensionDtype):
    name = 'kind'; type = int
    @classmethod
    def construct_from_string(cls, text): return cls() if text == 'kind' else cls.fail()
    @classmethod
    def fail(cls): raise TypeError
csv.register_dialect('mine', delimiter=';'); sqlite3.register_adapter(Money, lambda m: m.v); copyreg.pickle(Money, lambda m: (Money, (m.v,))); gc.disable()
""", check="plt.style.use('mine'); ax = plt.figure().subplots(); ax.plot([Money(1), Money(2)]); db = sqlite3.connect(':memory:')\n"
      "result = [plt.rcParams['lines.linewidth'], plt.rcParams['axes.grid'], 'own' in matplotlib.scale.get_scale_names(), matplotlib.colors.to_hex('mine'), next(csv.reader(['a;b'], 'mine')), "
      "db.execute('select ?', (Money(5),)).fetchone(), __import__('pickle').loads(__import__('pickle').dumps(Money(3))).v, gc.isenabled(), str(pd.api.types.pandas_dtype('kind'))]", alone=True)

story("types_contexts_and_exits", """
import atexit, decimal, mimetypes, threading
mimetypes.add_type('text/x-mine', '.mine'); decimal.DefaultContext.prec = 5
ended = []
@atexit.register
def end(): ended.append(1)
atexit.register(ended.append, 2); atexit.register(print); atexit.unregister(print)
""", check="""
from reitos.state.process import registries
found = []
t = threading.Thread(target=lambda: found.append(str(decimal.Decimal(1) / 3))); t.start(); t.join()
result = [mimetypes.guess_type('a.mine')[0], found, str(decimal.Decimal(1) / 3), len(registries.exits), registries.exits[0][0] is end, registries.exits[1][1]]
""", alone=True)

story("called_without_a_name", """
import collections.abc, logging, numpy as np
from IPython.core.magic import Magics, magics_class, line_magic
ip = get_ipython(); seen = []
def after(info): info.raw_cell == '%reitos status' or seen.append(len(seen))
class Shown:
    def __len__(self): return 0
class Log:
    def write(self, text): seen.append(text)
@magics_class
class Own(Magics):
    @line_magic
    def shout(self, line): return line.upper()
ip.events.register('post_run_cell', after); ip.events.unregister('post_run_cell', after); ip.events.register('pre_run_cell', after)
ip.display_formatter.formatters['text/html'].for_type(Shown, lambda o: '<b>x</b>')
ip.display_formatter.formatters['text/html'].for_type_by_name('decimal', 'Decimal', lambda o: '<i>d</i>')
ip.input_transformers_post.append(lambda lines: [line.replace('@@', '+') for line in lines]); ip.register_magics(Own)
ip.set_custom_exc((ZeroDivisionError,), lambda shell, *a, **k: print('divided by nothing'))
collections.abc.Sequence.register(Shown); logging.addLevelName(33, 'MINE'); logging.captureWarnings(True); np.seterrcall(Log())
""", "del ip", check="""
import decimal
ip = get_ipython(); show = ip.display_formatter.formatters['text/html']
result = [any(f is after for f in ip.events.callbacks['pre_run_cell']), show(Shown()), show(decimal.Decimal(1)), ip.transform_cell('1 @@ 1'), ip.run_line_magic('shout', 'a'),
          isinstance(Shown(), collections.abc.Sequence), logging.getLevelName(33), type(np.geterrcall()).__name__, str(ip.custom_exceptions)]
ip.events.unregister('pre_run_cell', after)
""", alone=True)

# ---- what users have reported, where it is one notebook each ----

story("model_with_a_lock", "import threading\nclass Model:\n    def __init__(self): self.lock = threading.RLock(); self.w = [1., 2.]; self.cond = threading.Condition()\n    def step(self):\n        with self.lock: self.w[0] += 1; return self.w\nmodel = Model(); model.step()",
      "model.step()", check="result = model.step()")
story("weak_references", "import weakref\nclass WN:\n    def m(self): return 5\nwn = WN(); wr = weakref.ref(wn); wtab = {'r': weakref.ref(wn)}; wmeth = weakref.WeakMethod(wn.m); wp = weakref.proxy(wn); wn.x = 4",
      check="result = [wr() is wn, wtab['r']() is wn, wmeth()(), wp.x, wp.m.__self__ is wn]")
story("generators", "gg = (i for i in range(9) for _ in range(1)); next(gg); ggl = [gg, 1]; gkeep = [1]\nasync def gco(): pass\ngc_ = gco()",
      check="result = gkeep, ggl[1]", missing={"gg": "generator", "gc_": "coroutine"}, partial=("ggl",))
