"""Programs whose set-up is edited while they are saved. `<<old|new|newer>>` has a text for each version."""

import re
import sys
from dataclasses import dataclass

REFUSED = "refused"


@dataclass
class Case:
    text: str
    result: str  # an expression that holds at the end, or REFUSED
    lines: list[str] | None = None  # the names in the plan
    codes: str = ""  # of notes in the plan, without "setting-"
    has_control: bool = True
    values: tuple[str, str] | None = None  # the old and the new one, on every line of the plan


def version_of(text, version):
    return re.sub("<<(.*?)>>", lambda found: found[1].split("|")[:version + 1][-1], text)


def epochs(set_up, value):
    return f"{set_up}\nlog = []\nfor epoch in range(4):\n    log.append({value})\n    save_if(epoch == 1)\n"


def holder(set_up, value, name=None):
    return Case(epochs(set_up, value), "log == [1, 1, 2, 2]", [name or value])


def batching(loop, set_up="data = list(range(100, 112))\nsize = <<4|2>>"):
    return f"{set_up}\nlog = []\nfor epoch in range(2):\n    {loop}\n        save_if(len(log) == 1)\n"


def splitting(seed, sample, label="0"):
    return epochs(f"""import random
def part(start, end):
    chosen = random.Random({seed}).sample(range(101, 141), 40)[start:end]
    return [{sample} for n in chosen], [{label} for n in chosen]
train, test = part(0, 28), part(28, 40)""", "train[0][0]")


HALVED = "list(map(len, log)) == [4] + [2] * 10 and sum(log, []) == data * 2"
CALLBACKS = """
class Count:
    def __init__(self, model, name): self.model, self.name, self.calls = model, name, 0
    def __call__(self):
        self.calls += 1
        return self.name, self.calls, self.model["steps"]
model = {"steps": 0}
"""
CALLING = "model.update(steps=epoch) or [each() for each in callbacks]"
FILES = "import random\nfiles = [f'f{n}' for n in range(20) if n != <<-1|%d>>]\n"

