"""Builds the program of a seed from parts.py, and chooses where it is saved and killed."""

import ast
import re
import textwrap
from dataclasses import dataclass, replace
from random import Random

from hidden_state import parts
from hidden_state.parts import BATCHES, Part

INJECTED_SHARE = 0.6
RESULT_SHARE = 0.5
GAP_SHARE = 0.08
EDIT_SHARE = 0.3
STOPS = "kill", "kill", "SIGTERM", "pause"


@dataclass(frozen=True)
class Program:
    model: str
    loss: str
    loader: str
    loop: str
    noises: tuple
    is_script: bool
    saved: int  # the step that the savepoint follows
    is_saved_after_epoch: bool
    killed: int
    hidden: str = ""  # without it, the next three fields have no meaning
    effect: str = "rate"
    timing: str = "always"
    onset: int = 0
    result: str = ""  # with it, the hidden state reaches only this, and `effect` has no meaning
    has_gap: bool = False  # of unknown state; such a program is always rebuilt
    is_edited: bool = False  # a restored script gets a new last line before it continues, which excuses nothing

    def cues(self):
        """Returns the plan of the first attempt, for step_cues.py."""
        return {"save_after_epoch" if self.is_saved_after_epoch else "save_in_epoch": self.saved,
                "kill": self.killed}

    def _hidden_state(self):
        return parts.HIDDEN_STATES[self.hidden] if self.hidden else Part("")

    def _others(self):
        """Returns the parts that change no weight and no result."""
        return [parts.NOISES[name] for name in self.noises] + [parts.GAP] * self.has_gap

    def _step(self):
        model = parts.MODELS[self.model]
        before, after = (f"if {parts.TIMINGS[self.timing]}:\n    {code}" if code and self.hidden else ""
                         for code in parts.EFFECTS[self.effect])
        hidden, value = self._hidden_state().step, "0.5 * step"
        if self.result and self.hidden:  # no variable holds the state, which would give it away
            hidden, _, drawn = hidden.rpartition("drawn = ")
            value += f" + ({drawn}) % 101 * ({parts.TIMINGS[self.timing]})"
        if self.result:
            before, after = "", parts.RESULTS[self.result].step.replace("RESULT", f"noted({value})")
        code = _join("rate = 0.1", hidden, before, model.step, after,
                     *(part.step for part in self._others()), f"end_of_step(step, {model.weights})")
        words = {"LOSS": self.loss, "OWNER": model.owner, "ONE_WEIGHT": model.one_weight, "ONSET": self.onset,
                 "SAVED": self.saved}
        return re.sub("|".join(words), lambda match: str(words[match[0]]), code)

    def cells(self):
        """Returns the set-up and the training."""
        setup = _join(parts.MODELS[self.model].setup, self._hidden_state().setup,
                      parts.RESULTS.get(self.result, Part("")).setup,
                      *(part.setup for part in self._others()))
        training = (parts.FLAT_LOOPS | parts.NESTED_LOOPS)[self.loop]
        definitions, variables = _split(setup)
        if "SETUP" in training:
            setup, training = definitions, _fill(training, "SETUP", variables)
        training = _fill(training, "GLOBALS", f"global {', '.join(_assigned(variables))}")
        return (_join(parts.IMPORTS, parts.LOADERS[self.loader], setup),
                _join(_fill(training, "BODY", self._step())))

    def __str__(self):
        return f"{self!r}\n{''.join(self.cells())}"


def _join(*sources):
    return "".join(source.rstrip() + "\n" for source in sources if source)


def _fill(template, word, code):
    return re.sub(rf"(?m)^( *){word}$", lambda match: textwrap.indent(code.rstrip(), match[1]), template)


def _split(source):
    """Returns the imports and definitions, and the other statements."""
    definitions, others = [], []
    for node in ast.parse(source).body:
        is_definition = isinstance(node, (ast.Import, ast.ClassDef, ast.FunctionDef))
        (definitions if is_definition else others).append(ast.unparse(node))
    return _join(*definitions), _join(*others)


def _assigned(source):
    targets = [target for node in ast.parse(source).body for target in getattr(node, "targets", ())]
    return [node.id for target in targets for node in ast.walk(target) if isinstance(node, ast.Name)]


def generate(seed):
    random = Random(f"hidden state {seed}")
    loader = random.choice(list(parts.LOADERS))
    needs_epochs = loader == parts.SAVED_BETWEEN_EPOCHS
    loop = random.choice(list(parts.NESTED_LOOPS if needs_epochs else parts.FLAT_LOOPS | parts.NESTED_LOOPS))
    is_saved_after_epoch = needs_epochs or (loop in parts.NESTED_LOOPS and random.random() < 0.2)
    if is_saved_after_epoch:
        saved = BATCHES * random.randint(1, 2)
        killed = saved + random.randint(BATCHES + 1, 3 * BATCHES)
    else:
        saved = random.randint(2, 2 * BATCHES)
        killed = saved + random.choice([2, 3, 5, 7, 9, 14, 22])
    injection = {}
    if random.random() < INJECTED_SHARE:
        injection = {"hidden": random.choice(list(parts.HIDDEN_STATES)),
                     "effect": random.choice(list(parts.EFFECTS)), "timing": random.choice(list(parts.TIMINGS)),
                     "onset": random.choice([random.randint(saved + 1, killed), killed - 1])}
    noises = tuple(random.sample(list(parts.NOISES), random.randint(0, 4)))
    program = Program(random.choice(list(parts.MODELS)), random.choice(parts.LOSS_NAMES), loader, loop, noises,
                      random.random() < 0.3, saved, is_saved_after_epoch, killed, **injection)
    if random.random() < RESULT_SHARE:
        program = replace(program, result=random.choice(list(parts.RESULTS)))
    return replace(program, has_gap=random.random() < GAP_SHARE, is_edited=random.random() < EDIT_SHARE)


def choose_stop(seed):
    return Random(f"stop {seed}").choice(STOPS)
