"""One idea each: `setup` makes a namespace; `check` sets `result`, which has to be the same in a process
that restored the namespace and in one that never stopped. `missing`: names that cannot be saved, with
a part of the reason."""

# ruff: noqa: E501 (programs in one line)
from dataclasses import dataclass, field


@dataclass
class Case:
    name: str
    setup: str
    check: str
    missing: dict = field(default_factory=dict)


CASES = []


def case(name, setup, check, **missing):
    CASES.append(Case(name, setup, check, missing))


# ---- plain data, identity, cycles ----

case("builtins", """
x = [1, -1, 127, 128, 2**63 - 1, -2**63, 2**63, 2**200, -2**200, True, None, ..., NotImplemented]
y = {"a": 1.5, "b": b"bytes", "c": bytearray(b"ba"), "d": (1, (2, 3)), "e": 1 + 2j, 7: {8: 9}}
z = [{3, 1, 2}, frozenset("ab"), range(5), slice(1, 2, 3), float("inf"), -0.0, "", "\\u00e9\\ud800", "x" * 300]
""", "result = repr((x, y, z)); import math; assert math.copysign(1, z[5]) == -1")
case("shared_list", "a = [1]; b = a; c = {'k': a}", "b.append(2); result = [a is b, c['k'] is a, a]")
case("self_list", "a = [1]; a.append(a)", "result = [a[1] is a, len(a)]")
case("self_dict", "d = {}; d['d'] = d", "result = d['d'] is d")
case("tuple_cycle", "t = ([],); t[0].append(t)", "result = [t[0][0] is t, len(t)]")
case("ids_as_keys", """
x = [1]; objects = [[i] for i in range(9)]; fh = open('/dev/null', 'w'); gone = {id(x): 1, 0x7fff00000010: 2, 0x7fff00000020: 3, 0x7fff00000030: 4}
class T:
    def __init__(self): self.seen = {id(self)}; self.by = {id(self.seen): self}
t = T(); number = {id(o): o[0] for o in objects}; members = {id(x), id(t)}; mixed = {id(fh): 1, id(x): 2}
pairs = {(id(x), id(t)): 1, ('a', id(x)): 2}; seen = {(id(t), 0)}
""", """
result = [[number.get(id(o)) for o in objects], members == {id(x), id(t)}, t.seen == {id(t)}, t.by[id(t.seen)] is t,
          len(mixed), mixed.get(id(x)), sorted(gone)[-3:], pairs.get((id(x), id(t))), pairs.get(('a', id(x))), (id(t), 0) in seen]
""", fh="open file")
case("nan_identity", "nan = float('nan'); many = [nan, nan]", "result = [nan in many, many[0] is nan]")
case("module_whose_classes_refer_to_themselves", "from ctypes import cdll, pythonapi",
     "import ctypes; result = [cdll is ctypes.cdll, pythonapi is ctypes.pythonapi]")
case("underscore_name", "_cfg = {'a': 1}; __private = 2", "result = _cfg")
case("order_of_names", "b = 1; a = 2\ndef f(): pass\nc = 3",
     "result = [n for n in globals() if n in 'abcf']")
case("nested_list", """
deep = []
for _ in range(100000):
    deep = [deep]
""", """
n = 0
while deep:
    deep, n = deep[0], n + 1
result = n
""")
case("nested_everything", """
deep = 0
for i in range(30000):
    deep = [(deep,), {i: deep}][i % 2]
""", """
n = 0
while deep != 0:
    deep, n = (deep[0] if isinstance(deep, tuple) else next(iter(deep.values()))), n + 1
result = n
""")
case("linked_list", """
class Node:
    def __init__(self, v, next): self.v, self.next = v, next
head = None
for i in range(3000): head = Node(i, head)
""", """
n, total = head, 0
while n: total, n = total + n.v, n.next
result = [total, type(head) is Node]
""")
case("set_order", "s = {'one', 'two', 'three', 'four', 'five'}; f = frozenset(s)", "result = [list(s), list(f)]")
case("set_with_gaps", "s = {i * i for i in range(300)}; s -= {i * i for i in range(0, 300, 3)}; s.pop(); t = {8, 16, 24}; t.remove(8)\n"
     "u = set(range(0, 4000, 9)); u.intersection_update({9, 18, 4 * 9}); w = {1, 2, 3}; w.pop(); f = frozenset(s)",
     "s.add(4); t.add(32); u.add(2048 * 9); w.add(1)\n"
     "result = [list(s), list(t), list(u), list(w), list(f), [s.pop() for i in range(99)], list(s)]")

