"""How many of the functions that a change really affects are among the first 20 of `reitos impact`.

Each of ten changes appends a character to what one function returns, in impact_site.py or in a copy of Mistune
or Jinja. A function really changed if its arguments or results differ from those of the unchanged program, in
which they are the same in two runs. Writes build/bench-impact-ranking.json.
"""

import ast
import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import jinja2
import mistune

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from cli import BUILD
from tracing import Tracing

TOP = 20
PROGRAM = "impact_site.py"
STAGES = "publish", "convert", "render"  # in the order in which their processes start
CHANGES = [(PROGRAM, "write_article"), (PROGRAM, "make_title"), ("mistune/util.py", "escape_url"),
           ("mistune/renderers/html.py", "emphasis"), ("mistune/renderers/html.py", "heading"),
           ("mistune/renderers/html.py", "block_code"), ("mistune/renderers/html.py", "list_item"),
           ("jinja2/filters.py", "do_upper"), ("jinja2/filters.py", "do_striptags"),
           ("jinja2/filters.py", "do_truncate")]


def inject(source, name):
    """Keeps all line numbers."""
    [function] = (node for node in ast.walk(ast.parse(source))
                  if isinstance(node, ast.FunctionDef) and node.name == name)
    lines = source.splitlines(keepends=True)
    for value in (node.value for node in ast.walk(function) if isinstance(node, ast.Return)):
        line = lines[value.end_lineno - 1]
        lines[value.end_lineno - 1] = line[:value.end_col_offset] + b' + "x"' + line[value.end_col_offset:]
    return b"".join(lines)


def read_values(cli):
    """{(stage, function): digest}"""
    folder = cli.work / "values"
    folder.mkdir(exist_ok=True)
    subprocess.run([sys.executable, PROGRAM], cwd=cli.work, env={**cli.env, "VALUES": str(folder)}, check=True,
                   stdout=subprocess.DEVNULL, timeout=300)
    return {(stage, key): digest for stage in STAGES
            for key, digest in json.loads((folder / stage).read_text()).items()}


def list_affected(cli, query):
    """{(stage, function): rank}, in order of process and first entry; and the number of functions recorded."""
    processes = cli.impact(query)["processes"]
    return {(stage, f"{os.path.relpath(f['file'], cli.work)}:{f['line']}:{f['name'].rpartition('.')[2]}"):
            f["rank"] for stage, process in zip(STAGES, processes, strict=True)
            for f in process["functions"]}, sum(process["recorded"] for process in processes)


def measure_change(cli, stable, path, name):
    source = (cli.work / path).read_bytes()
    (cli.work / path).write_bytes(inject(source, name))
    values = read_values(cli)
    (cli.work / path).write_bytes(source)
    changed = {key for key, digest in stable.items() if values.get(key) != digest}
    affected, recorded = list_affected(cli, f"{path}:{name}")
    assert changed and changed <= affected.keys(), changed - affected.keys()
    result = {"change": name, "recorded": recorded, "affected": len(affected), "changed": len(changed),
              "in_top": sum(affected[key] <= TOP for key in changed),
              "in_top_unranked": len(changed.intersection(list(affected)[:TOP]))}
    print("{change}: {affected} of {recorded} affected; {changed} really changed, {in_top} of them in the "
          "first 20 ({in_top_unranked} without ranking)".format(**result))
    return result


def main():
    with closing(Tracing()) as cli:
        cli.env["PYTHONHASHSEED"] = "0"
        shutil.copy(Path(__file__).with_name(PROGRAM), cli.work)
        for package in jinja2, mistune:
            shutil.copytree(Path(package.__file__).parent, cli.work / package.__name__,
                            ignore=shutil.ignore_patterns("__pycache__"))
        cli.trace(sys.executable, PROGRAM)
        stable = dict(read_values(cli).items() & read_values(cli).items())
        results = [measure_change(cli, stable, *change) for change in CHANGES]
    changed, found, unranked = (sum(result[key] for result in results)
                                for key in ("changed", "in_top", "in_top_unranked"))
    possible = sum(min(TOP, result["changed"]) for result in results)
    print(f"In the first {TOP}: {found} of {changed} functions that really changed (at most {possible} fit; "
          f"{unranked} without ranking)")
    (BUILD / "bench-impact-ranking.json").write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