PLAIN = {
    "unedited": Case(epochs("import re, threading\nheld = re.compile('a'), threading.Lock(), {1, 2}", "1"),
                     "log == [1] * 4", []),
    "class": holder("class CFG:\n    size = <<1|2>>", "CFG.size"),
    "deque": holder("import collections, functools\nops = collections.deque([functools.partial(abs, <<1|2>>)])",
                    "ops[0]()", "ops[0].args"),
    "deque-limit": holder("import collections\nrecent = collections.deque([abs], <<1|2>>)", "recent.maxlen",
                          "recent"),
    "deque-running": Case("import collections\ndata = collections.deque([0, 1, 2, <<3|4>>])\n"
                          "for i in data:\n    save_if(i == 1)", REFUSED, codes="in-iterator"),
    "slots": holder("import dataclasses\n@dataclasses.dataclass(frozen=True, slots=True)\n"
                    "class C:\n    n: int\nc = C(<<1|2>>)", "c.n"),
    "argparse": holder("import argparse\np = argparse.ArgumentParser()\np.add_argument('-n', default=<<1|2>>)\n"
                       "args = p.parse_args([])", "args.n"),
    "closure": holder("def make(n):\n    return lambda: n\nf = make(<<1|2>>)", "f()", "f.n"),
    "partial": holder("import functools\nf = functools.partial(max, <<1|2>>)", "f(0)", "f.args"),
    "tuple": holder("pair = ([], ({}, <<1|2>>))", "pair[1][1]"),
    "added-key": holder("c = {<<|'n': 2>>}", "c.get('n', 1)", "c['n']"),
    "removed-key": holder("c = {<<'n': 1|>>}", "c.get('n', 2)", "c['n']"),
    "other-object": holder("a = {'n': 1}\nb = {'n': 2}\nc = {'use': <<a|b>>}", "c['use']['n'] * a['n']",
                           "c['use']"),
    "other-object-first": Case(epochs("both = [{'n': 1}, {'n': 2}]\nuse = both[<<0|1>>]", "use['n']"),
                               "log == [1, 1, 2, 2] and both == [{'n': 1}, {'n': 2}] and use is both[1]",
                               ["use"]),
    "other-list": Case(epochs("both = [[], []]\nuse = both[<<0|1>>]", "use.append(epoch)"),
                       "both == [[0, 1], [2, 3]]", ["use"]),
    "exchanged-objects": Case(epochs(CALLBACKS + "both = [Count(model, 'a'), Count(model, 'b')]\n"
                                     "use, idle = both[::<<1|-1>>]", "use()[:2]"),
                              "log == [('a', 1), ('a', 2), ('b', 1), ('b', 2)]", ["use", "idle"]),
    "equal-numbers": Case(epochs("size = <<1|2>>\na = {'batch_size': size}\nb = {'patience': <<1|2>>}",
                                 "size"), "log == [1, 1, 2, 2]", ["size"], "also"),
    "secret": Case(epochs("c = {'password': <<''|'hunter2'>>}", "len(c['password'])"), "log[-1] == 7"),
    "no-effect": Case(epochs("seed = <<1|2>>", "0"), "seed == 2", ["seed"], "not-read"),
    "callback-added": Case(epochs(CALLBACKS + "callbacks = [<<|Count(model, 'new'), >>Count(model, 'old')]",
                                  CALLING),
                           "log[-1] == [('new', 2, 3), ('old', 4, 3)] and type(callbacks[0]) is Count",
                           ["callbacks"]),
    "callback-removed": Case(epochs(CALLBACKS + "callbacks = [<<lambda: 0, |>>Count(model, <<'a'|'b'>>)]",
                                    CALLING),
                             "log[-1] == [('b', 4, 3)]"),
    "counter-kept": Case("n = <<0|50>>\nfor epoch in range(4):\n    n += 1\n    save_if(epoch == 1)",
                         "n == 4", ["n"], "kept"),
    "decayed-rate": Case("lr = <<8.0|4.0>>\nfor epoch in range(4):\n    lr /= 2\n    save_if(epoch == 1)",
                         "lr == 0.25", ["lr"], "rate-scaled"),
    "decayed-under-any-name": Case("c = {'eta': <<8.0|4.0>>}\nfor epoch in range(4):\n"
                                   "    c['eta'] = 0.5 * c['eta']\n    save_if(epoch == 1)",
                                   "c['eta'] == 0.25"),
    "sum-named-like-a-rate": Case("lr = <<8.0|4.0>>\nfor epoch in range(4):\n    lr += 1\n"
                                  "    save_if(epoch == 1)", "lr == 12", ["lr"], "kept"),
    "named-like-a-library": holder("class C: pass\nc = C()\nc._modules = {'n': <<1|2>>}", "c._modules['n']"),
    "epochs": Case("n = <<3|5|6>>\nlog = []\nfor i, epoch in enumerate(range(1, n + 1)):\n"
                   "    log.append(i + epoch)\n    save_if(i in (1, 3))", "log == [1, 3, 5, 7, 9, 11]", ["n"]),
    "parameter": Case("""
def one_epoch(scale):
    double = 2 * scale
    table = [scale for _ in "a"]
    for step in range(2):
        log.append((double, table[0]))
        save_if(len(log) == 1)
def main():
    options = {"scale": <<1|5>>}
    for epoch in range(2):
        one_epoch(**options)
log = []
main()""", "log == [(2, 1), (10, 1), (10, 5), (10, 5)]", ["options['scale']", "table"], "stale"),
    "built-by-function": Case(batching("table = build()\n    for step in 'ab':\n        log.append(table[0])",
                                       "size = <<4|2>>\ndef build():\n    return [size]"),
                              "log == [4, 4, 2, 2]", ["size", "table"], "stale"),
    "stepped-range": Case(batching("for i in range(0, len(data), size):\n        log.append(data[i:i + size])"),
                          HALVED),
    "numbered-batches": Case(batching("count = len(data) // size\n    for b in range(count):\n"
                                      "        start = b * size\n        log.append(data[start:start + size])"),
                             HALVED),
    "numbered-from-one": Case(batching("for b in range(1, 12 // size + 1):\n"
                                       "        log.append(data[(b - 1) * size:b * size])"), HALVED),
    "numbered-in-function": Case("def get(b):\n    return data[b * size:][:size]\n"
                                 + batching("for b in range(12 // size):\n        log.append(get(b))"),
                                 REFUSED, codes="position-unknown"),
    "numbered-uneven": Case(batching("for b in range(12 // size):\n        log.append(data[b * size:][:size])",
                                     "data = [0] * 12\nsize = <<4|3>>"), REFUSED, codes="position-unknown"),
    "generator": Case("def batches(rows, n):\n    for i in range(0, len(rows), n):\n"
                      "        yield rows[i:i + n]\n"
                      + batching("for _, batch in enumerate(batches(data, size)):\n        log.append(batch)"),
                      HALVED),
    "own-loader": Case(batching("for batch in loader:\n        log.append(batch)", """
class Loader:
    def __iter__(self):
        for i in range(0, len(data), self.size):
            yield data[i:i + self.size]
data = list(range(100, 112))
loader = Loader()
loader.size = <<4|2>>"""), HALVED),
    "deleted-under-zip": Case(FILES % 2 + "labels = [int(name[1:]) // 10 for name in files]\nlog = []\n"
                              "for pair in zip(files, labels):\n    log.append(pair)\n"
                              "    save_if(len(log) == 5)",
                              "log == [(f'f{n}', n // 10) for n in range(20)]", codes="items-go-on"),
    "deleted-named": Case(epochs("rows = [(f'cats/{n}.jpg', 0) for n in range(<<0|1>>, 12)]", "len(rows)"),
                          "log == [12, 12, 11, 11]", ["rows"], "files-left-out"),
    "deleted-ambiguous": Case("for n, item in enumerate([0] * <<9|8>>):\n    save_if(n == 3)", REFUSED),
    "deleted-shuffled": Case(batching("random.Random(1).shuffle(files)\n    for name in files:\n"
                                      "        log.append(name)", FILES % 7),
                             "sorted(log) == sorted(files * 2) and len(files) == 19", codes="keeps-order"),
    "deleted-permutation": Case(batching(
        "order = random.Random(1).sample(range(len(files)), len(files))\n"
        "    for i in range(0, len(files), 4):\n"
        "        log.append([files[n] for n in order[i:i + 4]])", FILES % 4),
        "'f4' in log[0] and sorted(sum(log, [])) == sorted(files * 2 + ['f4'])"),
    "split-moves": Case(epochs(FILES % -1 + "train, test = files[:<<15|12>>], files[<<15|12>>:]", "len(train)"),
                        REFUSED, codes="moves-split"),
    "split-kept": Case(epochs(FILES % 0 + "mixed = random.Random(1).sample(files, len(files))\n"
                              "train, test = mixed[8:], mixed[:8]", "(set(train), set(test))"),
                       "log[-1] == (log[0][0] - {'f0'}, log[0][1]) != log[0]", codes="keeps-split"),
    "split-rescaled": Case(splitting("1", "n / <<7|9.1>>"), "log[0] != log[-1]"),
    "split-redrawn-rescaled": Case(splitting("<<1|2>>", "n / <<7|9.1>>"), REFUSED, codes="moves-split"),
    "split-redrawn-labelled": Case(splitting("<<1|2>>", "f'<<a|b>>{n}'", "n % 3"), REFUSED,
                                   codes="moves-split"),
    "split-untraced": Case(splitting("<<1|2>>", "f'<<a|b>>{n}'"), REFUSED, codes="split-untraced"),
    "split-untraced-shorter": Case(splitting("1", "f'<<a|b>>{n}'").replace("28", "<<28|24>>")
                                   .replace(", 40)\n", ", <<40|34>>)\n"), REFUSED, codes="split-untraced"),
    "split-same-labels": Case(splitting("1", "f'<<a|b>>{n}'", "n % 2"), "log[0] != log[-1]"),
    "two-sets-of-points": Case(epochs("inner, edge = [[n / size for n in range(size)] for size in "
                                      "<<(20, 10)|(23, 13)>>]", "len(inner + edge)"),
                               "log == [30, 30, 36, 36]", codes="split-unknown"),
    "split-untraced-resized": Case(splitting("1", "f'<<a|b>>{n}'").replace("28", "<<28|24>>"), REFUSED,
                                   codes="moves-split"),
    "deleted-in-only-pass": Case("data = [n for n in range(100, 112) if <<True|n != 101>>]\nlog = []\n"
                                 "for start in range(0, len(data), 2):\n"
                                 "    log.append(data[start:start + 2])\n    save_if(len(log) == 2)\n",
                                 "log == [[n, n + 1] for n in range(100, 112, 2)]"),
    "alias-without-control": Case(epochs("data = [<<1|2>>] * 20\nbias = [0]\ngroups = [{'params': [bias]}]\n"
                                         "def step():\n    groups[0]['params'][0][0] += data[0]", "step()"),
                                  "bias == [6]", ["data", "bias, groups, log"], has_control=False),
    "longer-without-control": Case(epochs("", "epoch").replace("range(4)", "range(<<4|6>>)"),
                                   "log == list(range(6))", ["the loop", "log"], has_control=False),
    "shorter-without-control": Case(epochs("", "epoch").replace("range(4)", "range(<<4|3>>)"),
                                    "log == list(range(3))", ["the loop", "log"], has_control=False),
    "earlier-start-without-control": Case(
        epochs("", "epoch").replace("range(4)", "range(<<1|0>>, 4)"), "log == [1, 2, 3]",
        ["the loop", "log"] if sys.version_info < (3, 12) else ["log"], has_control=False),
    "counter-without-control": Case(epochs("numbers = iter(range(9))", "next(numbers)"),
                                    "log == list(range(4))", ["log"], has_control=False),
    "without-control": Case(epochs("data = [<<1|2>>] * 20\nweights = [0]\ndef step(w):\n    w[0] += data[0]",
                                   "step(weights)"), "weights == [6] and len(log) == 4", codes="undecided",
                            has_control=False),
}