# ---- arrays ----

case("array_view", "import numpy as np\na = np.arange(10.); v = a[2:5]; w = a[::-2]",
     "v[0] = 99; result = [a.tolist(), w.tolist(), np.shares_memory(a, v), np.shares_memory(a, w)]")
case("view_of_what_was_given_back", """
import numpy as np
x = np.zeros(400000); v = x[5:]; w = x[:3]
x.resize(9000000, refcheck=False)
""", "result = x.shape", v="given back", w="given back")
case("memory_of_cython", """
import numpy as np
from sklearn.neighbors import KNeighborsClassifier
X = np.arange(40.).reshape(20, 2); near = KNeighborsClassifier(3).fit(X, [0, 1] * 10)
""", "result = near.predict(X).tolist()")
case("memory_in_columns", "import numpy as np\nm = memoryview(np.asfortranarray(np.ones((2, 3)))); ok = memoryview(b'abcd')[1:]",
     "result = bytes(ok).decode()", m="non-contiguous")
case("windows", """
import numpy as np
x = np.arange(20.); w = np.lib.stride_tricks.sliding_window_view(x, 5); s = np.lib.stride_tricks.as_strided(x, (4, 5), (40, 8))
""", "x[3] = -1; result = [w.tolist(), s.tolist()]")
case("own_memory_of_a_derived_class", """
import numpy as np
class A(np.ndarray): pass
a = np.arange(3.).view(A) * 2; b = a[1:]; m = np.matrix([[1, 2]]).copy()
r = np.rec.array([(1, 2.), (3, 4.)], names='a,b'); col = r.a
""", "a[1] = 9; m[0, 1] = 7; r.a[0] = 5; result = [type(a) is type(b) is A, b.tolist(), m.tolist(), col.tolist()]")
case("callbacks_of_matplotlib", """
from matplotlib.figure import Figure
hits = []
class Seer:
    def see(self, ax): hits.append("seen")
seer = Seer(); fig = Figure(); ax = fig.add_subplot(); other = fig.add_subplot(sharex=ax)
ax.callbacks.connect("xlim_changed", lambda a: hits.append(a is ax)); ax.callbacks.connect("xlim_changed", seer.see)
""", "ax.set_xlim(1, 2); result = [hits, list(other.get_xlim())]")
case("listeners_of_matplotlib", """
from matplotlib.backend_bases import MouseEvent
from matplotlib.figure import Figure
from matplotlib.widgets import Slider
hits = []
class Seer:
    def __call__(self, v): hits.append("seen")
fig = Figure(); slider = Slider(fig.add_axes([.1, .1, .8, .1]), "s", 0, 1); slider.on_changed(hits.append); slider.on_changed(Seer())
""", """
x, y = slider.ax.transData.transform((.25, .5))
fig.canvas.callbacks.process("button_press_event", MouseEvent("button_press_event", fig.canvas, x, y, 1)); result = [len(hits), hits[1], round(hits[0], 3)]
""")
case("observers_of_widgets", """
import ipywidgets
hits = []
box = ipywidgets.IntSlider(3); more = ipywidgets.IntText(); link = ipywidgets.link((box, "value"), (more, "value"))
box.observe(lambda c: hits.append(c["new"]), "value")
""", "more.value = 5; box.value = 7; result = [hits, box.value, more.value]")
case("array_view_first", "import numpy as np\nv = np.arange(10.)[2:5]; a = v.base", "v[0] = 9; result = a.tolist()")
case("array_transposed", "import numpy as np\na = np.arange(6).reshape(2, 3); t = a.T; f = np.asfortranarray(a)",
     "t[0, 1] = 50; result = [a.tolist(), f.tolist(), f.flags.f_contiguous, f.flags.c_contiguous, t.strides]")
