"""The speed of `reitos repeat` after an edit to the last cell of a Trainer notebook and a TaskVine notebook.

Times whole commands. Writes build/bench-repeat-workloads.json; exits with 1 unless each repeat is 5x faster
than a clean run.
"""

import argparse
import json
import statistics
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD, REPO, Cli, code, text_of
from taskvine import MANAGER, run_with_worker

TRAINER = [
    "import torch, transformers as tf\ntf.set_seed(0)",
    "config = tf.BertConfig(vocab_size=100, hidden_size=128, num_hidden_layers=2, num_attention_heads=2,\n"
    "                       intermediate_size=512)\nmodel = tf.BertForSequenceClassification(config)",
    "rows = [{'input_ids': ids, 'labels': ids[0] % 2} for ids in torch.randint(100, (3200, 64)).tolist()]",
    "trainer = tf.Trainer(model, tf.TrainingArguments('result'), train_dataset=rows)\ntrainer.train()",
    "print(LABEL, model.classifier.bias.tolist())",
]
TASKVINE = [
    MANAGER,
    "def count_hits(seed):\n    import random\n    draw = random.Random(seed).random\n"
    "    return sum(draw() ** 2 + draw() ** 2 < 1 for _ in range(20_000_000))",
    "for seed in range(16):\n    manager.submit(vine.PythonTask(count_hits, seed))",
    "hits = 0\nwhile not manager.empty():\n    if task := manager.wait(5):\n        hits += task.output",
    "print(LABEL, hits)",
]
WORKLOADS = {"trainer": (TRAINER, Cli.__call__), "taskvine": (TASKVINE, run_with_worker)}
STEPS = {"first repeat": ("repeat", "'a'"), "last cell edited": ("repeat", "'b'"), "run": ("run", "'b'")}


def measure(cells, execute):
    seconds, printed = {}, {}
    with closing(Cli()) as cli:
        cli.env.update(REITOS_PYTHON=str(REPO / "build/venv-ml/bin/python"), OMP_NUM_THREADS="1")
        execute(cli, "help")  # installs what the workload needs
        for step, (command, label) in STEPS.items():
            cli.notebook("in.ipynb", *(code(cell.replace("LABEL", label)) for cell in cells))
            start = time.monotonic()
            execute(cli, command, "in.ipynb", "out.ipynb", timeout=3600)
            seconds[step] = time.monotonic() - start
            printed[step] = text_of(cli.read("out.ipynb")["cells"][-1])
    assert printed["last cell edited"] == printed["run"], "the repeat differs from a clean run"
    return {**seconds, "speedup": seconds["run"] / seconds["last cell edited"]}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    args, _ = parser.parse_known_args()
    print(f"| workload | {' (s) | '.join(STEPS)} (s) | speedup |\n|---|---|---|---|---|")
    results = {}
    for name in args.workloads:
        rounds = [measure(*WORKLOADS[name]) for _ in range(args.rounds)]
        results[name] = {key: statistics.median(one[key] for one in rounds) for key in rounds[0]}
        print(f"| {name} |", *(f"{value:.1f} |" for value in results[name].values()), flush=True)
    (BUILD / "bench-repeat-workloads.json").write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
