"""Compares REITOS with plain Python on real code. Prints a table, and exits with 1 on a silent difference."""

import argparse
import os
import re
import statistics
import sys
import time
from collections import Counter
from pathlib import Path

TESTS = Path(__file__).resolve().parents[3]
sys.path[:1] = [str(TESTS / "lib"), str(TESTS / "system/differential")]

from drivers import REBUILD, RESTORE, WAYS, ReitosServer  # noqa: E402
from verdicts import Verdict  # noqa: E402

from real_code import notebook_runs, sample_runs  # noqa: E402
from real_code.docstring_runs import compare_library  # noqa: E402
from real_code.libraries import LIBRARIES, ML_PYTHON, Library, install_pinned  # noqa: E402
from real_code.runs import COMPLETE, SILENT, explain, packages_of  # noqa: E402
from real_code.samples import read_sample  # noqa: E402


def print_row(*cells):
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def print_header(*titles):
    print_row(*titles)
    print("|---" * len(titles) + "|")


def print_totals(outcomes):
    counts = "; ".join(f"{count} {outcome}" for outcome, count in Counter(outcomes).most_common())
    print(f"\nOf {len(outcomes)} notebooks: {counts}")


def report(args, verdict, text):
    if verdict is Verdict.SILENT or (args.verbose and verdict is Verdict.NOTICED):
        print(text, file=sys.stderr)


def compare_notebooks(args):
    paths = notebook_runs.find_notebooks(args.paths)
    if not paths:
        sys.exit("No notebooks were found. Name .ipynb files or folders that hold some.")
    print_header("Notebook", "Cells", "Errors on ipykernel", "Varying", "Undisturbed", "Disturbed",
                 "CPU s, ipykernel / REITOS", "Peak MiB, ipykernel / REITOS")
    outcomes, cpu, memory = [], [], []
    with ReitosServer(args.python, notebook_runs.kernel_environment()) as server:
        for path in paths:
            faults = notebook_runs.choose_faults(path, args.seed)
            runs = notebook_runs.plain_runs(args.python, path, args.cache)
            result = notebook_runs.compare_notebook(server, runs, path, faults)
            plain, ours = result.plain, result.undisturbed
            for title, run, comparison in (("undisturbed", ours, result.when_undisturbed),
                                           (faults, result.disturbed, result.when_disturbed)):
                outcomes.append(comparison.outcome)
                if outcomes[-1] == SILENT or (args.verbose and outcomes[-1] != COMPLETE):
                    print(explain(f"{path.name}, {title}", comparison, run, result.cells), file=sys.stderr)
            print_row(path.stem, len(result.cells), len(plain.failed), len(result.when_disturbed.varying),
                      *outcomes[-2:],
                      f"{plain.cpu_seconds:.2f} / {ours.cpu_seconds:.2f}",
                      f"{plain.peak_bytes >> 20} / {ours.peak_bytes >> 20}")
            cpu.append(ours.cpu_seconds / plain.cpu_seconds)
            memory.append(ours.peak_bytes / plain.peak_bytes)
    print_totals(outcomes[1::2])
    print(f"Median ratios: CPU {statistics.median(cpu):.2f}, peak memory {statistics.median(memory):.2f}")
    return SILENT in outcomes


def show_plain_errors(notebook, plain):
    run = plain.at_least(1)[0]
    print(f"{notebook.name}: {len(run.failed)} of {len(notebook.cells)} cells fail on ipykernel", flush=True)
    for number in run.failed:
        print(f"[{number}] {notebook.cells[number].strip()[:200]}\n    {run.outputs[number][-300:]}")


def compare_listed(args, notebook, plain):
    """Prints a row, and returns the outcome."""
    started, place = time.monotonic(), None if args.undisturbed else notebook.place_of_kill(args.seed)
    try:
        result = sample_runs.compare_notebook(args.python, notebook, plain, place, args.way)
    except sample_runs.NotContinued as error:
        outcome, reason = error.args
        details, figures = f"== {outcome}: {notebook.name}\n{reason}", [""] * 3
    else:
        comparison = result.comparison
        outcome = ", ".join(filter(None, [result.training, comparison.outcome]))
        details = explain(notebook.name, comparison, result.run, notebook.cells, limit=12)
        figures = len(plain.at_least(1)[0].failed), len(comparison.varying), len(comparison.reported)
    if args.verbose or not outcome.endswith(COMPLETE):
        print(details, file=sys.stderr, flush=True)
    print_row(notebook.name, notebook.repository, len(notebook.cells), place, outcome, *figures,
              round(time.monotonic() - started))
    return outcome


