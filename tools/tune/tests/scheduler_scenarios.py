"""Trials that pause, continue and fork give the values of uninterrupted ones. Run it with a scenario's name."""

import contextlib
import logging
import os
import sys
import tempfile
from pathlib import Path

import numpy as np
import optuna
from optuna.trial import TrialState

import reitos
from reitos.tuning.schedulers import PopulationBasedTraining, SuccessiveHalving

EPOCHS = 10
DATA = np.random.default_rng(0).normal(size=(20000, 4))
TARGET = DATA @ np.arange(4)
SCRATCH = np.zeros(20000)  # too large for its changes to be noticed, so each trial keeps its own


def note(*words):
    with open("events.txt", "a") as file:
        print(*words, file=file)


def events(kind):
    rows = [line.split() for line in Path("events.txt").read_text().splitlines()]
    return [tuple(map(int, row[1:])) for row in rows if row[0] == kind]


@contextlib.contextmanager
def logged():
    lines = []
    handler = logging.Handler(logging.WARNING)
    handler.emit = lambda record: lines.append(record.getMessage())
    optuna.logging.get_logger("optuna.reitos").addHandler(handler)
    yield lines


def new_study(**options):
    return optuna.create_study(sampler=optuna.samplers.RandomSampler(seed=1), **options)


def in_state(study, state):
    return study.get_trials(states=[state])


class Alone(optuna.trial.FixedTrial):
    """Runs a trial's parameters in this process, without pauses."""

    def __init__(self, trial):
        super().__init__(trial.params, trial.number)
        self.values = {}

    def report(self, value, step):
        self.values[step] = float(value)


def require_uninterrupted_values(study, objective, workers=1):
    """Also requires that no epoch ran twice, and with one worker that a trial continued after another ran."""
    epochs = events("epoch")
    assert len(set(epochs)) == len(epochs) == sum(len(trial.intermediate_values) for trial in study.trials)
    assert epochs != sorted(epochs) or workers > 1
    assert in_state(study, TrialState.COMPLETE) and not in_state(study, TrialState.RUNNING)
    for trial in study.trials:
        value = objective(alone := Alone(trial))
        assert trial.intermediate_values.items() <= alone.values.items(), trial
        assert trial.state == TrialState.PRUNED or trial.value == value


class Model:
    def __init__(self):
        self.flat = np.zeros(8)
        self.weights, self.momentum = self.flat[:4], self.flat[4:]

    def step(self, rows):
        self.momentum += DATA[rows].T @ (DATA[rows] @ self.weights - TARGET[rows]) / len(rows)
        self.momentum *= 0.5
        self.weights -= SCRATCH[0] * self.momentum

    def loss(self):
        return float(np.mean((DATA @ self.flat[:4] - TARGET) ** 2))


def fit(model, trial, own):
    for epoch in range(EPOCHS):
        model.step([*np.random.randint(0, 100, 4), *own.integers(100, 200, 4)])
        note("epoch", trial.number, epoch)
        trial.report(model.loss(), epoch)
        if trial.should_prune():
            raise optuna.TrialPruned
    return model.loss()


def regression(trial):
    """It has a view, a global that each trial sets, a class of the script, and two generators."""
    SCRATCH[0] = trial.suggest_float("rate", 0.001, 0.3, log=True)
    np.random.seed(trial.number)
    return fit(Model(), trial, np.random.default_rng(trial.number))


def check_halving(workers=1):
    with logged() as warnings:
        study = reitos.tune(regression, 14, study=new_study(), scheduler="asha", workers=workers)
    assert not warnings and len(study.trials) == 14
    assert {len(trial.intermediate_values) for trial in study.trials} <= {1, 3, 9, EPOCHS}
    assert in_state(study, TrialState.PRUNED)
    require_uninterrupted_values(study, regression, workers)


def check_halving_on_two_workers():
    check_halving(workers=2)


def check_halving_with_a_module_and_a_set_up():
    Path("training.py").write_text("""
import config

def objective(state, trial):
    config.scratch[0], weight = trial.suggest_float("rate", 0.1, 0.9), 0.0
    for epoch in range(10):
        weight += config.scratch[0] * (state["goal"] - weight) / (epoch + 1)
        with open("events.txt", "a") as file:
            print("epoch", trial.number, epoch, file=file)
        trial.report(weight, epoch)
    return weight
""")
    Path("config.py").write_text("import numpy\nscratch = numpy.zeros(20000)\n")
    sys.path.insert(0, os.getcwd())
    import training

    with logged() as warnings:
        study = reitos.tune(training.objective, 7, setup=lambda: {"goal": 1},
                            study=new_study(direction="maximize"),
                            scheduler=SuccessiveHalving(min_reports=2, reduction_factor=2))
    assert not warnings
    assert study.best_params["rate"] == max(trial.params["rate"] for trial in study.trials)
    require_uninterrupted_values(study, lambda trial: training.objective({"goal": 1}, trial))


