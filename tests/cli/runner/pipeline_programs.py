"""Programs with data pipelines and wrappers, for test_rebuilt_workers.py. They follow worker_programs.py."""

# As after a long search for a loop that can be re-entered.
IMPATIENT = """
def stop_searching():
    if "reitos.script.running.run" in sys.modules:
        sys.modules["reitos.autosave.service"]._active.rebuilding._blocked_since = 1e-9
"""
LOOP = """
    total = 0
    for step in range(8):
        total += step * factor
        stop_searching()
        finish(step, total)
"""

# The file that a launcher runs, as torchtune's does. It has state in an object, a class and a global variable.
RECIPE = """
import time
calls = 0
class Recipe:
    made = 0
    def train(self, steps):
        global calls
        self.total = self.waited = 0
        begun = time.perf_counter()
        for step in range(steps):
            calls += 1; Recipe.made += 2; self.total += step
            self.waited, begun = self.waited + time.perf_counter() - begun, time.perf_counter()
            stop_searching()
            finish(step, (calls, Recipe.made, self.total, isinstance(self, Recipe)))
if __name__ == "__main__":
    recipe = Recipe()
    recipe.train(0)  # the same function, from another line
    recipe.train(8)
    print("result", calls, recipe.total)
"""
LAUNCHER = IMPATIENT + """
import runpy
def main():
    given = {"finish": finish, "stop_searching": stop_searching}
"""

# These continue exactly, without PyTorch.
EXACT = {
    "native decorator": IMPATIENT + "import functools\n@functools.lru_cache\ndef main(factor=3):" + LOOP,
    "constructor": IMPATIENT + "main = lambda: Fit(abs(-3))\nclass Fit:\n  def __init__(self, factor):" + LOOP,
    "recipe under runpy": LAUNCHER + "    runpy.run_path('recipe.py', given, '__main__')",
    "recipe under exec": LAUNCHER + """\
    exec(compile(open("recipe.py").read(), "recipe.py", "exec"), {**given, "__name__": "__main__"})""",
    "pool in a generator": """
def batches():
    with mp.Pool(1) as pool:
        for start in range(100):
            yield pool.map(abs, [start, -random.random()])

def main():
    random.seed(0)
    for step, batch in zip(range(8), batches()):
        finish(step, batch)
""",
    "imap in an endless generator": """
def forever(pool):
    while True:
        yield from pool.imap(abs, range(-5, 0))

def main():
    items = (2 * item for item in forever(mp.Pool(1)))
    for step in range(-4, 8):
        finish(step, next(items))
""",
    "imap in each epoch": """
def main():
    pool = mp.Pool(1)
    for epoch in range(3):
        for step in pool.imap(int, range(4 * epoch - 3, 4 * epoch + 1)):
            finish(step, epoch)
""",
}

OTHER_TASKS = """
def main():
    tasks = range(7, -1, -1) if os.path.exists("cue-kill") else range(8)
    seen = []
    for step, item in enumerate(mp.Pool(1).imap(int, iter(tasks))):
        seen.append(item)
        finish(step, item)
    print("result", sorted(seen))
"""

TRAINING = """
def main():
    weight = steps = 0
    for epoch in range(2):
        for index, batch in enumerate(batches()):
            loss = (weight - batch) ** 2
            weight, steps = weight + 0.001 * loss, steps + 1
            finish(steps - 10, 0)
    print("result", steps)
"""
# These continue with fresh feeders, and end after the same number of steps.
FED = {
    "worker": """
def produce(items):
    for number in range(8):
        items.put(random.random())
    time.sleep(600)

def batches():
    items = mp.Queue(2)
    start(produce, items)
    for _ in range(8):
        yield items.get()
""" + TRAINING,
    "thread": """
import queue, threading

def batches():
    def produce():
        for number in range(1, 9):
            items.put(number)
        items.put(None)
    items = queue.Queue(1)
    threading.Thread(target=produce, daemon=True).start()
    while item := items.get():
        yield item
""" + TRAINING,
    "unordered pool": "def batches():\n    return mp.Pool(2).imap_unordered(int, range(8))\n" + TRAINING,
    "chunks of a pool": "pool = mp.Pool(1)\nbatches = lambda: pool.imap(int, range(8), 3)\n" + TRAINING,
}

SEVERAL_CALLS = IMPATIENT + "def main():\n    print(list(map(train, [2, 3])))\ndef train(factor):" + LOOP