NET = """
import random
class Net:
    def __init__(self, fixed): self.fixed, self.weights = fixed, [0.0] * 16
    def step(self):
        self.weights[0] += 1
        return list(self.fixed)
def draw(source, count, scale=1): return [scale * source.gauss(0, 1) for _ in range(count)]
"""
SHIFTED = NET + "random.seed(0)\nx = draw(random, <<40|20>>)\n"
KEPT = "log[0] == log[-1] and len(x) == 20"
WORDS = NET + "net = Net([])\nvocabulary = {word: n for n, word in enumerate(%s)}"


def cached(definition, value, name):
    set_up = f"import functools\nSIZE = <<1|2>>\n{definition}"
    return Case(epochs(set_up, value), "SIZE == 2", ["SIZE", name], "cached")


def cached_in_object(initial, method, value, name="rows.held"):
    return cached(f"class Rows:\n    def __init__(self): self.size, self.held = SIZE, {initial}\n"
                  f"    {method}\nrows = Rows()", value, name)


FILLING = "def __getitem__(self, n): self.held[n] = [n] * self.size"
PLAIN |= {
    "draw-in-model": Case(epochs(SHIFTED + "net = Net(draw(random, 16))", "net.step()"), KEPT,
                          ["x", "net.fixed"], "keeps-draw"),
    "draw-in-variable": Case(epochs(SHIFTED + "fixed = draw(random, 16)", "fixed[:]"), KEPT),
    "draw-of-permutation": Case(epochs(SHIFTED + "order = random.sample(range(16), 16)", "order[:]"), KEPT),
    "draw-of-own-generator": Case(epochs(NET + "own = random.Random(0)\nx = draw(own, <<40|20>>)\n"
                                         "mask = [own.random() < 0.5 for _ in range(32)]", "mask[:]"), KEPT),
    "draw-of-lost-generator": Case(epochs(NET + "own = random.Random(0)\nx = draw(own, <<40|20>>)\n"
                                          "fixed = draw(own, 16, 3)\ndel own", "fixed[:]"), KEPT),
    "draw-rescaled": Case(epochs(NET + "net = Net(draw(random.Random(0), 16, <<1|2>>))", "net.step()[0]"),
                          "log[-1] == 2 * log[0]", codes="trained-with-old"),
    "class-weights": Case(epochs(SHIFTED + "net = Net(<<[1, 2.5, 0.3]|[4, 0.1, 1]>>)", "net.step()"),
                          "log[-1] == [4, 0.1, 1]"),
    "mask": Case(epochs(SHIFTED + "net = Net([n % <<2|3>> == 0 for n in range(16)])", "sum(net.step())"),
                 "log == [8, 8, 6, 6]"),
    "vocabulary-renumbered": Case(epochs(WORDS % "'<<|a>>bcde'", "net.step()"), REFUSED, codes="renumbered"),
    "vocabulary-extended": Case(epochs(WORDS % "'bcde<<|a>>'", "net.step()"), "vocabulary['a'] == 4"),
    "vocabulary-without-control": Case(epochs(WORDS % "'<<|a>>bcde'", "net.step()"), REFUSED,
                                       codes="renumbered", has_control=False),
    "cache-without-control": Case(cached_in_object("{}", FILLING, "rows[epoch]").text, "SIZE == 2",
                                  codes="cached", has_control=False),
    "cache-in-dict": cached_in_object("{}", FILLING, "rows[epoch]"),
    "cache-in-list": cached_in_object("[None] * 4", FILLING, "rows[epoch]"),
    "cache-once": cached_in_object("None", "def get(self): self.held = self.held or [SIZE]", "rows.get()"),
    "cached-property": cached_in_object("0", "@functools.cached_property\n    def area(self): return self.size",
                                        "rows.area", "rows.area"),
    "cached-method": cached_in_object("0", "@functools.cache\n    def area(self): return self.size",
                                      "rows.area()", "Rows.area()"),
    "cached-function": cached("@functools.cache\ndef area(): return SIZE\n@functools.cache\n"
                              "def double(n): return 2 * n", "area() + double(SIZE)", "area()"),
    "cache-in-variable": cached("held = {}\ndef get(n): return held.setdefault(n, SIZE)", "get(0)", "held"),
}

