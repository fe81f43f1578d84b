"""Builds a training program whose set-up passes settings and data on to objects, and its twin for the oracle.

The twin has the same set-up and loop body. Its variables are all global, and its loops read their bounds
again in each iteration. A plain assignment at the savepoint therefore has the effect that the user wants.
"""

import json
from dataclasses import dataclass, field

from repairs.programs import LONG_CELL, indent, lines

SETTINGS = {"batch_size": 2, "rate": 0.125, "epochs": 4, "monitor": "loss", "clip": 8.0, "scale": 2.0,
            "penalty": 0.5, "width": 2, "initial": 0.25, "split_seed": 1}
READS_IN_WORKER = '''import multiprocessing, pathlib
def read_in_worker(name):
    with multiprocessing.get_context('fork').Pool(1) as pool:
        return pool.apply(pathlib.Path(name).read_text)
texts = read_in_worker('train.csv').split()'''
ROWS = tuple(zip([3, 1, 4, 15, 9, 2, 6, 5, 35, 8, 7, 12], [0] * 6 + [1] * 6, strict=True))
SOURCES = "literal", "variable", "dict", "environment", "json", "ini", "module"  # and "argument" in a script
HOSTS = "cell", "function", "epoch function", "trainer", "main"
FEEDS = "while loader", "range loader", "slices", "zip"
OBJECTS = "model, loader, optimizer, callbacks, arguments, history, train_ids"  # which the loop receives
RESULTS = f"{OBJECTS}, raw, labels, features, data, held_out, test_ids, best"
ALIASES = "losses", "row", "state"

CLASSES = """\
class Dataset:
    def __init__(self, xs, ys):
        self.xs, self.ys = xs, ys
    def __len__(self):
        return len(self.xs)
    def __getitem__(self, part):
        return list(zip(self.xs[part], self.ys[part]))
class Model:
    def __init__(self, width, initial):
        self.weights, self.steps = [[initial] * width], 0
        self.is_training, self.sizes = True, []
    def predict(self, xs):
        self.is_training = False
        self.sizes.append(len(xs))
        self.outputs = [sum(self.weights[0]) * x + random.random() for x in xs]
        return self.outputs
    def state_dict(self):
        return {'weights': self.weights}
class Optimizer:
    def __init__(self, weights, rate):
        self.groups, self.velocity = [{'weights': weights, 'rate': rate}], 0.0
    def step(self, gradient):
        self.velocity = self.velocity / 2 + gradient
        for row in self.groups[0]['weights']:
            row[:] = [round(w - self.groups[0]['rate'] * self.velocity / 16, 4) for w in row]
class Tracker:
    def __init__(self, monitor):
        self.monitor, self.total = monitor, 0
    def __call__(self, metrics):
        self.total += metrics[self.monitor]
class Loader:
    def __init__(self, data, batch_size):
        self.data, self.batch_size = data, batch_size
    def __iter__(self):"""
RANGE_PASS = """\
        for start in range(0, len(self.data), self.batch_size):
            yield self.data[start:start + self.batch_size]"""
WHILE_PASS = """\
        start = 0
        while start < len(self.data):
            batch = self.data[start:start + self.batch_size]
            start += len(batch)
            yield batch"""
# A deleted sample shifts this draw. The trained model must keep its saved numbers.
FROZEN_DRAW = """\
model.frozen = [draw.gauss(0, 1) for draw in [random.Random(7)] for _ in range(16 * len(raw))][-16:]"""
HEADERS = {
    "slices": "for start in range(0, len(loader.data), loader.batch_size):\n"
              "    batch = loader.data[start:start + loader.batch_size]",
    "zip": "for x, y in zip(loader.data.xs, loader.data.ys):\n    batch = [(x, y)]",
}
STEP = """\
loss = round(sum(sum(model.weights[0]) * a - b for a, b in batch) + boost * random.random() + %s, 3)
optimizer.step(max(-arguments.clip, min(loss, arguments.clip)))
model.steps += 1
history['loss'].append(loss)
history['ids'].update(train_ids)
for callback in callbacks:
    callback({'loss': loss, 'size': len(batch)})
with open('steps.log', 'a') as log:
    log.write(f'{model.steps} ')
print('out', model.steps, epoch, batch, loss, decimal.getcontext().prec)"""
TWIN_LOOPS = """\
def _epochs():
    epoch = 0
    while epoch < arguments.epochs:
        yield epoch
        epoch += 1
def _batches(size):
    global _position
    _position = 0
    while _position < len(loader.data):
        batch = loader.data[_position:_position + (size or loader.batch_size)]
        _position += len(batch)
        yield batch"""


