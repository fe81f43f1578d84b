"""The parts from which programs.py builds a training program. Adding one changes the programs of all seeds.

Each step has a number `step`, which starts at 1, a batch `x` of four floats, and a learning rate `rate`.
"""

from typing import NamedTuple

EPOCHS = 6
BATCHES = 6  # of an epoch
STEPS = EPOCHS * BATCHES

IMPORTS = """\
import collections, concurrent.futures, ctypes, logging, os, queue, random, tempfile, threading, time
import counters
from step_cues import end_of_epoch, end_of_step, noted
random.seed(0)
"""


class Part(NamedTuple):
    setup: str
    step: str = ""


class Model(NamedTuple):
    """`step` assigns LOSS and trains. The other fields are expressions."""

    setup: str
    step: str
    weights: str
    one_weight: str
    owner: str  # an object that lives as long as the program


MODELS = {
    "arrays": Model("import numpy as np\nw, b = np.zeros(4), np.zeros(1)", """\
error = float(w @ x + b[0]) - sum(x)
LOSS = error ** 2
w -= rate * error * np.array(x)
b -= rate * error""", "w, b", "w[2]", "w"),
    "layers": Model("""\
import numpy as np
class Layer:
    def __init__(self, seed):
        self.w = np.random.default_rng(seed).normal(size=(4, 4)).astype("float32")
        self.velocity = np.zeros((4, 4), "float32")
    def update(self, gradient, rate):
        self.velocity = 0.5 * self.velocity + gradient
        self.w -= rate * self.velocity
layers = [Layer(seed) for seed in range(3)]""", """\
hidden = np.array(x)
for layer in layers:
    hidden = np.tanh(layer.w @ hidden)
    layer.update(np.outer(hidden, x), rate)
LOSS = float(hidden @ hidden)""", "[layer.w for layer in layers]", "layers[1].w[2, 1]", "layers[0]"),
    "softmax": Model("import numpy as np\nparams = {'w': np.zeros((3, 4))}", """\
scores = np.exp(params['w'] @ x)
scores /= scores.sum()
LOSS = -np.log(scores[step % 3])
scores[step % 3] -= 1
params['w'] = params['w'] - rate * np.outer(scores, x)""", "params['w']", "params['w'][1, 1]", "params"),
    "array and number": Model("""\
import numpy as np
class Line:
    def __init__(self):
        self.slope, self.offset = np.zeros(4), 0.0
model = Line()""", """\
error = float(model.slope @ x) + model.offset - sum(x)
LOSS = error ** 2
model.slope -= rate * error * np.array(x)
model.offset -= rate * error""", "model.slope, model.offset", "model.offset", "model"),
    "numbers": Model("w, b, options = 0.0, 0.0, {}", """\
error = w * x[0] + b - sum(x)
LOSS = error ** 2
w, b = w - rate * error * x[0], b - rate * error""", "w, b", "b", "options"),
    "list": Model("w = [0.0] * 4", """\
error = sum([w[i] * x[i] for i in range(4)]) - sum(x)
LOSS = error ** 2
for i in range(4):
    w[i] -= rate * error * x[i]""", "w", "w[1]", "w"),
    "objects": Model("""\
class Value:
    __slots__ = "data", "grad"
    def __init__(self):
        self.data = self.grad = 0.0
    def update(self, amount):
        self.data -= amount
values = [Value() for _ in range(4)]""", """\
error = sum([value.data * item for value, item in zip(values, x)]) - sum(x)
LOSS = error ** 2
for value, item in zip(values, x):
    value.grad = error * item
    value.update(rate * value.grad)""", "[value.data for value in values]", "values[3].data", "values[0]"),
    "closure": Model("""\
def make_model():
    w = [0.0] * 4
    def learn(x, rate):
        error = sum([one * other for one, other in zip(w, x)]) - sum(x)
        w[:] = [one - rate * error * other for one, other in zip(w, x)]
        return error ** 2
    return learn, lambda: w
learn, weights = make_model()""", "LOSS = learn(x, rate)", "weights()", "weights()[0]", "learn"),
}
LOSS_NAMES = "loss", "loss", "misfit"  # REITOS does not take the last one for a loss