case("array_big", "import numpy as np\na = np.arange(400000.); v = a[1:]; r = a.reshape(2, -1)",
     "v[0] = -1; result = [a[1], r[0, 1], float(a.sum()), a.flags.writeable]")
case("array_structured", """
import numpy as np
a = np.zeros(3, dtype=[("i", "i4"), ("x", "f8", (2,))]); a["i"] = [1, 2, 3]; f = a["i"]
""", "f[0] = 7; result = [a.tolist()[0][0], a.dtype.descr, np.shares_memory(a, f)]")
case("array_objects", "import numpy as np\nl = [1]; a = np.array([l, 'x', None], dtype=object); v = a[:2]",
     "v[1] = 'y'; a[0].append(2); result = [a.tolist(), l, a[0] is l]")
case("array_object_cycle", "import numpy as np\na = np.empty(2, dtype=object); a[0] = a", "result = a[0] is a")
case("array_kinds", """
import numpy as np
many = [np.array(["a", "bcd"]), np.array([b"x"]), np.array(["2020-01-02"], "M8[D]"), np.array([True]),
        np.zeros((2, 0)), np.array(5), np.array([1], ">i4"), np.array([1 + 2j]), np.float32(1.5), np.int64(7)]
""", "result = [(m.dtype.str, m.shape, m.tolist() if m.dtype.kind != 'S' else str(m), type(m).__name__) "
     "for m in many]; result = repr(result)")
case("array_readonly", "import numpy as np\na = np.arange(3); a.flags.writeable = False", "result = a.flags.writeable")
case("array_masked", "import numpy as np\na = np.arange(3.); m = np.ma.masked_array(a, mask=[0, 1, 0])",
     "a[0] = 5; result = [m.tolist(), float(m.sum()), type(m).__name__, np.shares_memory(a, m)]")
case("array_of_bytes", "import numpy as np\nb = bytearray(b'abcd'); a = np.frombuffer(b, 'u1')",
     "b[0] = 65; result = [a.tolist(), np.shares_memory(a, np.frombuffer(b, 'u1'))]")
case("empty_memoryview", "import numpy as np\nms = [memoryview(b'ab')[1:1], memoryview(np.ones(0)), memoryview(np.ones((2, 0)))]",
     "result = [[m.format, list(m.shape), m.readonly] for m in ms]")
case("memoryview_of_foreign_format", "import numpy as np\na = np.arange(6, dtype='>f4').reshape(3, 2); ms = [memoryview(a), memoryview(a)[1:], memoryview(np.array(1j))]",
     "a[1] = 9; result = [(m.format, m.shape, m.tobytes().hex()) for m in ms]")
case("memoryview", "b = bytearray(b'abcdef'); m = memoryview(b)[2:4]", "b[2] = 65; result = [bytes(m).decode(), m.obj is b]")

case("contexts_of_decimal", "import decimal\nc = decimal.getcontext(); own = decimal.Context(prec=4); c.prec = 9",
     "c.prec = 5; result = [str(decimal.Decimal(1) / 3), str(own.divide(1, 3)), c is decimal.getcontext()]")
