"""Cells re-run and wrong results after an edit: `reitos repeat`, ipyflow and jupyter-cache.

Each tool runs the first notebook of an edit pair and is then given the second. A result is wrong if any
cell's output differs from that of a clean run with nbclient. Runs in build/venv-repeat-peers.
"""

import argparse
import collections
import contextlib
import shutil
import subprocess
import sys
from pathlib import Path

import nbformat
from jupyter_cache import get_cache
from jupyter_cache.base import CacheBundleIn
from jupyter_client import KernelManager
from nbclient import NotebookClient

sys.path[:0] = [str(Path(__file__).parents[3] / folder) for folder in ("tests/lib", "tools/repeat/tests")]

from cli import Cli  # noqa: E402
from edit_pairs import PAIRS  # noqa: E402

TIMEOUT_S = 120
# IPython draws its banner's tip from `random` at each kernel_info request, and clients send different numbers
# of them. With the tip on, two correct runs would start their first cell with different random numbers.
STARTUP = "get_ipython().enable_tip = False; __import__('random').seed(0)"


def make_notebook(sources):
    return nbformat.v4.new_notebook(cells=list(map(nbformat.v4.new_code_cell, sources)))


def visible(outputs):
    """Ignores standard error and the text of tracebacks."""
    return "".join(
        o.get("ename") or o.get("text") or o["data"].get("text/plain", "")
        for o in outputs
        if o.get("name") != "stderr"
    )


def outputs_of(notebook):
    return [visible(cell.outputs) for cell in notebook.cells]


def write_files(folder, files, clear=False):
    if clear:
        shutil.rmtree(folder)
        folder.mkdir()
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            (folder / name).unlink()
        else:
            (folder / name).write_text(text)


def execute(cli, sources):
    client = NotebookClient(
        make_notebook(sources),
        allow_errors=True,
        record_timing=False,
        timeout=TIMEOUT_S,
        shutdown_kernel="immediate",
    )
    return client.execute(
        cwd=cli.work, env=cli.env | {"PYTHONDONTWRITEBYTECODE": "1"}, stderr=subprocess.DEVNULL
    )


def run_jupyter_cache(cli, pair, first, clean):
    """On a miss it executes the whole notebook with nbclient, which is the clean run."""
    cache = get_cache(cli.home / "jupyter-cache")
    cache.cache_notebook_bundle(CacheBundleIn(first, "n.ipynb"), check_validity=False)
    notebook = make_notebook(pair.after)
    try:
        return 0, outputs_of(cache.merge_match_into_notebook(notebook)[1])
    except KeyError:
        return len(pair.after), outputs_of(clean)


def run_reitos(cli, pair):
    source, output = cli.home / "n.ipynb", cli.home / "out.ipynb"
    for sources, files in (pair.before, pair.files), (pair.after, pair.edits):
        write_files(cli.work, files, clear=files is pair.files)
        nbformat.write(make_notebook(sources), source)
        cli("repeat", source, "-o", output, "--cwd", cli.work, "--allow-errors", timeout=TIMEOUT_S)
    result = nbformat.read(output, 4)
    return sum(not cell.metadata.reitos.reused for cell in result.cells), outputs_of(result)