# Each defines batches(count).
LOADERS = {
    "list": """\
rows = [[random.random() for _ in range(4)] for _ in range(36)]
def batches(count):
    return rows[:count]""",
    "shuffled": """\
rows = [[random.random() for _ in range(4)] for _ in range(36)]
def batches(count):
    random.shuffle(rows)
    return iter(rows[:count])""",
    "generator": """\
source = random.Random(1)
def batches(count):
    for _ in range(count):
        yield [source.random() for _ in range(4)]""",
    "NumPy generator": """\
import numpy as np
source = np.random.default_rng(1)
def batches(count):
    for _ in range(count):
        yield source.random(4)""",
    "class": """\
class batches:
    def __init__(self, count):
        self.left = count
    def __iter__(self):
        return self
    def __next__(self):
        if not self.left:
            raise StopIteration
        self.left -= 1
        return tuple([random.random() for _ in range(4)])""",
    "prefetching thread": """\
source, loaded = random.Random(1), 0
def load(waiting, count):
    global loaded
    for _ in range(count):
        time.sleep(0.004)
        waiting.put([source.random() for _ in range(4)])
        loaded += 1
def batches(count):
    waiting = queue.Queue(2)
    thread = threading.Thread(target=load, args=(waiting, count))
    thread.start()
    for _ in range(count):
        yield waiting.get()
    thread.join()""",
}
SAVED_BETWEEN_EPOCHS = "prefetching thread"  # a savepoint cannot hold the thread

# BODY is a step. A function declares the variables of the set-up in GLOBALS.
FLAT_LOOPS = {
    "for": f"for step, x in enumerate(batches({STEPS}), 1):\n    BODY",
    "while": f"step, stream = 0, iter(batches({STEPS}))\nwhile step < {STEPS}:\n    step += 1\n"
             "    x = next(stream)\n    BODY",
    "uncounted": f"step = 0\nfor x in batches({STEPS}):\n    step = step + 1\n    BODY",
}
NESTED_LOOPS = {
    "nested": f"""\
step = 0
for epoch in range({EPOCHS}):
    for x in batches({BATCHES}):
        step += 1
        BODY
    end_of_epoch(step)""",
    "function for each epoch": f"""\
def train(first):
    GLOBALS
    for step, x in enumerate(batches({BATCHES}), first):
        BODY
for epoch in range({EPOCHS}):
    train({BATCHES} * epoch + 1)
    end_of_epoch({BATCHES} * (epoch + 1))""",
    "main function": f"""\
def main():
    SETUP
    step = 0
    while step < {STEPS}:
        for index, x in enumerate(batches({BATCHES})):
            step += 1
            BODY
        end_of_epoch(step)
main()""",
}