case("views_of_mappings", """
import collections, types
d = {'a': 1}; od = collections.OrderedDict(a=1); p = types.MappingProxyType(d); po = types.MappingProxyType(od); keys = od.keys(); items = od.items()
class A: x = 1
class B(A): y = 2
class C: __slots__ = 's'
va = vars(A); vb = vars(B); vc = vars(C); table = {'p': p}; d['me'] = p
""", "d['b'] = 2; od['b'] = 3; A.z = B.z = 4; result = [p['b'], po['b'], list(keys), list(items), va['z'], vb['z'], 's' in vc, table['p'] is p is d['me']]")
case("defaults_of_context_variables", """
from contextvars import Context, ContextVar
made = []; variables = [ContextVar('a', default=made), ContextVar('b', default=None), ContextVar('c', default='c')]; bare = ContextVar('d'); variables[1].set(1)
""", """
result = [variables[0].get() is made, [(v.name, v.get(), Context().run(v.get)) for v in variables]]
try: bare.get()
except LookupError: result.append('no default')
""")
case("contents_that_resemble_internals", """
import functools, numpy, queue, threading, types
q = queue.SimpleQueue(); [q.put(x) for x in (0, [1], queue.SimpleQueue, None)]; q.get()
class Local(threading.local):
    def __init__(self, *args, **named): self.given = [args, named]
positional, named = Local({'a': 1}, ()), Local(a={})
first = numpy.frompyfunc(lambda a, b: a, 2, 1, identity=int)
cached = functools.lru_cache(4)(lambda n: {n: {}}); results = [cached(1), cached(2)]
table = {'__module__': 'm'}; proxy = types.MappingProxyType(table); items = table.items()
""", """
found = []; t = threading.Thread(target=lambda: found.extend([positional.given, named.given])); t.start(); t.join(); table['new'] = 1
result = [repr([q.get() for _ in range(q.qsize())]), found, first(1, 2), first.identity is int, cached(2) is results[1], dict(proxy), list(items)]
""")
case("kept_for_each_thread", """
import contextvars, threading, concurrent.futures, queue, functools
class Local(threading.local):
    def __init__(self, n, m=0): self.seen = [n, m]
made = []; loc = threading.local(); loc.x = made; own = Local(5, m=6); own.seen.append(7); bare = threading.local()
var = contextvars.ContextVar('var', default=made); other = contextvars.ContextVar('other'); var.set([1]); none = contextvars.ContextVar('none')
pool = concurrent.futures.ThreadPoolExecutor(2, 'mine'); pool.submit(len, 'ab').result(); list(pool.map(len, ['a'] * 9))
while pool._idle_semaphore.acquire(blocking=False): pass  # it is too low when work came as a thread was about to be idle
q = queue.SimpleQueue(); [q.put(i) for i in range(9)]; [q.get() for i in range(3)]; q.put(made); empty = queue.SimpleQueue()
key = functools.cmp_to_key(lambda a, b: b - a)
""", """
import threading
found = []; t = threading.Thread(target=lambda: found.append([own.seen, hasattr(loc, 'x')])); t.start(); t.join()
result = [loc.x is made, own.seen, vars(bare), found, var.get(), other.get(0), none.get(0), pool.submit(lambda: threading.current_thread().name).result()[:4],
          pool._max_workers, [q.get() for _ in range(6)], q.get() is made, q.empty(), empty.empty(), sorted([1, 3, 2], key=key)]
""")

# ---- code ----

case("lambda_global", "y = 1\nf = lambda x: x + y", "y = 10; result = f(1)")
case("function_parts", """
def f(a, b: int = 2, *args, c=[3], **kw) -> str:
    "doc"
    return a, b, c
f.note = f
""", "result = [f(1), f.__doc__, f.note is f, str(__import__('inspect').signature(f)), f.__name__, f.__module__]")
case("closure_counter", """
def make():
    n = 0
    def up():
        nonlocal n; n += 1; return n
    def get(): return n
    return up, get
up, get = make(); up()
""", "result = [up(), get(), up(), get()]")
case("closure_itself", """
def make():
    def fact(n): return 1 if n < 2 else n * fact(n - 1)
    return fact
fact = make()
""", "result = fact(5)")
case("function_in_list", "def f(): return g()\ndef g(): return 3\nfs = [f, {'g': g}]", "result = [fs[0] is f, fs[1]['g'] is g, f()]")
case("mutual_data", "data = []\ndef f(x=data): return x\ndata.append(f)", "result = [data[0] is f, f() is data]")
case("other_globals", "ns = {}; exec('a = 1\\ndef f(): return a, g()\\ndef g(): return a', ns); f = ns['f']",
     "ns['a'] = 5; result = [f(), ns['f'] is f]")
