"""Programs that are saved and re-entered at every boundary of their loops. Each appends to `log`."""

PRELUDE = """
import contextlib, functools, inspect, itertools
log = []
def work(n=2, tag="work"):
    for i in range(n):
        log.append((tag, i))
    return len(log)
@contextlib.contextmanager
def block(name):
    log.append(("enter", name))
    try:
        yield name
    except KeyError:
        log.append("swallowed")
    finally:
        log.append(("exit", name))
"""
KEYWORDS = ", ".join(f"option_{i}={i}" for i in range(16))
# name -> (the least number of boundaries, source)
PROGRAMS = {
    "native object that calls its own method": (0, """
class Jit(functools.partial):
    def compile(self):
        log.append(work())
jit = Jit(print)
jit.__setstate__((sorted, ([jit],), {"key": Jit.compile}, None))
log.append(len(jit()))
del jit
"""),
    "loops in except blocks": (6, """
def resume():
    raise FileNotFoundError("last.pt")
def main():
    for attempt in range(2):
        try:
            resume()
        except KeyError:
            log.append("other")
        except OSError as error:
            if not error.args:
                raise
            with block("fresh"):
                work()
            log.append(error.args)
        finally:
            log.append("finally")
    try:
        resume()
    except:
        return 1 + work()
try:
    resume()
except Exception:
    log.append(main())
"""),
    "long calls of a module's and an object's function": (4, f"""
import types
tools = types.SimpleNamespace(run=lambda **named: work(2, len(named)))
def main():
    import argparse
    for i in range(2):
        log.append(vars(types.SimpleNamespace(first=work(), {KEYWORDS})))
        log.append(vars(argparse.Namespace({KEYWORDS})))
        log.append(tools.run({KEYWORDS}))
main()
"""),
    "lambdas": (16, """
def call(function, *args):
    return function(*args)
class Job:
    def run(self, n):
        self.__tag = "é"
        return call(lambda: ("é", work(n, self.__tag))), call(lambda m=2: work(m) if n else None)
log.append(Job().run(2))
first, second = (lambda: work(tag="first")), (lambda: work(tag="second") + 1)
log.append((second(), first()))
log.append(call(lambda n: call(
    lambda: [work(n, tag)  # a comment
             for tag in "ab"]), 2))
table = {"a": lambda *args, **named: (count := len(log)) + work(*args, **named) + count}
log.append(table["a"](2, tag="table"))
log.append(functools.partial(lambda n, m: n + work(m), 1)(2))
"""),
    "generated functions": (24, """
import ast, collections, dataclasses, types
TEXT = '''
def NAME(n):
    def inner():
        for i in range(n):
            log.append(("NAME", i))
    inner()

    while n:
        n -= 1
        log.append(n)
'''
exec(TEXT.replace("NAME", "plain"))
early = compile(TEXT.replace("NAME", "late"), "<string>", "exec")
tree = ast.parse(TEXT.replace("NAME", "rewritten"))
tree.body[0].body.insert(0, ast.parse("log.append('added')").body[0])
exec(compile(tree, "<string>", "exec"))
exec(early)
exec("class Job:\\n    def run(self):\\n        for i in 'ab': yield i\\n"
     "    def fit(self):\\n        for i in self.run():\\n            log.append(i)")
space = {"log": log, "work": work}
exec("def apart():\\n    return work(), (lambda: work())()", space)
one, two = eval("lambda: work(tag=1), lambda: work(tag=2)")
Row = collections.namedtuple("Row", "a b")
Pair = dataclasses.make_dataclass("Pair", ["a", "b"])
del tree, early
plain(2), late(2), rewritten(2), Job().fit()
log.append((space["apart"](), tuple(Row(one(), two())), vars(Pair(work(), 1))))
"""),
    "blocks": (12, """
def f(n):
    global total
    with block("a") as a, block("b"):
        try:
            for i in range(n):
                if i == 1:
                    continue
                elif i == 2:
                    work()
                    break
                for j, (k, *rest) in enumerate(["ab", "cd"]):
                    total += j
                else:
                    work(tag=a)
            else:
                log.append("never")
        except ValueError:
            pass
        else:
            work()
        finally:
            log.append("finally")
        match n:
            case 4 if a:
                work()
        {}[0]
    for i in "x":
        return work(), total
total = 0
log.append(f(4))
"""),
    "while": (20, """
def f():
    i = 0
    while (log.append("test") or
           i < 3):
        try:
            i += 1
            1 / (i - 2)
        except ZeroDivisionError:
            continue
        while True:
            if work() % 3:
                break
    else:
        work()
    while log.append("t") or i < 7: i += 1; log.append(i)
    while i:
        while i > 5:
            i -= 1
        for j in range(1): i -= 1
f()
n = 0
while (n := n + 1) < 4:
    log.append(n)
"""),
    "while_that_starts_with_pass": (4, """
def f():
    while log.append("test") or len(log) < 6:
        pass
        log.append("body")
    while log.append("wait") or len(log) < 11:
        pass
f()
"""),
    "expressions": (24, """
def f():
    x: int = work()
    x += work()
    log.append((len(log), work(), [len(log) - work()]))
    log.append(dict(a=len(log), b=work()))
    log.append(log.append(1) or work() and work())
    log.append(work() if log.append(2) is None else 0)
    if work() > 3:
        log.append(max(len(log), work(), work()))
    for i in range(work() % 2):
        log.append(i)
    log.append(x)
f()
"""),
    "methods": (10, """
def decorated(f):
    @functools.wraps(f)
    def wrapper(*args, **options):
        return f(*args, **options), "wrapped"
    return wrapper
class Base:
    def fit(self, n):
        self.__private = n
        for i in range(n):
            log.append(self.__private)
    @classmethod
    def make(cls, n):
        work(n)
        return cls()
class Model(Base):
    @decorated
    def fit(self, n):
        count: int = 0
        def bump():
            nonlocal count
            for _ in range(2):
                count += bool(self)
        super().fit(n=n)
        bump()
        super().fit(1)
        def later():
            return work()
        return count, [i + count for i in range(2)], later(), i
    @block("call")
    def __call__(self):
        return functools.partial(work, 2)()
i = "global"
model = Model.make(n=2)
log.append(model.fit(n=2))
log.append(model())
"""),
    "generators": (8, """
def inner(n):
    with block("inner"):
        while n:
            n -= 1
            log.append((yield n))
    return "result"
class Owner:
    def items(self):
        log.append((yield from inner(3)))
        yield from [7, 8]
        yield [self.g is not None for _ in "a" if self]
owner = Owner()
owner.g, unstarted, sent = owner.items(), inner(2), inner(9)
next(sent)
for x, y in zip(owner.g, (i * sum([j for j in range(i)]) for i in range(20) if i % 2)):
    log.append((x, y, sent.send(y), inspect.getgeneratorstate(unstarted)))
for x in inner(5):
    work()
    break
log.append(list(unstarted))
sent.close()
"""),
    "sequences": (23, """
def items(sequence):
    yield from sequence
grows, shrinks = [1], [1, 2, 3, 4]
for n in grows:
    grows += [n + 1] * (n < 3)
    log.append(n)
for n in shrinks:
    log.append((n, shrinks.pop()))
for sequence in (3, 4), "ab", "é€𝄞", b"cd":
    started, unstarted, delegating = (x for x in sequence), (x for x in sequence), items(sequence)
    for x in sequence:
        log.append((x, next(started), next(delegating)))
    log.append([(x, work(1)) for x in sequence])
    log.append([list(started), list(unstarted), list(delegating)])
"""),
    "one_line_loops": (11, """
def f(n):
    with block("f"):
        for i in [1, 2, 3]: log.append(i)
        for i in (x for x in "abc"): log.append(i) if i < "b" else log.append(-n)
        while n: n -= 1; log.append(n)
f(4)
for i in range(3): log.append(i)
"""),
    "iterator_that_resets": (6, """
class Epoch:
    def __iter__(self):
        self.left = iter(range(3))
        return self
    def __next__(self):
        return next(self.left)
for x in Epoch():
    log.append(x)
for x in enumerate(Epoch()):
    log.append(x)
"""),
    "itertools": (8, """
from itertools import *
later = [product("ab", "c"), islice(range(9), 2, None)]
iterators = [chain("ab", [], range(3)), count(), count(0.5, 2), cycle("abc"), islice(count(), 1, 12, 2),
             repeat(None), repeat(1, 3), product("aab", range(2)), combinations("aabc", 2), permutations("aab"),
             combinations_with_replacement("ab", 3)]
if __import__("sys").version_info >= (3, 14):
    iterators.append(batched(range(9), 2))
for _ in range(8):
    log.append([next(iterator, "end") for iterator in iterators])
log.append([*map(list, later)])
"""),
    "declined": (2, """
class Built:
    def __init__(self):
        work()
    @property
    def value(self):
        return work()
def changes():
    global total
    total += 100
    return work()
total = 0
for i in range(2):
    log.append(list(map(work, [1, 2])))
    log.append(sorted([2, 1], key=work))
    log.append(Built().value)
    total += changes()
    log.append("%s %s" % (total, work()))
    try:
        1 / 0
    except ZeroDivisionError:
        work()
    finally:
        work()
"""),
    "comprehensions": (38, """
def noted(value):
    log.append(("noted", value))
    return value
def search(scale):
    with block("search"):
        for _ in range(2):
            log.append({noted(a): (b, work(2, c) * scale) for a, (b, c) in enumerate(["ab", "cd"])})
    return [work(n=2, tag=x) for x in "ab"], [work(n=2, tag=x) for x in "cd"]
n = "outer"
log.append([noted(n) + work() for n in (m for m in range(5)) if noted(n) != 1 if n != 3])
log.append([search(
    scale) for scale in [1, 2]])
log.append(n)
"""),
    "comprehensions_that_are_passed_over": (0, """
def hides(x):
    return [work() for x in "ab"], x
def shares(x):
    return [work() for x in "ab"], (lambda: x)()
log.append([hides(1), shares(2)])
log.append([work() for a in "ab" for b in "ab"])
log.append([[work() for a in "ab"] for b in "ab"])
log.append([a for a in range(work()) if a < 2 and work()])
log.append({work(): a for a in "ab"})
log.append([f() for _, f in [(work(), lambda: a) for a in "ab"]])
log.append([(work(), b) for a, *b in ["abc", "def"]])
"""),
    "last_item_is_yielded_by_a_handler": (4, """
def ahead(items):
    current = next(items)
    while True:
        try:
            following = next(items)
            yield current
            current = following
        except StopIteration:
            for _ in range(2):
                yield current
            break
        else:
            log.append("else")
        finally:
            log.append("finally")
    log.append("end")
for item in ahead(iter("abc")):
    work(1, item)
"""),
}
# Their syntax is that of Python 3.15.
NEWEST_PROGRAMS = {
    "unpacking_comprehensions": (2, """
for i in range(2):
    log.append([*(work(), x) for x in "ab"])
    log.append({**{x: work()} for x in "ab"})
"""),
    "frozendict": (3, """
class Frozen(frozendict):
    def __new__(cls, size):
        return super().__new__(cls, size=size)
options, derived = frozendict(a=[], b=[], c=[]), Frozen(2)
derived.note, values, by_options = "note", options.values(), {frozendict(a=1): "found"}
for name, items in options.items():
    items.append(name)
    log.append(repr((options, values, derived, derived.note, by_options[frozendict(a=1)])))
"""),
    "lazy_imports": (3, """
lazy import colorsys
lazy import xml.dom.minidom
lazy import xml.sax.handler as handler
lazy from fractions import Fraction as F
lazy import missing_module
def convert():
    return colorsys.rgb_to_hsv(1, 0, 0)
MISSING = sentinel("MISSING", repr="<missing>")
constants = frozendict(log=log, missing=MISSING)
for i in range(3):
    log.append([type(globals()[name]).__name__ for name in ("colorsys", "xml", "handler")])
    log.append((constants["log"] is log, constants["missing"] is MISSING, repr(MISSING), MISSING.__module__))
    if i == 1:
        log.append((convert(), str(F(1, 2))))
log.append((xml.dom.minidom.__name__, handler.__name__))
try:
    missing_module
except ImportError:
    log.append("raises on first use")
"""),
}