EPOCHS = """
    step = -5
    for epoch in range(5):
        for batch in loader:
            finish(step, batch.tolist())
            step += 1
"""
ROWS = """
import torch

class Rows(torch.utils.data.Dataset):
    table, passes = None, 0

    def __len__(self):
        return 3

    def __getitem__(self, index):
        return self.table[index] + 10 * self.passes
"""

# These continue exactly, with PyTorch.
LOADERS = {
    "own __iter__": ROWS + """
class Loader(torch.utils.data.DataLoader):
    def __iter__(self):
        self.dataset.table = torch.arange(3)
        batches = super().__iter__()
        self.dataset.table = None
        yield from batches

def main():
    torch.manual_seed(0)
    loader = Loader(Rows(), shuffle=True, num_workers=1)""" + EPOCHS,
    "own __iter__ that counts": ROWS + """
class Loader(torch.utils.data.DataLoader):
    def __iter__(self):
        self.dataset.table = torch.arange(3)
        self.dataset.passes += 1
        return super().__iter__()

def main():
    loader = Loader(Rows(), num_workers=1)""" + EPOCHS,
    "counter beside a file": """
import torch

class Stream(torch.utils.data.IterableDataset):
    def __init__(self):
        self.file, self.is_open, self.passes = None, False, 0

    def __iter__(self):
        if not self.is_open:
            self.file, self.is_open = open("helper.py", "rb"), True
        self.passes += 1
        return iter(os.pread(self.file.fileno(), 3, self.passes))

def main():
    loader = torch.utils.data.DataLoader(Stream(), num_workers=1, persistent_workers=True)""" + EPOCHS,
    "number of an open shard": """
import torch

class Shards(torch.utils.data.Dataset):
    def __init__(self):
        self.file, self.shard = None, -1

    def __len__(self):
        return 3

    def __getitem__(self, index):
        if self.shard != 0:
            self.file, self.shard = open("helper.py", "rb"), 0
        return os.pread(self.file.fileno(), 1, index)[0]

def main():
    loader = torch.utils.data.DataLoader(Shards(), num_workers=1, persistent_workers=True)""" + EPOCHS,
    "long pass": """
import torch
if module := sys.modules.get("reitos.state.pytorch.loader_passes"):
    module.INDICES_MAX = 7

def main():
    torch.manual_seed(0)
    for step, batch in enumerate(torch.utils.data.DataLoader(range(15), shuffle=True, num_workers=1), -7):
        finish(step, batch.tolist())
""",
}

TORCH_TRAINING = """
import torch
if module := sys.modules.get("reitos.state.common.timers"):
    module.timers.set(replay_max_s={limit})

class Stream(torch.utils.data.IterableDataset):
    def __len__(self):
        return 8

    def __iter__(self):
        return iter(range(8))

class Noisy(torch.utils.data.TensorDataset):
    def __getitem__(self, index):
        return random.SystemRandom().random()

def batches():
    return torch.utils.data.DataLoader({arguments}, batch_size=None, num_workers=1)
""" + TRAINING
# name -> (the arguments of the loader, the time limit of its replay, the notice)
INEXACT_LOADERS = {
    "unseeded": ("Noisy(torch.ones(8))", 600, "no longer produce the same batch 1"),
    "slow": ("range(8)", 0, "skips its finished batches"),
    "slow stream": ("Stream()", 0, "would take too long"),
    "unordered": ("range(8), in_order=False", 600, "The order of samples will differ"),
}

# The savepoint is due in step 2, as by the timer, and a helper's loop comes before the training's boundary.
SIDE_LOOPS = """
import torch

def make_due():
    if "reitos.script.running.run" in sys.modules and not os.path.exists("cue-kill"):
        cell = sys.modules["reitos.autosave.service"]._active
        cell.schedule.skips_interval = True
        cell._on_poll(0)

def report(step):
    for line in range(2):
        if step == 2 and not line:
            make_due()
        print("report", step, line)

def main():
    weight = torch.ones(1, requires_grad=True)
    optimizer = torch.optim.SGD([weight], lr=0.25)
    if "reitos.script.running.run" in sys.modules:
        sys.modules["reitos.autosave.service"].observe_optimizer_steps()
    for step in range(8):
        print("step", step, weight.item(), flush=True)
        weight.sum().backward()
        optimizer.step()
        report(step)
        for group in optimizer.param_groups:
            print("rate", group["lr"], flush=True)
        kill_if(step == 5)
"""