case("decorated", """
import functools
calls = []
def deco(f):
    @functools.wraps(f)
    def inner(*a): calls.append(a); return f(*a)
    return inner
@deco
def f(x): return x + 1
@functools.lru_cache(maxsize=3)
def c(x): return x * 2
p = functools.partial(f, 4)
""", "result = [f(1), p(), calls, c(4), c.cache_parameters()['maxsize'], f.__wrapped__.__name__]")
case("methods", "l = []\nadd = l.append; up = str.upper; join = ','.join; n = len",
     "add(1); result = [l, up('a'), join('ab'), n('ab')]")

# ---- classes ----

case("class_instance", """
class W:
    shared = []
    def __init__(self, x): self.x = x
    def get(self): return self.x, y
    @property
    def twice(self): return 2 * self.x
    @staticmethod
    def s(): return 's'
    @classmethod
    def c(cls): return cls
y = 1; w = W(3); many = [w, {'w': w}]; shared = W.shared
""", "y = 2; shared.append(1); result = [w.get(), w.twice, W.s(), W.c() is W, many[1]['w'] is w, W.shared, "
     "isinstance(w, W), type(many[0]) is W]")
case("class_super", """
class A:
    def f(self): return ['A']
class B(A):
    def f(self): return super().f() + [__class__.__name__]
class C(B): pass
c = C()
""", "result = [c.f(), [k.__name__ for k in C.__mro__], C.__bases__ == (B,)]")
case("class_redefined", "class K:\n    v = 1\nold = K()\nclass K:\n    v = 2\nnew = K()",
     "result = [type(old) is type(new), old.v, new.v, type(new) is K, type(old).v]")
case("class_not_first", "class Base:\n    subs = []\nclass D(Base): pass\nBase.subs.append(D); d = D(); D2 = D",
     "result = [Base.subs[0] is D, isinstance(d, Base), D2 is D]")
case("class_that_refers_to_its_instance", """
def make():
    class A:
        def get(self): return me, A
    me = A(); me.x = 1; return me
a = make(); many = [make(), make()]
class B: pass
B.one = B(); b = B.one; c = [b]
def f(x=B.one): return x
""", "result = [a.get()[0] is a, a.get()[1] is type(a), many[1].get()[0] is many[1], b is B.one is c[0] is f()]")
case("class_that_was_replaced_and_refers_to_others", """
def define():
    class Base:
        made = []; subs = {}
        def __init__(self): Base.made.append(self)
        def __init_subclass__(cls, **k): Base.subs[cls.__name__] = cls
    return Base
Base = define()
class Child(Base): pass
old = Child()
class Child(Base): pass
c = Child(); Base = define(); last = Base()
class Shadow(Base): pass
Shadow.own = Shadow()
class Shadow(Shadow): pass
s = Shadow()
""", "result = [old.made[0] is old, c.made[1] is c, type(c) is Child is c.subs['Child'], type(old) is not Child, "
     "len(Base.made), Base.made[2] is s, s.own.made is Base.made, Shadow.__bases__[0].own is s.own, type(s) is Shadow]")
case("class_slots", """
class S:
    __slots__ = ('a', 'b', '__dict__')
class T(S):
    __slots__ = '__c'
    def set(self): self.__c = 4
    def get(self): return self.__c
s = S(); s.a = [1]; s.extra = s; t = T(); t.set(); t.b = 2
""", "result = [s.a, s.extra is s, hasattr(s, 'b'), t.get(), t.b]")
case("class_meta", """
class M(type):
    made = []
    def __new__(m, *a, **k): M.made.append(a[0]); return super().__new__(m, *a, **k)
    def __call__(cls, *a): return super().__call__(*a)
class U(metaclass=M): pass
u = U()
""", "result = [M.made, type(U) is M, type(u) is U]\nclass V(U): pass\nresult.append(list(M.made))")
case("class_init_subclass", """
class R:
    subs = []
    def __init_subclass__(cls, **k): R.subs.append(cls.__name__)
class S(R): pass
""", "result = [list(R.subs), S.__bases__ == (R,)]\nclass T(S): pass\nresult.append(R.subs)")
case("class_abc", """
import abc
class A(abc.ABC):
    @abc.abstractmethod
    def f(self): ...
class B(A):
    def f(self): return 1
class V: pass
A.register(V); b = B()
""", "result = [b.f(), isinstance(b, A), issubclass(V, A)]\ntry: A()\nexcept TypeError: result.append('abstract')")
case("class_generic", "import typing\nT = typing.TypeVar('T')\nclass G(typing.Generic[T]): pass\ng = G(); gi = G[int]",
     "result = [isinstance(g, G), gi.__args__ == (int,), G.__parameters__ == (T,)]")