def check_what_cannot_pause_is_stopped():
    def with_a_file(trial):
        log = open(f"log{trial.number}.txt", "w")  # noqa: SIM115
        for epoch in range(4):
            print(epoch, file=log)
            trial.report(trial.suggest_float("x", 0, 1), epoch)
        return trial.params["x"]

    def with_clean_up(trial):
        try:
            for epoch in range(4):
                trial.report(trial.suggest_float("x", 0, 1), epoch)
        finally:
            note("clean-up", trial.number)
        return trial.params["x"]

    def with_a_folder(trial):
        folder = tempfile.TemporaryDirectory()
        for epoch in range(4):
            Path(folder.name, str(epoch)).touch()
            trial.report(trial.suggest_float("x", 0, 1), epoch)
        assert len(os.listdir(folder.name)) == 4
        return trial.params["x"]

    causes = {with_a_file: "paused: log: open file", with_clean_up: "clean-up", with_a_folder: "folder"}
    for objective, cause in causes.items():
        with logged() as warnings:
            study = reitos.tune(objective, 6, study=new_study(), scheduler="asha")
        (warning,) = warnings
        assert "stopped instead of paused" in warning and cause in warning, warning
        assert study.best_value == min(trial.params["x"] for trial in study.trials)
        assert in_state(study, TrialState.PRUNED)
    assert events("clean-up") == [(number,) for number in range(6)]


CURVES = [0.3, 0.3, 0.3], [0.2, 0.6, 0.7], [0.5, 0.9, 0.95], *[[0.1] * 3] * 9


def check_trials_that_share_the_best_score_do_not_take_turns():
    def objective(state, trial):
        for epoch, score in enumerate(CURVES[trial.number]):
            trial.report(score, epoch)
            if score > state.get("best", 0):
                state["best"] = score
                note("best", int(100 * score))
        return score

    Path("records.py").write_text("best = {}\n")
    sys.path.insert(0, os.getcwd())
    import records

    best = {}
    for function, setup in ((objective, dict), (lambda trial: objective(best, trial), None),
                            (lambda trial: objective(records.best, trial), None)):
        Path("events.txt").write_text("")
        with logged() as warnings:
            reitos.tune(function, 12, setup=setup, scheduler="asha", direction="maximize")
        assert events("best") == [(30,), (50,), (90,), (95,)]
        assert len(warnings) == 1 and "which trials share" in warnings[0], warnings


def run_with_best_file(name_of, write, read):
    """Each trial returns the score in its file, as one that loads its best weights would."""
    def objective(trial):
        best = trial.suggest_float("x", 0, 0.01)
        for epoch, score in enumerate(CURVES[trial.number]):
            if score > best:
                write(best := score, name_of(trial))
            trial.report(score, epoch)
        trial.set_user_attr("best", best)
        return read(name_of(trial))

    with logged() as warnings:
        study = reitos.tune(objective, 6, scheduler="pbt", direction="maximize")
    complete = in_state(study, TrialState.COMPLETE)
    assert study.best_value == 0.95 and all(trial.value == trial.user_attrs["best"] for trial in complete)
    assert not in_state(study, TrialState.FAIL)
    return " ".join(warnings)


def check_trials_never_get_the_files_of_others():
    files = lambda score, name: Path(name).write_text(str(score)), lambda name: float(Path(name).read_text())
    assert "several trials write" in run_with_best_file(lambda _: "best.txt", *files)
    assert "lack its parent's file" in run_with_best_file(lambda trial: f"best{trial.number}.txt", *files)


def check_torch_files_are_not_shared_either():
    import torch

    assert "several trials write" in run_with_best_file(lambda _: "best.pt", torch.save, torch.load)


def check_torch_environment_has_pyarrow_whose_files_are_not_shared():
    import pyarrow.parquet

    def save(score, name):
        pyarrow.parquet.write_table(pyarrow.table({"score": [score]}), name)

    def load(name):
        return pyarrow.parquet.read_table(name)["score"][0].as_py()

    assert "several trials write" in run_with_best_file(lambda _: "best.parquet", save, load)


def check_an_unknown_parameter_of_forks_is_named():
    def objective(trial):
        for epoch in range(3):
            trial.set_user_attr(f"epoch {epoch}", True)
            trial.report(trial.suggest_float("rate", 0, 1), epoch)
        return trial.params["rate"]

    with logged() as warnings:
        study = reitos.tune(objective, 3, scheduler=PopulationBasedTraining(2, parameters=["lr"]))
    assert len(warnings) == 1 and "cannot change lr" in warnings[0], warnings
    assert {"epoch 0", "reitos_parent"} <= study.trials[2].user_attrs.keys()


