"""Cells with a fault that strikes after a savepoint. FAULT<a|b> reads `a` at first, and `b` once corrected."""

import re

SETUP = "import contextlib, functools, random\nrandom.seed(1)\ndone = []"
LOOP = "save_if(i == 2); kill_if(i == 4 and KILL)"


def faulty(text):
    return re.sub(r"FAULT<(.*?)\|.*?>", r"\1", text, flags=re.S).replace("CUE", LOOP)


def corrected(text):
    return re.sub(r"FAULT<.*?\|(.*?)>", r"\1", text, flags=re.S).replace("CUE", LOOP)


# name: (definitions, the long cell). The definitions are tried in that cell, in another one and in a module.
PROGRAMS = {
    "loop": ("", """
FAULT<|# A comment
>for i in range(8):
    done.append((i, random.random())); CUE
    if i == 6:
        done.append(FAULT<lenn|len>(done))
"""),
    "missing_import_and_constant": ("", """
FAULT<|import math
limit = 2.5
>for i in range(8):
    done.append(i); CUE
done.append(math.floor(limit))
"""),
    "lookalike_loops_and_a_new_try": ("", """
for i in range(8):
    done.append(-i)
FAULT<for i in range(8):
    CUE
    done.append(1 / (i - 6))|try:
    for i in range(8):
        CUE
        done.append(1 / (i - 6))
except ZeroDivisionError:
    pass>
for i in range(8):
    done.append(10 * i)
"""),
    "while_under_a_magic": ("", """%%time
i = 0
with contextlib.nullcontext():
    while i < 8:
FAULT<|        pass
>        done.append(i if i < 6 else FAULT<j|-i>); CUE
        i += 1
"""),
    "helper_held_by_an_object": ("""
def score(x, scale=FAULT<None|2>, seen=[]):
    seen.append(x)
    return len(seen) if x < 6 else x * scale
""", """
held = functools.partial(score)
for i in range(8):
    done.append(held(i)); CUE
"""),
    "running_function_and_dead_locals": ("""
def train(done, title, table):
    FAULT<|# A comment
    import math
    >first, shapes = [1, 2], {i: object for i in range(3)}
    for i in range(8):
        done.append(i); CUE
    return FAULT<shaeps|len(shapes), math.pi, first, title, table.__name__>
""", """
done.append(train(done, "run", functools.partial))
"""),
    "closure_reads_another_variable": ("""
def train(done):
    scale = 3
    def score(x):
        return x if x < 6 else x * FAULT<scael|scale>
    for i in range(8):
        done.append(score(i)); CUE
""", "train(done)"),
    "closure_of_a_factory": ("""
def make(scale):
    def score(x):
        return x * scale if x < 6 else FAULT<abss|abs>(x)
    return score
""", """
scorer = make(2)
for i in range(8):
    done.append(scorer(i)); CUE
"""),
    "closure_with_state_and_a_plain_decorator": ("""
def make_counter():
    calls = 0
    def count():
        nonlocal calls
        calls += 1
        return calls if calls < 7 else FAULT<abss|abs>(calls)
    return count
count = make_counter()
def twice(function):
    def wrapper(done):
        function(done)
        done *= 2
    return wrapper
@twice
def train(done):
    for i in range(8):
        done.append(count()); CUE
    done.append(FAULT<lenn|len>(done))
""", "train(done)"),
    "methods": ("""
class Base:
    def extra(self):
        return 5
class Model(Base):
    steps = 0
    limit = FAULT<None|7>
    def fit(self, done):
        for i in range(8):
            Model.steps += 1
            done.append(self.forward(i)); CUE
        done.append((self.steps, FAULT<self.size|self.limit>, isinstance(self, Model)))
    def forward(self, x):
        return x if x < 6 else FAULT<self.extar()|super().extra() + self.more>
FAULT<|    @property
    def more(self):
        return super().extra()
>""", """
model = Model()
model.fit(done)
"""),
    "decorators": ("""
def doubled(function):
    def wrapper(x):
        return 2 * function(x)
    return wrapper
@doubled
def score(x):
    return x if x < 6 else FAULT<y|-x>
FAULT<|@doubled
>def final(x):
    return x
""", """
for i in range(8):
    done.append(score(i)); CUE
done.append(final(1))
"""),
    "lambdas": ("", """
FAULT<|unused = 1
>score = lambda x: x if x < 6 else FAULT<y|-x>
other = lambda x: 2 * x
for i in range(8):
    done.append((score(i), other(i))); CUE
FAULT<|done.append(max(done, key=lambda pair: pair[0]))>
"""),
    "generator": ("""
def batches(scale):
    for x in range(8):
        yield x if x < 6 else x * FAULT<scael|scale>
""", """
for i, batch in enumerate(batches(3)):
    done.append(batch); CUE
"""),
}