case("class_generic_bases", """
import collections.abc, typing
T = typing.TypeVar('T')
class P(typing.Protocol[T]):
    def f(self) -> T: ...
class Plain: pass
class A(P[T]): __slots__ = ('a',)
class B(typing.Generic[T], Plain): pass
class D(B[int]): pass
class E(collections.abc.Sized, typing.Generic[T]): pass
class F(dict, typing.Generic[T]): pass
""", "result = [[t.__name__ for t in c.__mro__] + [len(c.__parameters__)] for c in (P, A, B, D, E, F)]")
case("class_setname", """
class D:
    def __set_name__(self, owner, name): self.name = name
    def __get__(self, o, t): return self.name
class K:
    field = D()
k = K()
""", "result = k.field")
case("dataclass", """
import dataclasses
@dataclasses.dataclass(order=True)
class P:
    a: int
    b: list = dataclasses.field(default_factory=list)
@dataclasses.dataclass(frozen=True, slots=True)
class F:
    x: int = 3
p = P(1, [2]); f = F(); d = {f: 'f'}; m = dataclasses.MISSING
""", "result = [repr(p), p == P(1, [2]), p < P(2), dataclasses.asdict(p), d[F(3)], f == F(), "
     "[x.name for x in dataclasses.fields(P)], m is dataclasses.MISSING, repr(dataclasses.replace(f, x=4))]")
case("annotations", """
import dataclasses, typing
@dataclasses.dataclass
class P:
    a: int
    def m(self, x: int) -> 'P': return P(x)
class N(typing.NamedTuple):
    z: int = 3
def f(x: P) -> N: return N(x.a)
if hasattr(typing, 'TypeAliasType'): exec('type A[X] = list[X]')
""", """
result = [repr([typing.get_type_hints(v) for v in (P.m, f, P, N)]), f(P(4))]
if 'A' in globals(): result.append(repr([A[int], A.__value__]))
""")
case("enum", """
import enum
class C(enum.Enum):
    R = 1; G = 'g'
    def low(self): return self.name.lower()
class I(enum.IntEnum):
    A = 1; B = 2
class F(enum.Flag):
    X = 1; Y = 2
c = C.G; table = {C.R: 'red', I.A: 1}; i = I.B; fl = F.X | F.Y
""", "result = [c is C.G, C('g') is c, table[C.R], [m.name for m in C], c.low(), i is I.B, i + 1, fl == F.X | F.Y, "
     "fl is F(3), table[1], isinstance(c, C)]")
case("namedtuple", """
import collections, typing
P = collections.namedtuple('P', 'a b', defaults=[5])
class Q(typing.NamedTuple):
    x: int
    y: list = []
p = P(1); q = Q(2, [p])
""", "result = [p == (1, 5), p.b, P(3)._replace(b=1), repr(q), q.y[0] is p, type(q) is Q]")
case("container_classes", """
class L(list): pass
class D(dict):
    def __missing__(self, k): return k * 2
class I(int): pass
class S(str): pass
class T(tuple): pass
class Z(set): pass
l = L([1]); l.me = l; l.append(l); d = D(a=l); i = I(5); i.tag = 1; s = S('x'); t = T((1, l)); z = Z('ab')
""", "result = [l[0], l[1] is l, l.me is l, d['zz'], d['a'] is l, i + 1, i.tag, s, t[1] is l, sorted(z), "
     "[type(v).__name__ for v in (l, d, i, s, t, z)]]")
