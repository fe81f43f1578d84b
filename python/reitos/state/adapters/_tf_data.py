"""tf.data. A data set is saved as its graph, and an iterator as TensorFlow's checkpoint of it.

Neither tells how often shuffle() has reshuffled. Each shuffle therefore shares its seed generator with a tiny
data set (Seeds), whose iterator can read and set the generator at any time. A graph names resources and
functions of its process, so a restore replaces those names.

A pipeline that calls Python is not saved. One with other state, such as seeded random operations, is inexact.
Stored states name the restore_ functions.
"""

from __future__ import annotations

import functools
import importlib
import os
import re
import weakref
import zlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from reitos.adapters import Unsaveable
from reitos.patches.patching import Patch
from reitos.state.common.saved_as import AS_REDUCE, How
from reitos.state.objects import findings, round_trip
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

DATA_MAX = 1 << 30  # bytes of tensors in a pipeline; a graph is copied, and cannot exceed 2 GiB
IGNORE_EXTERNAL_STATE = 1
FUNCTION_PREFIX = re.compile(rb"__(inference|r[0-9a-f]{8})_")
CALLS_PYTHON = {"PyFunc", "PyFuncStateless", "EagerPyFunc"}

_seeds: weakref.WeakValueDictionary[str, Seeds] = weakref.WeakValueDictionary()  # by the name of the resource


def _tf(module: str = "") -> Any:
    return importlib.import_module("tensorflow" + module)


def _export(variant: Any) -> bytes:
    graph: bytes = _tf().raw_ops.DatasetToGraphV2(input_dataset=variant, strip_device_assignment=True,
                                                  external_state_policy=IGNORE_EXTERNAL_STATE).numpy()
    if not graph:
        raise Unsaveable(stored_reason("unsaved-pipeline-too-large"))
    return graph


def _parse(graph: bytes) -> Any:
    return _tf().compat.v1.GraphDef.FromString(graph)


def _handles(graph: Any) -> Iterator[tuple[Any, str]]:
    """The constants that stand for a resource, with its name."""
    for node in graph.node:
        if node.op == "Const" and node.attr["dtype"].type == _tf().resource.as_datatype_enum:
            yield node, node.attr["value"].tensor.resource_handle_val[0].name


def _read(resource: Any) -> bytes:
    state = _tf().raw_ops.SerializeIterator(resource_handle=resource,
                                            external_state_policy=IGNORE_EXTERNAL_STATE)
    return bytes(_tf().io.serialize_tensor(state).numpy())


def _write(resource: Any, state: bytes) -> None:
    tf = _tf()
    tf.raw_ops.DeserializeIterator(resource_handle=resource, serialized=tf.io.parse_tensor(state, tf.variant))


def _probe(seed: int, seed2: int, reshuffles: bool) -> tuple[Any, Any]:
    """A shuffled data set of one number, and an iterator over it."""
    ops, kind = _tf().raw_ops, {"output_types": [_tf().int64], "output_shapes": [[]]}
    dataset = ops.ShuffleDatasetV3(
        input_dataset=ops.RangeDataset(start=0, stop=1, step=1, **kind), buffer_size=1, seed=seed, seed2=seed2,
        seed_generator=ops.DummySeedGenerator(), reshuffle_each_iteration=reshuffles, **kind)
    iterator = ops.AnonymousIteratorV3(**kind)
    ops.MakeIterator(dataset=dataset, iterator=iterator)
    return dataset, iterator


def _before_first_draw(state: bytes) -> bytes:
    """A new probe has drawn from the generator, but not from its own sequence. Exchanges the two counts."""
    shared, own = b"epoch_num_random_samples", b"num_random_samples"
    changed, count = re.subn(shared + b"|" + own, lambda key: own if key[0] == shared else shared, state)
    if count != 2:
        raise Unsaveable(stored_reason("unsaved-shuffle-unknown"))
    return changed


class Seeds:
    """Owns the seed generator of one shuffle()."""

    def __init__(self, seed: int, seed2: int, reshuffles: bool) -> None:
        self._arguments = seed, seed2, reshuffles
        self._dataset, self.iterator = _probe(*self._arguments)
        _write(self.iterator, _before_first_draw(_read(self.iterator)))
        [(node, name)] = _handles(_parse(_export(self._dataset)))
        self.handle = node.attr["value"].tensor
        _seeds[name] = self

    def __reduce__(self) -> tuple[Any, ...]:
        return restore_seeds, (self._arguments, _read(self.iterator))


def restore_seeds(arguments: tuple[int, int, bool], state: bytes) -> Seeds:
    with _tf().device("CPU"):
        seeds = Seeds(*arguments)
        _write(seeds.iterator, state)
    return seeds


def _share_seeds(named: dict[str, Any]) -> tuple[Seeds | None, dict[str, Any]]:
    """Returns the generator for a call of shuffle_dataset_v3(), and the call's arguments with it."""
    tf = _tf()
    if not tf.executing_eagerly() or "seed" not in named:
        return None, named
    pair = int(named["seed"]), int(named["seed2"])
    if pair == (0, 0):  # TensorFlow would choose them, and a restore would then split the data differently
        pair = int.from_bytes(os.urandom(7), "little"), 1
    try:
        with tf.device("CPU"):
            seeds = Seeds(*pair, named.get("reshuffle_each_iteration") is not False)
            handle = tf.io.parse_tensor(seeds.handle.SerializeToString(), tf.resource)
    except (Unsaveable, ValueError, tf.errors.OpError):  # a save reports the generator that it cannot read
        return None, named
    return seeds, {**named, "seed": pair[0], "seed2": pair[1], "seed_generator": handle}


