"""`reitos runs export`, in the run's own Python.

1. Choose the savepoint, and for a job the same one of each rank.
2. Load the variable as reitos.load() does, but on the host. The run may still be filling its GPU.
3. Take the model out of its wrappers (models.py), and join its shards (shards.py).
4. Write it beside the target under another name (formats.py), and rename that. So a failure leaves nothing.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sys
import tempfile
import warnings
from dataclasses import replace
from pathlib import Path
from typing import Any

from reitos.exporting import formats, models, shards
from reitos.loading import Source, load_from, read_log
from reitos.state.common.restored import ALL_VARIABLES
from reitos.state.pytorch import displaced
from reitos.wording.messages import message

LISTED = {models.MODULE: "model", models.OPTIMIZER: "optimizer"}
TOKENIZERS = {"transformers.PreTrainedTokenizerBase", "transformers.ProcessorMixin",
              "transformers.ImageProcessingMixin"}


def _load_all(source: Source) -> Any:
    """Returns a dict of the variables that load, with the local ones as FUNCTION.NAME."""
    with warnings.catch_warnings(record=True):  # they concern variables that the user has not asked for
        return load_from(source, ALL_VARIABLES)


def _list_models(source: Source) -> str:
    """Returns a line for each model and optimizer, and for each wrapper or trainer that stands for one."""
    lines = []
    for name, value in _load_all(source).items():
        with contextlib.suppress(ValueError):  # an Accelerator with several models
            for cls in models.classes_of(models.unwrap(value)) & LISTED.keys():
                lines.append(f"{name:24} {LISTED[cls]:10} {type(value).__name__}")
    return "\n".join(lines) or message("export-no-models")


def _write_folder(source: Source, model: Any, path: Path) -> None:
    """Writes a model with save_pretrained(), and the savepoint's tokenizer if it has exactly one."""
    if model is None:
        raise TypeError(message("export-not-pretrained"))
    model.save_pretrained(path)
    if models.classes_of(model) & {"transformers.PreTrainedModel", "peft.PeftModel"}:
        found = set()
        for value in _load_all(source).values():
            if "transformers.Trainer" in models.classes_of(value):
                value = getattr(value, "processing_class", None)  # older versions lack it
            if models.classes_of(value) & TOKENIZERS:
                found.add(value)
        if len(found) == 1:
            found.pop().save_pretrained(path)
        else:
            warnings.warn(message("export-without-tokenizer"), stacklevel=1)


def _require_new(path: str) -> None:
    if os.path.lexists(Path(path)):
        raise FileExistsError(message("runs-export-exists", path=path))


def _export(ranks: list[Source], name: str, path: str) -> str:
    """Writes a variable to a new file or folder, and returns the line that says so. `ranks` starts with 0."""
    ending = formats.read_ending(path)
    _require_new(path)
    value = shards.join(models.unwrap(load_from(source, name)) for source in ranks)
    with tempfile.TemporaryDirectory(prefix=".reitos-export-", dir=Path(path).parent) as folder:
        draft = Path(folder, f"export{ending}")
        pretrained = models.find_pretrained(value)
        if path.endswith("/") or (pretrained is not None and not ending):
            _write_folder(ranks[0], pretrained, draft)
        else:
            formats.write_file(value, name, draft)
        # safetensors makes its files private, so a colleague could not read them.
        umask = os.umask(0o077)
        os.umask(umask)
        for file in Path(folder).rglob("*.safetensors"):
            file.chmod(0o666 & ~umask)
        _require_new(path)  # it may have appeared meanwhile
        draft.rename(path)
    return message("runs-exported", name=name, path=path)


def _find_ranks(source: Source, histories: list[str], state: str) -> list[Source]:
    """Returns the savepoint of each rank, in their order. If any is missing, it returns only `source`.

    Only some ranks may have stored the last round. The one before is then used, unless `state` is "chosen".
    Raises LookupError if the run has finished without saving its final state.
    """
    saved: Any = {}  # stays empty for a notebook's latest state
    rounds = []  # the records of all members
    members = {}  # by generation and rank
    for history in histories:
        with contextlib.suppress(LookupError):  # it has no versions here
            for entry in read_log(replace(source, history=history), 10_000)["versions"]:  # all of them
                other = replace(source, history=history, version=str(entry["version"]))
                with contextlib.suppress(KeyError):  # it is no rank's savepoint
                    record = entry["autosave"]
                    if other == source:
                        saved = record
                    members[record["ranks"]["generation"], record["origin"]["rank"]] = other
                    rounds.append(record)
    if saved and state == "finished" and saved.get("counters") != "end":
        raise LookupError(message("runs-export-finished"))
    # A script that waits for ranks of its own has only the state from before their training.
    if saved and state != "chosen" and "ranks" not in saved:
        saved = max([saved, *rounds], key=lambda record: record.get("time", ""))
    for field in "generation", state != "chosen" and "follows":
        with contextlib.suppress(KeyError):
            return [members[saved["ranks"][field], rank] for rank in range(saved["ranks"]["size"])]
    return [source]


def main() -> None:
    """Takes the arguments of src/cli/commands/runs/export_variable.c. `state` is "chosen" under --from."""
    history, histories, version, state, origin, name, path, *options = sys.argv[1:]
    displaced.is_host_only = True
    os.environ.update(CUDA_VISIBLE_DEVICES="", JAX_PLATFORMS="cpu")  # for other libraries
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the draft must be removed
    source = Source(origin or history, version or None, history=history, options=options)
    if origin.endswith(".py") and version:
        source.run = {"folder": "", "script": origin}
    with warnings.catch_warnings(record=True) as notes:
        try:
            ranks = _find_ranks(source, json.loads(histories), state)
            result = _export(ranks, name, path) if name else _list_models(ranks[0])
        except LookupError as error:  # it lacks the variable or the version
            sys.exit(f"reitos runs: {error} {message('export-other-savepoints')}")
        except Exception as error:  # the value's own methods can raise anything
            sys.exit(f"reitos runs: {message('runs-export-failed', why=error)}")
    for note in notes:
        print(f"reitos runs: {note.message}", file=sys.stderr)
    print(result)