case("custom_reduce", """
ran = []
class K:
    def __init__(self, v): ran.append('init'); self.v = v
    def __reduce__(self): return K, (self.v,)
class G:
    def __init__(self): self.a = 1; self.b = 2
    def __getstate__(self): return {'a': self.a}
    def __setstate__(self, s): ran.append('set'); self.__dict__.update(s)
k = K(1); g = G()
""", "result = [k.v, ran, g.a, g.b]")
case("custom_reduce_with_a_handle", """
import os
class Device:
    def __init__(self): self.fd = os.open('/dev/null', os.O_RDONLY)
    def __reduce__(self): return Device, ()
device = Device(); other = 1
""", "result = other", device="address or descriptor")
case("own_hash", """
class H:
    def __init__(self, n): self.n = n; self.peers = set()
    def __hash__(self): return hash(self.n)
    def __eq__(self, o): return self.n == o.n
a = H(1); b = H(2); a.peers |= {a, b}; b.peers.add(a); d = {a: 1, b: 2}; s = {a, b}
""", "result = [len(a.peers), a in b.peers, d[H(2)], a in s, [h.n for h in d]]")

case("class_with_a_table_of_its_instances", """
class H:
    table = {}; pairs = {}; all = set()
    def __init__(self, n): self.n = n; H.table[self] = n; H.pairs[self, 1] = n; H.all.add(self)
    def __hash__(self): return hash(self.n)
    def __eq__(self, o): return self.n == o.n
h = H(2); other = H(3)
""", "result = [H.table.get(h), H.table.get(other), H.pairs.get((h, 1)), h in H.all, other in H.all]")

# ---- library objects ----

case("hashes_that_look_at_names", """
by_point = points = some = None
class Point:
    def __init__(self, *at): self.at = at
    def __eq__(self, other): return isinstance(other, Point) and norm(other.at) == norm(self.at)
    def __hash__(self): return SALT + len(self.at)
import json; SALT = 5
def norm(at): return json.dumps(at)
by_point = {Point(1): 1, Point(2): [2]}; points = frozenset(by_point); some = {Point(1), Point(1, 2)}
""", "result = [by_point[Point(2)], Point(1) in points, Point(1, 2) in some, len(some), list(globals()).index('Point') < list(globals()).index('SALT')]")
case("by_reference", "import math as m, os.path, json\nfrom collections import OrderedDict as O\nt = int; n = type(None)",
     "result = [m.sqrt(4), os.path.basename('a/b'), json.dumps(1), list(O(a=1)), t is int, n is type(None)]")
case("collections", """
import collections
l = []
v = [collections.OrderedDict(b=l, a=l), collections.defaultdict(list, {1: l}), collections.Counter('aab'),
     collections.deque([1, l], 3), collections.ChainMap({'x': l})]
""", "l.append(1); result = [repr(v), v[0]['b'] is l, v[1][7], v[3].maxlen]")
case("argparse", "import argparse\np = argparse.ArgumentParser(); p.add_argument('--lr', type=float, default=.1)",
     "result = vars(p.parse_args(['--lr', '2']))")
case("standard", """
import re, datetime, decimal, fractions, uuid, pathlib, random, types, array, zoneinfo, logging, string
v = [re.compile('a+', re.I), datetime.datetime(2020, 1, 2, tzinfo=datetime.timezone.utc), decimal.Decimal('1.50'),
     fractions.Fraction(1, 3), uuid.UUID(int=5), pathlib.Path('a/b'), types.SimpleNamespace(a=1),
     array.array('d', [1, 2]), zoneinfo.ZoneInfo('UTC')]
r = random.Random(5); r.random(); log = logging.getLogger('x.y'); tm = string.Template('$a')
""", "result = [repr(v), r.random(), log is logging.getLogger('x.y'), tm.substitute(a=1)]")
case("weakref", "import weakref\nclass K: pass\nk = K(); r = weakref.ref(k); d = weakref.WeakValueDictionary(a=k)",
     "result = [r() is k, d['a'] is k]\ndel k\nresult.append([r() is None, len(d)])")