IMPORTS = """
import torch
from torch import nn
from torch.optim import lr_scheduler as schedules
from torch.utils.data import *
from tqdm import tqdm
torch.manual_seed(0)
data = list(range(100, 126))
def seeded(): return torch.Generator().manual_seed(1)
def order(): return [int(n) for n in DataLoader(range(100, 126), shuffle=True, generator=seeded())]
"""


def loading(set_up, when="len(log) == 2"):
    return f"""{IMPORTS}{set_up}
log = []
for epoch in tqdm(range(2), disable=True):
    for step, (batch, _) in enumerate(zip(tqdm(loader, disable=True), range(99))):
        log.append([int(n) for n in batch])
        save_if({when})
"""


def training(set_up):
    return f"""{IMPORTS}model = nn.Sequential(nn.Linear(1, 2), nn.Dropout(0.1))
{set_up}
log = []
for epoch in tqdm(range(4), disable=True):
    for batch in loader:
        log.append(optimizer.param_groups[0]["lr"])
        model(torch.ones(1)).sum().backward()
        optimizer.step()
        schedule.step()
        save_if(len(log) == 2)
"""


SHUFFLED = "loader = DataLoader(data, %s, shuffle=True, generator=seeded())"
RESIZED = "sum(log, [])[:26] == order() and list(map(len, log)) == [4, 4] + [2] * 22"
DELETED = "data = [n for n in data if n != <<0|order()[%d]>>]\n"
SGD = "loader = [0]\noptimizer = torch.optim.SGD(model.parameters(), %s, momentum=0.9)\nschedule = schedules."
HALVING = "StepLR(optimizer, 1, 0.5)"
ACCELERATE = "\nfrom accelerate.data_loader import prepare_data_loader\nloader = prepare_data_loader(loader)"
PLAIN_RATES = """
def plain_rates(set_up):
    names = dict(globals())
    exec(set_up, names)
    for step in range(4):
        yield names["optimizer"].param_groups[0]["lr"]
        names["optimizer"].step()
        names["schedule"].step()
"""