def check_a_savepoint_that_does_not_load_restarts_its_trial():
    class Fragile:
        def __setstate__(self, state):
            raise OSError("its device has gone")

        def __getstate__(self):
            return {"any": 1}

    def objective(trial):
        total, fragile = 0.0, Fragile()
        for epoch in range(4):
            total += trial.suggest_float("x", 0, 1)
            trial.report(total, epoch)
        return total + (fragile is None)

    study = reitos.tune(objective, 4, study=new_study(), scheduler="asha")
    assert study.best_value == sum([min(trial.params["x"] for trial in study.trials)] * 4)


def lineage(study, trial):
    """Returns the trials whose parameters were in force at each of the trial's epochs."""
    if "reitos_parent" not in trial.user_attrs:
        return [trial] * len(trial.intermediate_values)
    first = min((epoch for number, epoch in events("epoch") if number == trial.number), default=EPOCHS)
    inherited = lineage(study, study.trials[trial.user_attrs["reitos_parent"]])[:first]
    return inherited + [trial] * (len(trial.intermediate_values) - first)


def require_forks(study, replay):
    """replay(trials) trains with the parameters of one trial for each epoch, and returns the reports."""
    forks = [trial for trial in study.trials if "reitos_parent" in trial.user_attrs]
    assert any(trial.state == TrialState.COMPLETE for trial in forks)
    assert len(set(events("epoch"))) == len(events("epoch")) and not in_state(study, TrialState.RUNNING)
    for fork in forks:
        assert fork.params != study.trials[fork.user_attrs["reitos_parent"]].params
    for trial in study.trials:
        assert list(trial.intermediate_values.values()) == replay(lineage(study, trial)), trial


class Descent:
    def __init__(self, half_rate):
        self.half_rate, self.weight = half_rate, 0.0

    def step(self):
        self.weight += 2 * self.half_rate * (1 - self.weight)
        return 1 - self.weight


def check_population():
    def objective(trial):
        descent = Descent(trial.suggest_float("rate", 0.001, 0.5, log=True) / 2)
        for epoch in range(EPOCHS):
            loss = descent.step()
            note("epoch", trial.number, epoch)
            trial.report(loss, epoch)
        return loss

    def replay(trials):
        descent, losses = Descent(None), []
        for trial in trials:
            descent.half_rate = trial.params["rate"] / 2
            losses.append(descent.step())
        return losses

    with logged() as warnings:
        study = reitos.tune(objective, 12, study=new_study(), workers=2,
                            scheduler=PopulationBasedTraining(population=4, interval=2, seed=0))
    assert not warnings, warnings
    require_forks(study, replay)
    assert all((trial.number, EPOCHS - 1) in events("epoch") for trial in in_state(study, TrialState.COMPLETE))


def build_network(rate, seed):
    import torch

    torch.manual_seed(seed)
    data = torch.utils.data.TensorDataset(*(torch.tensor(part[:64]).float() for part in (DATA, TARGET)))
    model = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Dropout(0.1), torch.nn.Linear(8, 1))
    optimizer = torch.optim.Adam(model.parameters(), lr=rate)
    return model, optimizer, torch.utils.data.DataLoader(data, 16, shuffle=True)


def train_epoch(model, optimizer, loader):
    for inputs, targets in loader:
        loss = (model(inputs)[:, 0] - targets).square().mean()
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    return loss.item()


def network(trial):
    import torch

    model, optimizer, loader = build_network(trial.suggest_float("rate", 1e-4, 1e-1, log=True), trial.number)
    for epoch in range(EPOCHS):
        loss = train_epoch(model, optimizer, loader)
        note("epoch", trial.number, epoch)
        with torch.no_grad():
            trial.report(loss, epoch)
    return loss


def check_torch_halving():
    with logged() as warnings:
        study = reitos.tune(network, 15, study=new_study(), scheduler="asha")
    assert not warnings, warnings
    require_uninterrupted_values(study, network)


def check_torch_population():
    def replay(trials):
        model, optimizer, loader = build_network(trials[0].params["rate"], trials[0].number)
        losses = []
        for trial in trials:
            optimizer.param_groups[0]["lr"] = trial.params["rate"]
            losses.append(train_epoch(model, optimizer, loader))
        return losses

    with logged() as warnings:
        study = reitos.tune(network, 5, study=new_study(),
                            scheduler=PopulationBasedTraining(population=3, interval=4, seed=0))
    assert not warnings, warnings
    require_forks(study, replay)


if __name__ == "__main__":
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    globals()[f"check_{sys.argv[1]}"]()