case("lock", "import threading\nlock = threading.Lock(); r = threading.RLock(); e = threading.Event(); c = threading.Condition()",
     "result = [lock.locked(), lock.acquire(False), r.acquire(False), e.is_set()]\nwith c: c.notify()")
case("exception", """
class E(ValueError):
    def __init__(self, a, b): super().__init__(a); self.b = b
def inner(): raise E('x', [1])
try:
    try: 1 / 0
    except ZeroDivisionError as z: inner()
except E as error: e = error
""", "import traceback; result = [e.args, e.b, isinstance(e, E), ''.join(traceback.format_exception(e))]")
case("rng_objects", "import numpy as np, random\ng = np.random.default_rng(3); g.random(5); h = g; s = np.random.RandomState(1); s.rand()",
     "result = [g.random(), h.random(), s.rand()]")
case("frame_and_column", """
import pandas as pd, numpy as np
df = pd.DataFrame({'a': np.arange(5.), 'b': list('abcde')}); s = df['a']; i = df.index; df2 = df.set_index('b')
""", "s.iloc[0] = 99; result = [df['a'].tolist(), s.tolist(), df.dtypes.astype(str).tolist(), df2.loc['c', 'a'], "
     "df.index.equals(i), df.groupby('b').size().tolist()]")
case("estimator", """
import numpy as np
from sklearn.linear_model import LogisticRegression
from sklearn.ensemble import RandomForestClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
X = np.random.RandomState(0).rand(60, 3); y = (X[:, 0] > .5).astype(int)
f = RandomForestClassifier(5, random_state=0).fit(X, y); p = make_pipeline(StandardScaler(), LogisticRegression()).fit(X, y)
""", "result = [f.predict(X).tolist(), p.predict_proba(X)[:3].tolist()]")
case("figure", "import matplotlib; matplotlib.use('Agg')\nimport matplotlib.pyplot as plt\nfig, ax = plt.subplots(); line, = ax.plot([1, 3])",
     "result = [line.get_ydata().tolist(), ax.lines[0] is line, line.axes is ax, ax.figure is fig]; plt.close('all')")

# ---- what cannot be saved: named, and nothing else is lost ----

case("unsaveable", """
import socket, sys, threading, sqlite3, io
gen = (i for i in range(3) for _ in range(1)); fh = open('/dev/null', 'w'); a, b = socket.socketpair(); held = threading.Lock(); held.acquire()
class O: pass
o = O(); o.x = {'k': [1, (fh,)]}; thread = threading.current_thread(); frame = sys._getframe(); db = sqlite3.connect(':memory:')
db.execute('create table t (a)'); db.execute('insert into t values (1)')
l = [1]; good = {'l': l}; bad = [l, fh]; last = [l]
def uses(x=fh): return x
d = {'f': uses}; other = 5
""", "result = [good, last[0] is l, good['l'] is l, other]",
     gen="generator", fh="open file", a="socket", b="socket", held="lock that is held",
     o="o.x['k'][1][0]: open file", thread="thread", frame="frame", db="database connection",
     bad="bad[1]: open file", uses="open file", d="open file")
case("hostile", """
class Raises:
    def __reduce_ex__(self, n): raise RuntimeError('no')
class Trap:
    def __getattr__(self, name): raise SystemError(name)
class Lies:
    @property
    def __class__(self): return int
class BadDict(dict):
    def __iter__(self): raise RuntimeError
    items = keys = __iter__
import datetime
class Date(datetime.date):
    def __reduce_ex__(self, n): raise RuntimeError('never asked')
    def __init__(self, *a): ran.append(a)
ran = []; r = Raises(); r.x = 1; t = Trap(); t.y = 2; l = Lies(); b = BadDict(); b['k'] = 3; d = Date(2020, 1, 2); ran.clear()
""", "result = [r.x, t.__dict__, type(l) is Lies, dict.__getitem__(b, 'k'), d.year, type(d) is Date, ran]")