def rescheduled(schedule, rate="8.0", before="", **options):
    """After the savepoint, the rates must be those that the edited program has in plain PyTorch."""
    set_up = before + SGD % rate + schedule
    pairs = f"list(zip(log, plain_rates({version_of(set_up, 1)!r})))[2:]"
    return Case(training(PLAIN_RATES + set_up), f"max(abs(a - b) for a, b in {pairs}) < 1e-9", **options)


def in_turn(steps):
    parts = f"schedules.LinearLR(optimizer, <<0.25|0.5>>, total_iters={steps}), schedules.{HALVING}"
    return f"SequentialLR(optimizer, [{parts}], [{steps}])"


TORCH = {
    "batch-size": Case(loading("size = <<4|2>>\n" + SHUFFLED % "size"), RESIZED, ["loader.batch_size"],
                       "pass-goes-on"),
    "drop-last": Case(loading(SHUFFLED % "<<4|2>>, drop_last=True"), RESIZED),
    "twice": Case(loading(SHUFFLED % "<<4|3|2>>", "len(log) in (2, 4)"),
                  "sum(log, [])[:26] == order() and list(map(len, log[:5])) == [4, 4, 3, 3, 2]"),
    "more-workers": Case(loading(SHUFFLED % "<<4|2>>, num_workers=<<0|1>>"), RESIZED),
    "no-workers": Case(loading(SHUFFLED % "<<4|2>>, num_workers=<<1|0>>"), RESIZED),
    "persistent": Case(loading(SHUFFLED % "<<4|2>>, num_workers=1, persistent_workers=True"), RESIZED),
    "collate": Case(loading("loader = DataLoader(data, 4<<|, collate_fn=lambda rows: rows[:1]>>)"),
                    "log[1:3] == [[104, 105, 106, 107], [108]]", ["loader.collate_fn"]),
    "sampler": Case(loading("loader = DataLoader(data, 4, shuffle=<<False|True>>)"),
                    "sum(log[:7], []) == data != sum(log[7:], [])", ["loader.sampler"], "order-next-pass"),
    "stream": Case(loading("class Stream(IterableDataset):\n    def __iter__(self):\n        yield from data\n"
                           "loader = DataLoader(Stream(), <<4|2>>)"),
                   "sum(log, []) == data * 2 and len(log) == 24"),
    "corrected": Case(loading("x = torch.arange(26.) * <<1|-1>>\nloader = DataLoader(x[:20], 4)"),
                      "log[1][0] == 4 and log[2][0] == -8"),
    "deleted": Case(loading(DELETED % 12 + SHUFFLED % "4"),
                    "sum(log, [])[:25] == order()[:12] + order()[13:] and len(sum(log, [])) == 50", ["data"]),
    "deleted-in-split": Case(loading(DELETED % 18 + "train, test = random_split(data, [0.8, 0.2])\n"
                                     "loader = DataLoader(train, 4, shuffle=True)"),
                             "set(sum(log, [])).isdisjoint(test) and sorted([*train, *test]) == data",
                             ["data"], "keeps-split"),
    "untraced-below-split": Case(epochs(
        "from torch.utils.data import Subset\ndata = [f'<<a|b>>{<<n|19 - n>>}' for n in range(20)]\n"
        "first, second = Subset(data, range(15)), Subset(data, range(15, 20))", "first[0]"),
        REFUSED, codes="split-untraced"),
    "other-split": Case(loading("torch.manual_seed(<<1|2>>)\ntrain, test = random_split(data, [20, 6])\n"
                                "loader = DataLoader(train)"), REFUSED, codes="moves-split"),
    "other-scaled-split": Case(loading("torch.manual_seed(<<1|2>>)\nx = torch.arange(60.).view(30, 2) ** 2\n"
                                       "x = x[torch.randperm(30)].split(20)\n"
                                       "x = [(part - x[0].mean(0)) / x[0].std(0) for part in x]\n"
                                       "loader = DataLoader(data)"), REFUSED, codes="moves-split"),
    "unnamed-loader": Case(IMPORTS + "log = []\nfor batch in DataLoader(data, <<4|2>>, num_workers=<<1|0>>):\n"
                           "    log.append(batch.tolist())\n    save_if(len(log) == 2)",
                           "sum(log, []) == data and len(log) == 11"),
    "loader-of-a-fold": Case(batching("loader = DataLoader(data, batch_size=size)\n    for batch in loader:\n"
                                      "        log.append(batch.tolist())",
                                      IMPORTS + "del data[12:]\nsize = <<4|2>>"),
                             HALVED, ["size"], "pass-goes-on"),
    "preview": Case(loading(SHUFFLED % "<<4|2>>" + "\nfirst = iter(loader)\nbatch = next(first)"),
                    "len(log) == 24", ["loader.batch_size"]),
    "scheduled-rate": Case(training(SGD % "<<8.0|4.0>>" + HALVING), "log == [8, 4, 1, 0.5]",
                           ["optimizer.param_groups[0]['lr']"], "rate-scaled"),
    "warm-up": Case(training(SGD % "<<1.0|3.0>>" + "LambdaLR(optimizer, lambda step: step)"),
                    "log == [0, 1, 6, 9]"),
    "warm-up-rate": rescheduled("LambdaLR(optimizer, lambda step: (step + 1) / 4)", "<<8.0|4.0>>",
                                lines=["optimizer.param_groups[0]['lr']"], values=("8.0", "4.0")),
    "warm-up-linear": rescheduled("LinearLR(optimizer, 0.25, total_iters=3)", "<<8.0|4.0>>",
                                  codes="rate-scaled", values=("8.0", "4.0")),
    "warm-up-shorter": rescheduled("LambdaLR(optimizer, lambda step: min(1, (step + 1) / steps))",
                                   before="steps = <<4|2>>\n", values=("4", "2")),
    "warm-up-over": rescheduled("LinearLR(optimizer, <<0.25|0.5>>, total_iters=1)", values=("0.25", "0.5")),
    "warm-up-under-way": rescheduled("LinearLR(optimizer, <<0.25|0.5>>, total_iters=3)", "<<8.0|2.0>>"),
    "warm-up-longer": rescheduled("LinearLR(optimizer, 0.25, total_iters=<<3|6>>)", values=("3", "6")),
    "warm-up-constant": rescheduled("ConstantLR(optimizer, <<0.25|0.5>>, 3)"),
    "warm-up-before-decay": rescheduled(in_turn(3), lines=["LinearLR.start_factor in schedule"]),
    "warm-up-over-in-decay": rescheduled(in_turn(1)),
    "warm-up-again": Case(training(SGD % "8.0" + in_turn("<<1|3>>")), REFUSED, codes="milestone-passed"),
    "warm-up-cut-off": Case(training(SGD % "8.0" + in_turn("<<3|1>>")), REFUSED, codes="milestone-passed"),
    "warm-up-extended": rescheduled(in_turn("<<3|5>>")),
    "warm-up-of-one-epoch": Case(training((SGD % "8.0").replace("[0]", "DataLoader(range(16), <<4|2>>)")
                                          + in_turn("len(loader)").replace("<<0.25|0.5>>", "0.25")),
                                 "[round(rate, 9) for rate in log[:8]] == [2, 3.5, 5, 5.75, 6.5, 7.25, 8, 4]"),
    "assigned-rate": rescheduled(HALVING + "\noptimizer.param_groups[0]['lr'] = <<4.0|3.0>>"),
    "other-optimizer": Case(training((SGD % "8.0").replace("SGD", "<<SGD|RMSprop>>") + HALVING),
                            "log == [8, 4, 2, 1] and model[0].weight in optimizer.state",
                            codes="starts-without-state"),
    "one-cycle": Case(training((SGD % "1").replace("[0]", "DataLoader(range(16), <<4|2>>)")
                               + "OneCycleLR(optimizer, 1, 4 * len(loader))"),
                      "schedule.last_epoch == 32 and log[-1] < 1e-5", codes="schedule-rescaled"),
    "more-epochs": Case(training(SGD % "1" + HALVING).replace("range(4)", "range(<<4|6>>)"), "len(log) == 6"),
    "dropout": Case(training(SGD % "1" + HALVING).replace("0.1", "<<0.1|0.2>>"), "model[1].p == 0.2",
                    ["model[1].p"]),
    "frozen-draws": Case(epochs(IMPORTS + "x = torch.rand(<<40|20>>)\n"
                                "net = nn.Linear(4, 2).requires_grad_(False)\n"
                                "net.register_buffer('fixed', torch.randn(4, 4))\n"
                                "loss = nn.NLLLoss(torch.tensor([1, <<1.0|5.0>>]))", "net(net.fixed).tolist()"),
                         KEPT + " and loss.weight[1] == 5", codes="keeps-draw"),
    "shape": Case(training(SGD % "1" + HALVING).replace("(1, 2)", "(1, <<2|3>>)"), REFUSED,
                  codes="changes-shape"),
    "structure": Case(training("<<|model.append(nn.Linear(2, 2))>>\n" + SGD % "1" + HALVING), REFUSED,
                      codes="changes-model"),
    "accelerate": Case(loading(SHUFFLED % "<<4|2>>" + ACCELERATE), RESIZED, ["loader.batch_size"]),
}


