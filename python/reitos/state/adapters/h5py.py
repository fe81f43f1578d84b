"""HDF5 files, groups and datasets.

HDF5 keeps a file's structure in memory, so a process that dies leaves it unreadable. Each save thus flushes
all files that are open for writing, whether or not a variable leads to them. An object is saved as the path of
its file and its name there, and a file that was created with mode "w" is opened again with "r+".
"""

from __future__ import annotations

import itertools
import os
import weakref
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.common import native_files
from reitos.state.objects import substitutes
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("h5py", tested="3.16")
adapter.needs("h5py._objects", "phil")
adapter.needs("h5py._hl.base", "HLObject")

KIND = "open HDF5 file"
SWMR_READ = "r swmr"  # as a mode: another process may be writing the file
# Path, name, mode, libver, chunk cache, and the number of the handle among those of the file.
Location = tuple[str, str, str, tuple[str, str], tuple[Any, ...], int]

# Restored objects by (path, mode, number). They share a handle, so that closing the file closes the others.
_reopened: dict[tuple[str, str, int], list[weakref.ref[Any]]] = {}
_numbers: dict[str, dict[int, int]] = {}  # path -> {HDF5's identifier of a handle: its number}

adapter.resource(KIND, "h5py._hl.base.HLObject", "h5py._objects.ObjectID")  # where reduce_object() refuses


@adapter.closed_test("h5py._hl.base.HLObject")
def is_closed(v: Any) -> bool:
    return not v


@adapter.before_save
def flush() -> None:
    import h5py
    from h5py import h5f
    failures, flushed = [], set()
    with h5py._objects.phil:
        for found in h5f.get_obj_ids(types=h5f.OBJ_FILE | h5f.OBJ_GROUP | h5f.OBJ_DATASET):
            file = h5py.h5i.get_file_id(found)
            if file.get_intent() & h5f.ACC_RDWR and file.fileno not in flushed:
                flushed.add(file.fileno)
                try:
                    h5f.flush(file)
                except (OSError, RuntimeError, ValueError) as error:
                    failures.append(f"{os.fsdecode(file.name)} may be unreadable after a crash: {error}")
    if failures:
        raise OSError("; ".join(failures))


def number_of(path: str, handle: int) -> int:
    """Unlike the identifier, it survives a restore. `group.file` is a new object with an old handle."""
    from h5py import h5f
    if handle not in _numbers.setdefault(path, {}):
        still_open = {found.id for found in h5f.get_obj_ids(types=h5f.OBJ_FILE)}
        used = {known: number for known, number in _numbers[path].items() if known in still_open}
        _numbers[path] = {**used, handle: next(n for n in itertools.count() if n not in used.values())}
    return _numbers[path][handle]


def location_of(identifier: Any) -> Location:
    import h5py
    if not identifier.valid:
        raise Unsaveable(stored_reason("unsaved-closed-hdf5"))
    file = h5py.File(identifier)
    if file.swmr_mode and file.mode != "r":
        raise Unsaveable(stored_reason("unsaved-hdf5-swmr", kind=KIND, path=file.filename))
    if file.driver != "sec2":
        raise Unsaveable(stored_reason("unsaved-hdf5-driver", kind=KIND, path=file.filename,
                                       driver=file.driver))
    path = os.readlink(f"/proc/self/fd/{file.id.get_vfd_handle()}")
    native_files.require_reopenable(KIND, path, file.mode != "r")
    cache = file.id.get_access_plist().get_cache()[1:]
    mode = SWMR_READ if file.swmr_mode else file.mode
    return path, file.filename, mode, file.libver, cache, number_of(path, file.id.id)


def name_of(identifier: Any, location: Location) -> bytes | None:
    """None for the file itself."""
    import h5py
    if isinstance(identifier, h5py.h5f.FileID):
        return None
    name: bytes | None = h5py.h5i.get_name(identifier)
    if name is None:
        raise Unsaveable(stored_reason("unsaved-unnamed-hdf5-object", kind=KIND, path=location[0]))
    return name


@adapter.reducer("h5py._hl.base.HLObject")
def reduce_object(v: Any) -> tuple[Any, ...]:
    import h5py
    if type(v) not in (h5py.File, h5py.Group, h5py.Dataset, h5py.Datatype):
        if not v:
            raise Unsaveable(stored_reason("unsaved-closed-hdf5"))
        raise Unsaveable(stored_reason("unsaved-native-file", kind=KIND, path=v.file.filename))
    location = location_of(v.id)
    attributes = {name: x for name, x in vars(v).items() if not name.startswith("_")}
    return reopen, (location, name_of(v.id, location)), attributes or None


@adapter.reducer("h5py._hl.attrs.AttributeManager")
def reduce_attributes(v: Any) -> tuple[Any, ...]:
    location = location_of(v._id)
    return reopen_attributes, (location, name_of(v._id, location))


def open_file(location: Location) -> Any:
    import h5py
    path, name, mode, libver, (slots, size, preemption), number = location
    known = _reopened.setdefault((path, mode, number), [])
    known[:] = [ref for ref in known if ref()]  # a closed object is false
    if known and (live := known[0]()):
        return h5py.File(live.id)
    native_files.require_present("HDF5 file", path)
    try:
        return h5py.File(name if os.path.realpath(name) == path else path, mode.split()[0], libver=libver,
                         swmr=mode == SWMR_READ, rdcc_nslots=slots, rdcc_nbytes=size, rdcc_w0=preemption)
    except OSError as error:
        raise OSError(f"the HDF5 file {path} cannot be opened: {error}") from None


def reopen(location: Location, name: bytes | None) -> Any:
    path, _, mode, *_, number = location
    if native_files.is_trial and mode == "r+":
        return substitutes.Lost(path, KIND)
    file = open_file(location)
    _numbers.setdefault(path, {})[file.id.id] = number
    if name is not None and name not in file:
        raise LookupError(f"the HDF5 file {path} no longer has {os.fsdecode(name)}")
    found = file if name is None else file[name]
    _reopened[path, mode, number].append(weakref.ref(found))
    return found


def reopen_attributes(location: Location, name: bytes | None) -> Any:
    owner = reopen(location, name or b"/")
    return owner if isinstance(owner, substitutes.Lost) else owner.attrs
