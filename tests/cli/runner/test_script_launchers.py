"""A script continues under the libraries that read its options and call its main()."""

import os
import signal

import both_ways
import pytest
from cli import REPO, Cli
from long_cells import CUES, install_cues
from verification_lines import other_lines

LOOP = """
    for step in range(6):
        logging.info("step %d", step)
        print("step", step)
        save_if(step == 2); kill_if(step == 4)
"""
FLAGS = f"""
import logging, options
{CUES}
def main():{LOOP}
    print(options.FLAGS.read("rate"))
options.FLAGS.parse()
(lambda: main())()
"""
# As absl.flags does, it stores its private attributes without name mangling.
OPTIONS = """
class Values:
    def __init__(self):
        self.__dict__["__parsed"] = False

    def parse(self):
        self.__dict__["__parsed"] = True

    def read(self, name):
        return name, self.__dict__["__parsed"]

FLAGS = Values()
"""
SETTINGS = """
import numpy as np
class Node(dict):
    def __init__(self):
        vars(self).update(__deprecated_keys__=set())  # as in yacs
config, totals = Node(), {"sums": np.zeros(2)}
def describe():
    return config["folder"], totals["sums"].tolist(), totals["seed"]
"""
SEEDS = f"""
import settings
from settings import config, totals
{CUES}
for seed in range(2):
    config["folder"], totals["seed"] = f"results/{{seed}}", seed
    for step in range(6):
        totals["sums"][seed] += step + seed
        save_if(step == 2); kill_if(step == 4)
    print(*settings.describe())
"""
ABSL = f"""
from absl import app, flags, logging
{CUES}
RATE = flags.DEFINE_float("rate", 1, "")
flags.DEFINE_list("layers", "a,b", "")
def main(argv):{LOOP}
    print(RATE.value, flags.FLAGS.layers, argv[1:])
app.run(main)
"""
GIN = f"""
import gin, logging
{CUES}
@gin.configurable
def rate(value=1):
    return value
@gin.configurable
def main(size=0):{LOOP}
    print(size, rate(), gin.current_scope())
gin.parse_config(["a/rate.value = 3", "main.size = 4"])
with gin.config_scope("a"):
    main()
"""
HYDRA = f"""
import hydra, logging, os
from hydra.core.hydra_config import HydraConfig
from omegaconf import OmegaConf
{CUES}
OmegaConf.register_new_resolver("twice", lambda x: 2 * x)
def places(config):
    return HydraConfig.get().runtime.output_dir, os.getcwd(), config.stamp
@hydra.main(version_base=None, config_path=".", config_name="config")
def main(config):
    first = places(config){LOOP}
    with open(first[0] + "/train.log") as log:
        print(first == places(config), hydra.utils.instantiate(config.part), len(log.readlines()))
main()
"""
CONFIG = """
rate: 1
stamp: ${now:%H%M%S%f}
part: {_target_: fractions.Fraction, numerator: "${twice:${rate}}"}
"""


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    yield made
    made.close()


def continued_lines(cli, text, *arguments):
    (cli.work / "train.py").write_text(text)
    command = "run", "train.py", "--resume", "--", *arguments
    cli(*command, rc=-signal.SIGKILL)
    done = cli(*command)
    notices = [line for line in other_lines(done.err.splitlines()) if line.startswith("reitos:")]
    [notice] = notices
    assert notice.startswith("reitos: Continuing") and ("set-up ran again" in notice) == bool(both_ways.forced)
    return [line for line in done.out.splitlines() if not line.startswith("[")]  # Hydra's log


def test_attributes_that_start_with_two_underscores_are_state(cli):
    (cli.home / "site-packages/options.py").write_text(OPTIONS)
    assert continued_lines(cli, FLAGS) == ["step 3", "step 4", "step 5", "('rate', True)"]


def test_configuration_of_a_library_stays_the_scripts_too(cli):
    (cli.home / "site-packages/settings.py").write_text(SETTINGS)
    assert continued_lines(cli, SEEDS) == ["results/0 [15.0, 0.0] 0", "results/1 [15.0, 21.0] 1"]


@pytest.mark.parametrize("text, arguments, results", [
    (ABSL, ["--rate=2", "x"], ["2.0 ['a', 'b'] ['x']"]),
    (GIN, [], ["4 3 ['a']"]),
    (HYDRA, ["rate=2", "hydra.job.chdir=True"], ["True 4 6"]),
    (HYDRA, ["--multirun", "rate=2,3"], ["True 4 6", *(f"step {step}" for step in range(6)), "True 6 6"]),
], ids=["absl", "gin", "hydra", "multirun"])
def test_main_under_a_library(cli, text, arguments, results):
    if both_ways.forced and "--multirun" in arguments:
        pytest.xfail("a set-up that ends before the loop of jobs lacks the running job's log handler")
    [packages] = (REPO / "build/venv-launchers").glob("lib/*/site-packages")
    cli.env["PYTHONPATH"] += os.pathsep + str(packages)
    (cli.work / "config.yaml").write_text(CONFIG)
    assert continued_lines(cli, text, *arguments) == ["step 3", "step 4", "step 5", *results]