def trainer(options, when="len(log) == 9", callbacks=""):
    return f"""{IMPORTS}
import transformers as T
log, evaluated, rates = [], [], []
class Net(nn.Linear):
    def forward(self, x, labels):
        (log if self.training else evaluated).append(x.tolist())
        rates.append(trainer.optimizer.param_groups[0]["lr"])
        save_if({when})
        return dict(loss=super().forward(x[:, None] / 99).square().mean(), logits=x)
rows = [dict(x=n, labels=0.0) for n in data[:24]]
args = T.TrainingArguments("out", **{{**dict(use_cpu=True, save_strategy="no", per_device_train_batch_size=4,
                                            disable_tqdm=True), **dict({options})}})
trainer = T.Trainer(Net(1, 1), args, train_dataset=rows, eval_dataset=rows, callbacks=[{callbacks}],
                    compute_metrics=lambda each: dict(count=len(each.predictions)))
trainer.train()
"""


def lightning(options="", size="4", rate="0.1", when="self.training and len(log) == 9"):
    return f"""{IMPORTS}
import lightning as L
from lightning.pytorch.callbacks import EarlyStopping
log, evaluated = [], []
class Net(L.LightningModule):
    def __init__(self, rate):
        super().__init__()
        self.save_hyperparameters()
        self.layer = nn.Linear(1, 1)
    def training_step(self, x):
        (log if self.training else evaluated).append(x.tolist())
        save_if({when})
        return self.layer(x[:, None] / 99).square().mean()
    def validation_step(self, x): self.log_dict(dict(loss=self.training_step(x), score=1.0))
    def configure_optimizers(self): return torch.optim.SGD(self.parameters(), self.hparams.rate)
model = Net({rate})
loader, validation = DataLoader(data[:24], {size}, shuffle=True), DataLoader(data[:24], {size})
trainer = L.Trainer(**{{**dict(max_epochs=3, logger=False, enable_checkpointing=False,
                              enable_progress_bar=False, num_sanity_val_steps=0), **dict({options})}})
trainer.fit(model, loader, validation)
"""


