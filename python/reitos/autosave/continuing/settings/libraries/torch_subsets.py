"""Keeps the members of a split that PyTorch describes by indices, as random_split() does."""

from __future__ import annotations

from typing import Any

from reitos.autosave.continuing.comparing import digests, kinds, outline
from reitos.autosave.continuing.settings import samples
from reitos.autosave.continuing.settings.edit import Edit, State
from reitos.wording.messages import message


def _selections(edit: Edit) -> list[tuple[Any, Any]]:
    """Returns each object that selects samples by their `indices`, with its data set. Inner ones come first."""
    def depth(dataset: Any) -> int:
        return 1 + depth(dataset.dataset) if kinds.is_a(dataset, "torch.Subset") else 0

    found = {id(subset): (subset, subset.dataset)
             for subset in sorted(edit.instances("torch.Subset"), key=depth)}
    for loader in edit.instances(kinds.LOADER):
        if kinds.is_a(loader.sampler, "torch.SubsetRandomSampler"):
            found[id(loader.sampler)] = loader.sampler, loader.dataset
    return list(found.values())


def _keep_selection(edit: Edit, selection: Any, dataset: Any) -> None:
    """Renumbers a selection whose data set has lost samples."""
    exchanged = edit.find(selection, "dataset")
    changes = [exchanged] if exchanged else edit.within(dataset)
    if not changes:
        return
    with edit.trial():
        length = len(getattr(selection, "dataset", dataset))
    deleted = [] if length == len(dataset) else edit.deleted.get((len(dataset), length))
    if deleted is None or any(samples.is_reordered(write, min(length, outline.SHORT_LIST))
                              for write in changes):
        changes[0].decide(State.REFUSE, message("setting-moves-split"))
        return
    if not deleted:
        return
    indices = selection.indices
    kept = samples.like(indices, samples.renumbered(indices, deleted))
    writes = [write for write in edit.writes if write.saved is indices]
    if any(abs(len(write.value) - len(kept)) > len(deleted) for write in writes):  # its share was edited too
        return
    writes.append(edit.put(selection, "indices", kept))
    for write in writes:
        write.value = kept
        write.is_in_place = type(indices) is list
        write.difference = None
        write.decide(State.WRITE, message("setting-keeps-split"))
    gone = set(deleted)
    places = [place for place, index in enumerate(indices) if int(index) in gone]
    edit.deleted[len(indices), len(kept)] = places
    edit.deleted_from[id(selection)] = places


def keep_members(edit: Edit) -> None:
    for selection, dataset in _selections(edit):
        edit.split_lengths.add(len(dataset))
        _keep_selection(edit, selection, dataset)
        if write := edit.find(selection, "indices"):
            old, new = (node.value for node in write.nodes)
            if type(old) is range and type(new) is range:  # elsewhere, a range does not stand for samples
                write.rows = digests.split(digests.of_samples(old)), digests.split(digests.of_samples(new))