def compare_sample(args):
    notebooks = [each for each in read_sample(args.file) if re.search(args.only, each.name)]
    if not notebooks:
        sys.exit(f"No notebook's name matches {args.only}.")
    if args.way == REBUILD:  # the others are killed between cells
        notebooks = [each for each in notebooks if each.train]
    if not notebooks:
        sys.exit("Only a notebook with the key `train` can be rebuilt.")
    runs = [(each, sample_runs.plain_runs(args.python, each, args.cache)) for each in notebooks]
    if args.plain:
        for notebook, plain in runs:
            show_plain_errors(notebook, plain)
        return False
    print_header("Notebook", "Repository", "Cells", "Killed at", "Outcome", "Errors on ipykernel", "Varying",
                 "Reported", "Seconds")
    outcomes = [compare_listed(args, notebook, plain) for notebook, plain in runs]
    print_totals(outcomes)
    return any(outcome.endswith(SILENT) for outcome in outcomes)


def compare_docstrings(args):
    path = install_pinned() if args.python == ML_PYTHON else ""
    print_header("Library", "Version", "Examples", "Docstrings", "Equal", "With a notice", "Silent", "Varying",
                 "Skipped")
    failed = False
    for name in args.libraries or LIBRARIES:
        library = LIBRARIES.get(name, Library(name, prelude=f"import {name}; from {name} import *"))
        tally = compare_library(library, args.python, args.examples, path=path, seed=args.seed, only=args.only,
                                cache=args.cache)
        for verdict, text in tally.reports:
            report(args, verdict, text)
        print_row(name, packages_of(args.python, path).get(name, ""), tally.examples, tally.verdicts.total(),
                  *(tally.verdicts[verdict] for verdict in (Verdict.EQUAL, Verdict.NOTICED, Verdict.SILENT)),
                  tally.varying, tally.skipped)
        failed |= tally.verdicts[Verdict.SILENT] > 0
    return failed


def main():
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("--python", type=os.path.abspath, default=ML_PYTHON, help="needs ipykernel and NumPy")
    common.add_argument("--seed", type=int, default=0, help="selects the docstrings or the places of faults")
    common.add_argument("--cache", type=Path, help="a folder for plain runs; empty it if data files change")
    common.add_argument("-v", "--verbose", action="store_true", help="also show differences with a notice")
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_subparsers(required=True, dest="mode")
    notebooks = modes.add_parser("notebooks", parents=[common])
    notebooks.add_argument("paths", nargs="+", type=Path, help="each notebook runs in a copy of its folder")
    notebooks.set_defaults(run=compare_notebooks)
    sample = modes.add_parser("sample", parents=[common])
    sample.add_argument("file", type=Path, help="a list of notebooks in TOML")
    sample.add_argument("--only", default="", help="a regular expression for the notebooks' names")
    sample.add_argument("--plain", action="store_true", help="only show the cells that fail on ipykernel")
    sample.add_argument("--undisturbed", action="store_true", help="do not kill the kernel")
    sample.add_argument("--way", choices=WAYS, default=RESTORE, help="in which a training continues")
    sample.set_defaults(run=compare_sample)
    docstrings = modes.add_parser("docstrings", parents=[common])
    docstrings.add_argument("libraries", nargs="*", help=f"any module; by default {', '.join(LIBRARIES)}")
    docstrings.add_argument("--examples", type=int, default=275, help="statements per library")
    docstrings.add_argument("--only", default="", help="a regular expression for the documented names")
    docstrings.set_defaults(run=compare_docstrings)
    args = parser.parse_args()
    return args.run(args)


if __name__ == "__main__":
    sys.exit(main())