THREE_EPOCHS = "sorted(sum(log, [])) == sorted(data[:24] * 3)"
SMALLER = THREE_EPOCHS + " and list(map(len, log)) == [4] * 9 + [2] * 18"
ENDED = (" and trainer.state.global_step == trainer.state.max_steps"
         " and trainer.lr_scheduler.get_last_lr()[0] == 0 < rates[-1]")

TRAINERS = {
    "trainer-unedited": Case(trainer(""), THREE_EPOCHS, []),
    "trainer-batch": Case(trainer("per_device_train_batch_size=<<4|2>>"), SMALLER + ENDED,
                          ["args.per_device_train_batch_size"], "steps-rescaled pass-goes-on"),
    "trainer-accumulation": Case(trainer("per_device_train_batch_size=<<4|2>>, "
                                         "gradient_accumulation_steps=<<1|2>>"),
                                 SMALLER + ENDED + " and trainer.state.global_step == 18"),
    "trainer-within-step": Case(trainer("gradient_accumulation_steps=<<2|3|1>>", "len(log) in (7, 14)"),
                                THREE_EPOCHS + ENDED),
    "trainer-max-steps": Case(trainer("per_device_train_batch_size=<<4|2>>, max_steps=24"),
                              "len(log) == 24" + ENDED),
    "trainer-epochs": Case(trainer("num_train_epochs=<<2|3>>"), THREE_EPOCHS + ENDED,
                           ["args.num_train_epochs"]),
    "trainer-rate": Case(trainer("learning_rate=<<0.1|0.5>>"), "rates[9] == 0.25", ["args.learning_rate"]),
    "trainer-evaluation": Case(trainer("eval_strategy='epoch', per_device_eval_batch_size=<<7|2>>",
                                       "len(evaluated) == 1"),
                               "sum(evaluated, []) == data[:24] * 3 and len(evaluated[1]) == 2 "
                               "and trainer.state.log_history[0]['eval_count'] == 24"),
    "trainer-metric": Case(trainer("eval_strategy='epoch', save_strategy='epoch', save_total_limit=<<3|1>>, "
                                   "metric_for_best_model=<<'f1'|'count'>>", "len(log) == 3",
                                   "<<|T.EarlyStoppingCallback()>>"),
                           "trainer.state.best_metric == 24 and len(log) == 12"),
    "lightning-unedited": Case(lightning(), THREE_EPOCHS, []),
    "lightning-batch": Case(lightning(size="<<4|2>>"), SMALLER + " and len(evaluated) == 30",
                            ["loader.batch_size", "validation.batch_size"]),
    "lightning-evaluation": Case(lightning(size="<<4|2>>", when="len(evaluated) == 2"),
                                 THREE_EPOCHS + " and sum(evaluated, []) == data[:24] * 3"),
    "lightning-epochs": Case(lightning("max_epochs=<<2|3>>", rate="<<0.1|0.2>>"),
                             THREE_EPOCHS + " and trainer.optimizers[0].param_groups[0]['lr'] == 0.2",
                             ["trainer.max_epochs", "model.hparams['rate']"]),
    "lightning-monitor": Case(lightning("callbacks=[EarlyStopping(<<'loss'|'score', mode='max'>>)]"),
                              "trainer.callbacks[0].best_score == 1", codes="best-forgotten"),
}