@dataclass(frozen=True)
class Experiment:
    is_script: bool
    source: str  # of the settings
    origin: str  # of the data: "literal", "csv" or "folder"
    host: str
    feed: str
    layout: str  # of the set-up: "apart", "together" or "long cell"
    is_split_seeded: bool  # otherwise it draws from the global generator
    has_noise: bool  # a name that differs in each run of the set-up
    settings: dict = field(default_factory=SETTINGS.copy)
    rows: tuple = ROWS  # None stands for a deleted one
    offset: int = 0  # a constant in a function that only the set-up calls
    boost: int = 1  # a constant in the outer loop, above the inner one
    callbacks: str = "best"

    def setting(self, name):
        """Returns the expression with which the program reads a setting."""
        forms = {"literal": repr(self.settings[name]), "dict": f"config['{name}']", "json": f"config['{name}']",
                 "argument": f"args.{name}", "module": f"conf.{name}"}
        return forms.get(self.source, name)

    def _each_setting(self, form):
        return "\n".join(form.format(name=name, value=value, upper=name.upper(), type=type(value).__name__,
                                     default=SETTINGS[name]) for name, value in self.settings.items())

    def _passed(self):
        """Returns the settings that the command names. The others have their defaults."""
        return {name: value for name, value in self.settings.items()
                if name == "rate" or value != SETTINGS[name]}

    def arguments(self):
        if self.source != "argument":
            return []
        return [f"--{name}={value}" for name, value in self._passed().items()]

    def environment(self):
        if self.source != "environment":
            return {}
        return {name.upper(): str(value) for name, value in self._passed().items()}

    def files(self):
        files = {"json": {"config.json": json.dumps(self.settings)},
                 "ini": {"config.ini": lines("[run]", self._each_setting("{name} = {value}"))},
                 "module": {"conf.py": self._each_setting("{name} = {value!r}")}}.get(self.source, {})
        rows = {f"samples/{number:02}": f"{row[0]},{row[1]}" for number, row in enumerate(self.rows) if row}
        return files | {"folder": rows, "csv": {"train.csv": "\n".join(rows.values())}}.get(self.origin, {})

    def _settings_cell(self):
        each = self._each_setting
        return {
            "variable": each("{name} = {value!r}"),
            "dict": f"config = {self.settings}",
            "environment": each("{name} = {type}(os.environ.get('{upper}', {default!r}))"),
            "json": "with open('config.json') as file:\n    config = json.load(file)",
            "ini": lines("import configparser\nparser = configparser.ConfigParser()\nparser.read('config.ini')",
                         each("{name} = {type}(parser['run']['{name}'])")),
            "argument": lines("import argparse\nparser = argparse.ArgumentParser()",
                              each("parser.add_argument('--{name}', type={type}, default={default!r})"),
                              "args = parser.parse_args()"),
            "module": "import conf",
        }.get(self.source, "")

    def columns(self):
        return [list(column) for column in zip(*filter(None, self.rows), strict=True)]

    def _data_cell(self):
        if self.origin == "literal":
            return "raw = {}\nlabels = {}".format(*self.columns())
        texts = {"csv": "open('train.csv').read().split()",
                 "folder": "[open(f'samples/{name}').read() for name in sorted(os.listdir('samples'))]"}
        reading = f"texts = {texts[self.origin]}"
        if self.origin == "csv" and self.is_split_seeded:  # in these experiments, only a worker opens the file
            reading = READS_IN_WORKER
        return lines(reading, "raw = [int(text.split(',')[0]) for text in texts]",
                     "labels = [int(text.split(',')[1]) for text in texts]")

    def prepare(self):
        return f"def prepare(value, scale):\n    return value / scale + {self.offset}"

    def library_option(self):
        """Returns a statement that hands a setting to a library, where no variable shows it."""
        return f"decimal.getcontext().prec = 20 + int({self.setting('scale')})"

    def cache(self):
        """Returns statements that fill a folder for the present scale on first use, in a script."""
        if not self.is_script:
            return ""
        return lines(f"cache = 'cache' + str({self.setting('scale')})", "if not os.path.isdir(cache):",
                     "    os.mkdir(cache)", "    open(cache + '/part', 'w').close()")

    def _definitions(self):
        cells = {"imports": "import decimal, json, os, random, time, types\nfrom repair_cues import end_of\n"
                            "random.seed(1)",
                 "classes": lines(CLASSES, WHILE_PASS if self.feed == "while loader" else RANGE_PASS),
                 "prepare": self.prepare()}
        if self.environment() and not self.is_script:
            cells["environment"] = lines(*(f"os.environ['{name.upper()}'] = '{value}'"
                                           for name, value in self.settings.items()))
        return cells

    def set_up(self):
        """Returns the statements that build the objects, by name."""
        get = self.setting
        generator = f"random.Random({get('split_seed')})" if self.is_split_seeded else "random"
        noise = "run_name = f'{time.time()}-{os.urandom(4).hex()}'" * self.has_noise
        return {
            "data": self._data_cell(),
            "features": f"features = [prepare(value, {get('scale')}) for value in raw]\n"
                        f"held_out = features[-3:]\n{self.library_option()}",
            "cache": self.cache(),
            "split": f"ids = {generator}.sample(range(20), 20)\ntrain_ids, test_ids = ids[:15], ids[15:]",
            "loader": f"data = Dataset(features, labels)\nloader = Loader(data, {get('batch_size')})",
            "model": lines(f"model = Model({get('width')}, {get('initial')})", FROZEN_DRAW * self.is_script),
            "optimizer": f"optimizer = Optimizer(model.weights, {get('rate')})",
            "callbacks": f"best = Tracker({get('monitor')})\ncallbacks = [{self.callbacks}]",
            "arguments": lines(f"arguments = types.SimpleNamespace(epochs={get('epochs')}, clip={get('clip')})",
                               noise),
            "history": "history = {'loss': [], 'ids': set()}\nnames = set()",
        }

    def _epoch(self, boost, header, penalty):
        step = lines(STEP % penalty, "names.add(run_name)" * self.has_noise, "end_of(model.steps)")
        return lines(f"boost = {boost} + epoch", header, indent(step))

    def _training(self):
        """Returns the definition that holds the loop, the statement that builds a trainer, and the call."""
        epoch = self._epoch(self.boost, HEADERS.get(self.feed, "for batch in loader:"), self.setting("penalty"))
        header = "for epoch in range(arguments.epochs):"
        loop = lines(header, indent(epoch))
        if self.host == "function":
            return lines(f"def train({OBJECTS}):", indent(loop)), "", f"train({OBJECTS})"
        if self.host == "epoch function":
            call = f"train_epoch(epoch, {OBJECTS})"
            return lines(f"def {call}:", indent(epoch)), "", lines(header, indent(call))
        if self.host == "trainer":
            names = OBJECTS.split(", ")
            attributes = ", ".join(f"self.{name}" for name in names)
            methods = lines(f"def __init__(self, {OBJECTS}):", f"    {attributes} = {OBJECTS}",
                            "def fit(self):", f"    {OBJECTS} = {attributes}", indent(loop))
            return lines("class Trainer:", indent(methods)), f"trainer = Trainer({OBJECTS})", "trainer.fit()"
        return "", "", loop

    def cells(self):
        """Returns the program's sources by name, in order."""
        definition, trainer, call = self._training()
        cells = {**self._definitions(), "train": definition}
        settings = self._settings_cell()
        set_up = {**self.set_up(), "trainer": trainer}
        work = with_log_and_test(call, self.is_script)
        if self.host == "main":
            body = lines(settings, *set_up.values(), work, f"return {RESULTS}")
            cells["train"] = lines("def main():", indent(body))
            work = f"{RESULTS} = main()"
        elif self.layout == "long cell":
            work = lines(settings, *set_up.values(), work)
        elif self.layout == "together":
            cells |= {"settings": settings, "build": lines(*set_up.values())}
        else:
            cells |= {"settings": settings, **set_up}
        return {name: text for name, text in {**cells, LONG_CELL: work}.items() if text}

    def twin(self):
        """Returns the sources for the oracle."""
        epoch = self._epoch("_boost", f"for batch in _batches({int(self.feed == 'zip')}):", "_penalty")
        return [*self._definitions().values(), self._settings_cell(), *self.set_up().values(), TWIN_LOOPS,
                f"_boost, _penalty = {self.boost}, {self.settings['penalty']}",
                with_log_and_test(lines("for epoch in _epochs():", indent(epoch)), self.is_script)]

    def code_reporting(self):
        names = [*RESULTS.split(", "), *ALIASES]
        if self.host != "main":
            names += [*SETTINGS, "config", "args"]
        return f"__import__('repair_cues').report_only(globals(), {names})\n"


def with_log_and_test(training, has_cache):
    return lines("with open('steps.log', 'w') as log:\n    log.write('steps: ')", training,
                 "print('out test', sum(held_out), len(history['ids'] & set(test_ids)), len(names))",
                 "print('out cache', cache, os.path.exists(cache + '/part'))" * has_cache)


def generate(random, is_script):
    sources = [*SOURCES, *["argument" if is_script else "variable"] * 3]
    return Experiment(is_script, random.choice(sources), random.choice(("literal", "literal", "csv", "folder")),
                      random.choice(("cell", *HOSTS)), random.choice(FEEDS),
                      random.choice(("apart", "apart", "apart", "together", "long cell")),
                      is_split_seeded=random.random() < 0.6, has_noise=random.random() < 0.3)
