"""Describes the outcome of a training, without times and measurements. Kernels import this file."""

import csv
import io
import json
import os
import re
import struct
import urllib.request
import zipfile
import zlib
from pathlib import Path

MEASURED = re.compile(r"time|per_sec|DeviceStats|^keras$")  # the last has the id() of objects
NOT_COMPARED = re.compile(r"\.ipynb|after-savepoint|^(wandb|mlruns)")  # trackers are read through their API


def digest(arrays):
    return zlib.crc32(b"".join(array.tobytes() for array in arrays))


def of_tensors(state):
    return digest(tensor.detach().cpu().numpy() for _, tensor in sorted(state.items()))


def _unmeasured(value):
    if isinstance(value, dict):
        return {key: bool(part) if MEASURED.search(str(key)) else _unmeasured(part)
                for key, part in value.items()}
    if isinstance(value, list):
        return [_unmeasured(part) for part in value]
    return value


def _sort_hyperparameters(plugin):
    """Protobuf orders a map differently in each process."""
    from tensorboard.plugins.hparams.plugin_data_pb2 import HParamsPluginData

    if plugin.plugin_name == "hparams":
        plugin.content = HParamsPluginData.FromString(plugin.content).SerializeToString(deterministic=True)


def _events(data):
    from tensorboard.compat.proto.event_pb2 import Event

    at = 0
    while at < len(data):
        [size] = struct.unpack_from("<Q", data, at)
        event = Event.FromString(data[at + 12:at + 12 + size])
        at += size + 16
        for value in event.summary.value:
            _sort_hyperparameters(value.metadata.plugin_data)
            content = None if MEASURED.search(value.tag) else zlib.crc32(value.SerializeToString())
            yield f"{value.tag} {event.step} {content}"


def _hdf5(file):
    import h5py

    arrays = []
    with h5py.File(file) as root:
        root.visititems(lambda _, node: arrays.append(node[()]) if isinstance(node, h5py.Dataset) else None)
    return digest(arrays)


def _content(path):
    if path.suffix == ".csv":
        return _unmeasured(list(csv.DictReader(path.read_text().splitlines())))
    if path.suffix == ".json":
        return _unmeasured(json.loads(path.read_text()))
    if path.suffix == ".h5":
        return _hdf5(path)
    if path.suffix == ".keras":
        return _hdf5(io.BytesIO(zipfile.ZipFile(path).read("model.weights.h5")))
    if path.suffix == ".ckpt":
        import torch

        saved = torch.load(path, weights_only=False)
        return saved["global_step"], of_tensors(saved["state_dict"])
    if path.suffix in (".safetensors", ".yaml"):
        return zlib.crc32(path.read_bytes())
    return path.stat().st_size > 0


def _files():
    """A continued writer starts a new event file, so those of a folder count as one."""
    found = {}
    for path in sorted(Path().rglob("*")):
        name = re.sub(r"runs/[^/]+", "runs/DATE", str(path))
        if not path.is_file() or NOT_COMPARED.search(name):
            continue
        if "tfevents" in name:
            key = os.path.dirname(name) + "/events"
            found[key] = sorted([*found.get(key, []), *_events(path.read_bytes())])
        else:
            found[name] = _content(path)
    return found


def mlflow_history(uri):
    """Sorted by step, because the Trainer logs asynchronously."""
    import mlflow

    client = mlflow.MlflowClient(uri)
    [run] = client.search_runs([each.experiment_id for each in client.search_experiments()])
    metrics = {key: sorted((each.step, each.value) for each in client.get_metric_history(run.info.run_id, key))
               for key in run.data.metrics}
    return {"status": run.info.status, **metrics}


def uploads():
    with urllib.request.urlopen(os.environ["SERVICE_URL"] + "/uploads") as reply:
        return json.load(reply)


def report(used, **results):
    """`used`: the callbacks, loggers and data sources that took part."""
    classes = sorted({base.__name__ for each in used for base in type(each).__mro__})
    print(json.dumps({"used": classes, "results": {**_unmeasured(results), "files": _files()}}))