# These differ between two plain runs, and do not reach the weights.
NOISES = {
    "timings": Part("last, seconds, durations = time.perf_counter(), 0.0, []", """\
now = time.perf_counter()
duration, last = now - last, now
seconds += duration
durations.append(duration)
speed = step / seconds"""),
    "meters": Part("""\
class Meter:
    def __init__(self):
        self.total, self.count, self.recent = 0.0, 0, collections.deque(maxlen=3)
    def update(self, value):
        self.total += value
        self.count += 1
        self.recent.append(value)
step_times, errors, tick = Meter(), Meter(), time.time()""", """\
step_times.update(time.time() - tick)
errors.update(LOSS)
tick = time.time()"""),
    "process IDs": Part("history = []", """\
process = os.getpid()
history.append({"step": step, "process": process, "thread": threading.get_native_id()})"""),
    "temporary names": Part("names = []", """\
descriptor, name = tempfile.mkstemp()
os.close(descriptor)
os.unlink(name)
names.append(name)"""),
    "logging": Part("""\
log = logging.getLogger("train")
log.addHandler(logging.FileHandler("train.log"))""", "log.warning('%s %s %s', time.time(), step, LOSS)"),
    "reports by the clock": Part("reported_at, reported_step, reports = time.monotonic(), 0, 0", """\
if time.monotonic() - reported_at > 0.005:
    print(step - reported_step, "steps")
    reported_at, reported_step = time.monotonic(), step
    reports += 1"""),
    "thread pool": Part("pool = concurrent.futures.ThreadPoolExecutor(1)",
                        "total = pool.submit(sum, x).result()"),
    "tracker": Part("import tracker\nbegan = time.time()", """\
tracker.log({"step": step, "dt": time.time() - began})
tracker.save({"dt": time.time() - began}, "checkpoint.pt")"""),
    "time in JSON": Part("import json", """\
with open("rows.jsonl", "a") as lines:
    lines.write(json.dumps([step, time.time() % 1]) + "\\n")"""),
    "library's measurements": Part("import tracker", "stats = tracker.measure()"),
    "slow steps": Part("", "time.sleep(0.01)"),  # the recorder chooses its later steps by the clock
}

# Each assigns an integer to `drawn`, which is the same in all plain runs. In a kernel, rand() is not: ZeroMQ
# seeds it and draws from it.
HIDDEN_STATES = {
    # A restore corrects a key that is the bare id().
    "dict by id": Part("visits = collections.Counter()",
                       "visits[hex(id(OWNER))] += 1\ndrawn = visits[hex(id(OWNER))]"),
    "libc through ctypes": Part("", "drawn = ctypes.CDLL(None).lrand48()"),
    "libc in a library": Part("", "drawn = counters.in_libc()"),
    "native counter": Part("", "drawn = counters.in_native_memory()"),
    "file offset": Part("", "drawn = counters.in_descriptor()"),
    "helper process": Part("", "drawn = counters.in_helper_process()"),
}
# The set-up makes an object that cannot be saved, and that the steps ask. Nothing tells whether it has state.
GAP = Part("import zlib\ncodec = zlib.decompressobj()", "assert not codec.eof")
# How that reaches the weights. The code runs before the model's step, or after it.
EFFECTS = {
    "rate": ("rate *= 1 + drawn % 101 / 200", ""),
    "batch": ("x = [item + drawn % 101 / 1000 for item in x]", ""),
    "one weight": ("", "ONE_WEIGHT += drawn % 101 / 10000"),
}
# These reach only a result, and no weight. RESULT is a float, which the trace gets too.
# SAVED is the step that the savepoint follows.
RESULTS = {
    "metric": Part("", "score = RESULT"),
    "meter": Part("""\
class Average:
    def __init__(self):
        self.total, self.count = 0.0, 0
    def update(self, value):
        self.total += value
        self.count += 1
quality = Average()""", "quality.update(RESULT)"),
    "records": Part("report = []", "report.append({'step': step, 'at': time.time(), 'score': RESULT})"),
    "file": Part("", "with open('scores.csv', 'a') as table:\n    print(step, RESULT, file=table)"),
    "metric with a time in its letters": Part("", "sentiment = RESULT"),
    "file with a time in its letters": Part("", """\
with open('scores.txt', 'a') as table:
    print(step, 'intersection', RESULT, file=table)"""),
    "metric that starts after the savepoint": Part("", "score = [None, RESULT][step > SAVED]"),
    "list that starts after the savepoint": Part("marks = []", "marks.extend([RESULT] * (step > SAVED))"),
    # The next step rewrites no such file, and the wait lets its time show in which step it was written.
    "file for each step": Part("", """\
with open(f'score{step}.txt', 'w') as table:
    print(RESULT, file=table)
time.sleep(0.02)"""),
}
# When it does so. ONSET is a step after the savepoint.
TIMINGS = {
    "always": "True",
    "from a later step": "step >= ONSET",
    "in one step": "step == ONSET",
    "at the start of an epoch": f"step % {BATCHES} == 1",
}