def watch_shuffles(patch: Patch, operations: Any) -> None:
    plain = operations.shuffle_dataset_v3

    @functools.wraps(plain)
    def shuffle(*args: Any, **named: Any) -> Any:
        seeds = None
        with patch.recording():  # a save refuses a shuffle without Seeds
            seeds, named = _share_seeds(named)
        variant = plain(*args, **named)
        if seeds is not None:
            variant._reitos_seeds = [seeds]
        return variant

    patch.replace(operations, "shuffle_dataset_v3", shuffle)


def _nodes(graph: Any) -> list[Any]:
    return [*graph.node, *(node for function in graph.library.function for node in function.node_def)]


def draws_seeded_numbers(graph: Any) -> bool:
    """Such an operation starts its sequence again in a new process."""
    return any("seed2" in node.attr and (node.attr["seed"].i or node.attr["seed2"].i) for node in _nodes(graph))


def _caches_shuffled(graph: Any) -> bool:
    shuffled: set[str] = set()
    for node in graph.node:  # inputs come first
        if node.op.startswith("Shuffle") or not shuffled.isdisjoint(node.input):
            shuffled.add(node.name)
    return any(node.op.startswith("Cache") and node.name in shuffled for node in graph.node)


def _find_loss(graph: Any) -> str:
    operations = {node.op for node in _nodes(graph)}
    if not operations.isdisjoint(CALLS_PYTHON):
        raise Unsaveable(stored_reason("unsaved-pipeline-calls-python"))
    if draws_seeded_numbers(graph):
        return "restarts its random operations"
    if any(operation.startswith(("VarHandleOp", "MutableHashTable")) for operation in operations):
        return "gets its own copy of the variables that it uses"
    return "fills its cache in another order" * _caches_shuffled(graph)


def _stages(dataset: Any) -> list[Any]:
    stages = [dataset]
    for stage in stages:
        stages += [source for source in stage._inputs() if source not in stages]
    return stages


def save_dataset(save: Handlers, dataset: Any) -> How:
    tensors = [tensor for stage in _stages(dataset) for tensor in getattr(stage, "_tensors", ())]
    if sum(tensor.shape.num_elements() * tensor.dtype.size for tensor in tensors) > DATA_MAX:
        raise Unsaveable(stored_reason("unsaved-pipeline-tensors"))
    exported = _export(dataset._variant_tensor)
    graph, seeds = _parse(exported), {}
    for _, name in _handles(graph):
        if name in _seeds:
            seeds[name] = _seeds[name]
        elif "MemoryCache" not in name:
            raise Unsaveable(stored_reason("unsaved-pipeline-resource", name=name))
    if loss := _find_loss(graph):
        findings.report_inexact(dataset, loss)
    public = {name: value for name, value in vars(dataset).items() if not name.startswith("_")}
    arguments = type(dataset).__name__, exported, dataset.element_spec, seeds, save.variable, loss
    return AS_REDUCE, (restore_dataset, arguments, public or None)


@functools.cache
def _class_named(name: str) -> type:
    base = _tf(".python.data.ops.dataset_ops")._VariantDataset
    return type(name, (base,), {"__module__": base.__module__})


def restore_dataset(kind: str, exported: bytes, spec: Any, seeds: dict[str, Seeds], variable: str,
                    loss: str) -> Any:
    graph, salt = _parse(exported), os.urandom(4)
    for node, name in list(_handles(graph)):
        if name in seeds:
            node.attr["value"].tensor.CopyFrom(seeds[name].handle)
        else:
            node.op = "DummyMemoryCache"
            node.ClearField("attr")
    for part in graph.library, *(node for node in graph.node if node.op != "Const"):
        renamed = FUNCTION_PREFIX.sub(lambda old: b"__r%08x_" % zlib.crc32(salt + old[0]),
                                      part.SerializeToString())
        part.ParseFromString(renamed)
    with _tf().device("CPU"):
        variant = _tf().raw_ops.DatasetFromGraph(graph_def=graph.SerializeToString())
    variant._reitos_seeds = list(seeds.values())
    if loss:
        round_trip.note_loss(variable, f"a tf.data pipeline {loss}")
    return _class_named(kind)(variant, spec)


def graph_of(dataset: Any) -> Any:
    """Returns a copy of the data set's GraphDef, in which each node follows its inputs."""
    return _parse(_export(dataset._variant_tensor))


def with_graph(dataset: Any, graph: Any) -> Any:
    """Returns a data set for a changed result of graph_of(). It shares the old one's seed generators."""
    seeds = {name: _seeds[name] for _, name in _handles(graph) if name in _seeds}
    new = restore_dataset(type(dataset).__name__, graph.SerializeToString(), dataset.element_spec, seeds,
                          variable="", loss="")
    vars(new).update({name: value for name, value in vars(dataset).items() if not name.startswith("_")})
    return new


def reduce_iterator(iterator: Any) -> tuple[Any, ...]:
    if not hasattr(iterator, "_dataset"):
        raise Unsaveable(stored_reason("unsaved-traced-iterator"))
    return restore_iterator, (iterator._dataset, Checkpoint(iterator._iterator_resource))


class Checkpoint:
    """Is restored as bytes. Reading waits for the pipeline's threads, so the data set is examined first."""

    def __init__(self, resource: Any) -> None:
        self._resource = resource

    def __reduce__(self) -> tuple[Any, ...]:
        return bytes, (_read(self._resource),)


def restore_iterator(dataset: Any, state: bytes) -> Any:
    with _tf().device("CPU"):
        before = [(seeds.iterator, _read(seeds.iterator)) for seeds in dataset._variant_tensor._reitos_seeds]
        iterator = iter(dataset)
        _write(iterator._iterator_resource, state)
        for resource, drawn in before:  # creating the iterator has reshuffled
            _write(resource, drawn)
    return iterator