class Ipyflow:
    """Drives ipyflow's kernel over the comm that its JupyterLab extension uses."""

    def __init__(self, cli):
        self.manager = KernelManager()
        self.manager.kernel_spec.argv = [sys.executable, "-m", "ipyflow.kernel", "-f", "{connection_file}"]
        self.manager.start_kernel(
            cwd=cli.work, env=cli.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        self.client = self.manager.client()
        self.client.start_channels()
        self.client.wait_for_ready(TIMEOUT_S)
        self.cells, self.outputs = {}, {}
        self.send("comm_open", {"comm_id": "c", "target_name": "ipyflow", "data": {"interface": "jupyterlab"}})

    def close(self):
        self.client.stop_channels()
        self.manager.shutdown_kernel(now=True)

    def send(self, kind, content, metadata=None):
        request, messages = self.client.session.msg(kind, content, metadata=metadata), []
        self.client.shell_channel.send(request)
        while not messages or messages[-1]["content"].get("execution_state") != "idle":
            message = self.client.get_iopub_msg(timeout=TIMEOUT_S)
            if message["parent_header"].get("msg_id") == request["msg_id"]:
                messages.append(message)
        return messages

    def schedule(self):
        cells = {
            name: {"index": index, "content": source, "type": "code"}
            for index, (name, source) in enumerate(self.cells.items())
        }
        request = {"type": "compute_exec_schedule", "cell_metadata_by_id": cells}
        messages = self.send("comm_msg", {"comm_id": "c", "data": request})
        reply = [m["content"]["data"] for m in messages if m["msg_type"] == "comm_msg"][-1]
        assert reply["success"], reply
        return reply

    def run(self, name):
        content = {"code": self.cells[name], "silent": False, "store_history": True, "stop_on_error": False}
        messages = self.send("execute_request", content, {"cellId": name})
        self.outputs[name] = visible(
            m["content"]
            for m in messages
            if m["msg_type"] in ("stream", "error", "execute_result", "display_data")
        )
        return self.schedule()


def assign_ids(old, sources):
    """Unchanged and moved cells keep their ID, and edited cells take those that are left."""
    free, kept = dict(old), []
    for source in sources:
        kept.append(next((name for name in free if free[name] == source), None))
        free.pop(kept[-1], None)
    rest = iter(free)
    return {name or next(rest, f"new{i}"): source for i, (name, source) in enumerate(zip(kept, sources))}


def run_ipyflow(cli, pair):
    """Runs the edited and ready cells, their descendants and their stale parents, once each, in order."""
    write_files(cli.work, pair.files, clear=True)
    with contextlib.closing(Ipyflow(cli)) as kernel:
        old = kernel.cells = {f"c{i}": source for i, source in enumerate(pair.before)}
        for name in old:
            kernel.run(name)
        write_files(cli.work, pair.edits)
        kernel.cells = assign_ids(old, pair.after)
        wanted, ran = {name for name, source in kernel.cells.items() if old.get(name) != source}, set()
        schedule = kernel.schedule()
        while True:
            wanted.update(schedule["ready_cells"])
            for _ in kernel.cells:
                for name in list(wanted):
                    wanted.update(schedule["cell_children"].get(name, ()))
                    if name not in ran:
                        wanted.update(schedule["stale_parents"].get(name, ()))
            if not (pending := [name for name in kernel.cells if name in wanted - ran]):
                return len(ran), [kernel.outputs[name] for name in kernel.cells]
            ran.add(pending[0])
            schedule = kernel.run(pending[0])


def compare(pair):
    """Returns (cells run, wrong) by tool, or None if the pair does not run in this environment."""
    with contextlib.closing(Cli()) as cli:
        cli.env["REITOS_PYTHON"] = sys.executable
        write_files(cli.home, {"ipython/profile_default/startup/seed.py": STARTUP})
        write_files(cli.work, pair.files)
        first = execute(cli, pair.before)
        write_files(cli.work, pair.edits)
        clean = execute(cli, pair.after)
        if sum(any("ename" in output for output in cell.outputs) for cell in clean.cells) != pair.errors:
            return None
        results = {
            "reitos repeat": run_reitos(cli, pair),
            "ipyflow": run_ipyflow(cli, pair),
            "jupyter-cache": run_jupyter_cache(cli, pair, first, clean),
        }
    return {tool: (count, outputs != outputs_of(clean)) for tool, (count, outputs) in results.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--every", type=int, default=10, metavar="N", help="use every N-th pair (default: 10)")
    ran, wrong, sizes = collections.Counter(), collections.Counter(), []
    for name, pair in list(PAIRS.items())[:: parser.parse_args().every]:
        if (results := compare(pair)) is None:
            print(f"{name}: skipped, because its clean run fails in this environment")
            continue
        sizes.append(len(pair.after))
        for tool, (count, is_wrong) in results.items():
            ran[tool] += count
            wrong[tool] += is_wrong
        print(
            f"{name}:",
            ", ".join(f"{tool} {n}{' WRONG' * bad}" for tool, (n, bad) in results.items()),
            flush=True,
        )
    print(f"\n| Tool | Cells re-run, of {sum(sizes)} | Wrong notebooks, of {len(sizes)} |\n|---|---|---|")
    for tool, count in ran.items():
        print(f"| {tool} | {count} ({count / sum(sizes):.0%}) | {wrong[tool]} |")
    return bool(wrong["reitos repeat"])


if __name__ == "__main__":
    sys.exit(main())