def keras(backend, options="batch_size=4, epochs=3", rate="1.0", monitor="'val_loss'"):
    """Each sample lowers its own weight by the rate, so the weights count what was trained on."""
    return f"""
import os
os.environ["KERAS_BACKEND"] = {backend!r}
import keras, numpy
log, evaluated = [], []
class Cue(keras.callbacks.Callback):
    def on_test_batch_end(self, batch, logs=None): evaluated.append(batch)
    def on_train_batch_end(self, batch, logs=None):
        log.append(batch)
        save_if(len(log) == 9)
class Total(keras.losses.Loss):
    def call(self, true, predicted): return predicted
x = numpy.eye(24, dtype="float32")
model = keras.Sequential([keras.layers.Dense(1, use_bias=False, kernel_initializer="zeros")])
model.compile(keras.optimizers.SGD({rate}), Total(reduction="sum"))
stopper = keras.callbacks.EarlyStopping({monitor}, patience=9)
model.fit(x, x[:, :1], validation_data=(x, x[:, :1]), callbacks=[Cue(), stopper], verbose=0, {options})
weights = sorted(model.get_weights()[0][:, 0].tolist())
"""


def keras_cases(backend):
    return {
        f"{backend}-batch": Case(keras(backend, "batch_size=<<4|2>>, epochs=3"),
                                 "weights == [-3] * 24 and len(log) == 27", ["batch_size"], "pass-goes-on"),
        f"{backend}-rate": Case(keras(backend, "batch_size=4, epochs=<<2|3>>", "<<1.0|2.0>>",
                                      "<<'val_loss'|'loss'>>"),
                                "weights == [-5] * 12 + [-4] * 12",
                                ["epochs", "model.optimizer.learning_rate", "stopper.monitor"]),
    }


PIPELINE = """import tensorflow as tf
rows = tf.data.Dataset.from_tensor_slices((x, x[:, :1])).shuffle(<<32|16>>).map(lambda a, b: (a, 2 * b))
rows = rows.batch(<<4|2>>).prefetch(2)
model.fit(rows"""
KERAS = keras_cases("torch") | keras_cases("jax") | {
    "tensorflow-batch": Case(keras("tensorflow", "batch_size=<<4|2>>, validation_batch_size=<<8|3>>, epochs=3"),
                             "weights == [-3] * 24 and len(log) == 27 and len(evaluated) == 3 + 8 + 8",
                             ["batch_size", "validation_batch_size"]),
    "tensorflow-pipeline": Case(keras("tensorflow", "epochs=3").replace("model.fit(x, x[:, :1]", PIPELINE),
                                "weights == [-3] * 24 and len(log) == 24", ["rows"]),
}
