"""PyAV. A container is opened again, and repeats its seeks and its decoding.

The generators of decode() share the container's position, so each call is a step in its journal, with the
number of frames that it has yielded. Only the latest one may still be used. demux() is not recorded, because
the caller decides which packets are decoded.
"""

from __future__ import annotations

import functools
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.common.reflection import class_name
from reitos.state.objects import call_arguments, call_journal, native_properties
from reitos.state.objects.built_in import BuiltIn
from reitos.state.objects.call_journal import Journal, Step
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("av", tested="18.1")
CONTAINERS = adapter.patch("av.open, and InputContainer.seek, decode and demux",
                           "Records how a container was opened and how far it was decoded.")
adapter.process_state("av.video.frame._thread_local")  # a cache of converters
Reduced = tuple[Any, ...]
Settings = list[dict[str, Any]]  # for each stream

CONTAINER = "av.container.input.InputContainer"
STREAMS = "av.video.stream.VideoStream", "av.audio.stream.AudioStream"
DECODER_SETTINGS = "skip_frame", "thread_type", "thread_count", "flags", "flags2"
FRAME_FIELDS = ("pts", "dts", "time_base", "duration", "key_frame", "pict_type", "colorspace", "color_range",
                "color_trc", "color_primaries", "sample_rate")


class Decoding:
    """What a container's journal has beyond its steps."""

    def __init__(self) -> None:
        self.settings: Settings | None = None  # at the first decode()
        self.generators: dict[int, Any] = {}  # index of a step -> the entry of its generator
        self.frames: dict[int, tuple[int, bool]] = {}  # their progress when the next step was added
        self.restored: Any = None  # the latest generator, from a restore until it is claimed


def _progress(entry: Any) -> tuple[int, bool]:
    return entry.items, entry.has_ended


def _settings(container: Any) -> Settings:
    found = []
    for stream in container.streams:
        context = stream.codec_context
        found.append({name: getattr(context, name) for name in DECODER_SETTINGS if hasattr(context, name)})
    return found


def _effective(settings: Settings) -> Settings:
    """The number of threads changes by itself when a decoder opens, and does not affect the frames."""
    return [{name: x for name, x in each.items() if not name.startswith("thread")} for each in settings]


class StreamIndex(int):
    """Stands for a stream of the container in a step. The stream itself would keep the container alive."""


def freeze(function: str, position: object, value: Any) -> Any:
    if function == "open" and position in (0, "file"):
        return call_arguments.freeze_input(value)
    if ".".join(class_name(type(value))) in STREAMS:
        return StreamIndex(value.index)
    return call_arguments.freeze(value)


def record(name: str, result: Any, args: tuple[Any, ...], named: dict[str, Any], seconds: float) -> None:
    journal = call_journal.journal_of(args[0])
    if journal.obstacle:
        return
    decoding = journal.extra = journal.extra or Decoding()
    decoding.restored, index = None, len(journal.steps)
    if index - 1 in decoding.generators:
        decoding.frames[index - 1] = _progress(decoding.generators[index - 1])
    journal.add(freeze, name, args[1:], named, seconds)
    if name == "decode":
        decoding.settings = decoding.settings or _settings(args[0])
        owner = functools.partial(reduce_generator, call_journal.entry_of(args[0]), index)
        decoding.generators[index] = call_journal.enter_generator(result, Journal("", extra=owner))


def record_demuxing(result: Any, args: tuple[Any, ...], *_: object) -> None:
    """decode() calls it too, from inside its generator."""
    journal = call_journal.journal_of(args[0])
    entries = journal.extra.generators.values() if journal.extra else ()
    if not any(getattr(entry.target, "gi_running", False) for entry in entries):
        journal.spoil(stored_reason("unsaved-demuxed"))


@adapter.closed_test(CONTAINER)
def is_closed(container: Any) -> bool:
    try:
        container.duration  # noqa: B018
    except (AssertionError, ValueError):
        return True
    return False


def reduce_container(container: Any) -> Reduced:
    if is_closed(container):
        raise Unsaveable(stored_reason("unsaved-closed-container"))  # substitutes.py replaces it
    journal, kind = call_journal.journal_of(container), "InputContainer"
    decoding, settings = journal.extra or Decoding(), _settings(container)
    steps = journal.checked_steps(kind, sum(entry.seconds for entry in decoding.generators.values()))
    progress = {index: _progress(entry) for index, entry in decoding.generators.items()}
    for index, entry in decoding.generators.items():
        if entry.journal.obstacle or progress[index] != decoding.frames.get(index, progress[index]):
            raise call_journal.refusal(kind, "several generators have read it in turn")
    if decoding.settings and _effective(decoding.settings) != _effective(settings):
        raise call_journal.refusal(kind, "a decoder's settings have changed since it started")
    latest = decoding.generators.get(len(steps) - 1)
    is_in_use = latest is not None and latest.target is not None and not latest.has_ended
    return reopen, (steps, progress, decoding.settings or settings, is_in_use)


def reopen(steps: list[Step], progress: dict[int, tuple[int, bool]], settings: Settings,
           is_in_use: bool) -> Any:
    container = call_journal.replay("av", steps[:1], {})
    for stream, values in zip(container.streams, settings, strict=True):
        native_properties.assign(stream.codec_context, values)

    def thaw(value: Any) -> Any:
        return container.streams[int(value)] if type(value) is StreamIndex else value

    result = None
    for index, (name, args, named) in enumerate(steps[1:], 1):
        result = getattr(container, name)(*map(thaw, args), **{key: thaw(x) for key, x in named.items()})
        if index in progress:
            frames, has_ended = progress[index]
            call_journal.skip(result, frames)
            if has_ended:
                result.close()
    if is_in_use:
        call_journal.journal_of(container).extra.restored = result
    return container


def reduce_generator(container_entry: Any, index: int, entry: Any) -> Reduced:
    container = container_entry.target
    reduce_container(container)  # or the generator would be restored from a placeholder
    if index != len(container_entry.journal.steps) - 1:
        raise call_journal.refusal("generator", stored_reason("unsaved-container-used"))
    return claim_generator, (container,)


def claim_generator(container: Any) -> Any:
    decoding = call_journal.journal_of(container).extra
    generator, decoding.restored = decoding.restored, None
    assert generator is not None
    return generator


@adapter.closed_test(*STREAMS)
def is_stream_closed(stream: Any) -> bool:
    return is_closed(stream.container)


@adapter.reducer(*STREAMS)
def reduce_stream(stream: Any) -> Reduced:
    if ".".join(class_name(type(stream.container))) != CONTAINER:
        raise Unsaveable(stored_reason("unsaved-output-stream"))
    reduce_container(stream.container)
    return take_stream, (stream.container, stream.index)


def take_stream(container: Any, index: int) -> Any:
    return container.streams[index]


# ---- frames ----


@adapter.reducer("av.video.frame.VideoFrame", "av.audio.frame.AudioFrame")
def reduce_frame(frame: Any) -> Reduced:
    if frame.opaque is not None or getattr(frame, "rotation", None):
        raise Unsaveable(stored_reason("unsaved-media-frame", kind=type(frame).__name__))
    fields = {name: getattr(frame, name) for name in FRAME_FIELDS if getattr(frame, name, None) is not None}
    if hasattr(frame, "samples"):
        shape: tuple[Any, ...] = frame.format.name, frame.layout.name, frame.samples
        planes = [(bytes(plane), plane.buffer_size) for plane in frame.planes]
    else:
        shape = frame.width, frame.height, frame.format.name
        planes = [(bytes(plane), plane.line_size or plane.buffer_size) for plane in frame.planes]
    return make_frame, (type(frame), shape, planes, fields)


def make_frame(cls: type, shape: tuple[Any, ...], planes: list[tuple[bytes, int]],
               fields: dict[str, Any]) -> Any:
    """A decoder pads its rows differently."""
    frame = cls(*shape)
    for plane, (data, old_row) in zip(frame.planes, planes, strict=True):
        new_row = getattr(plane, "line_size", 0) or plane.buffer_size
        rows = (data[start:start + min(old_row, new_row)] for start in range(0, len(data), old_row))
        plane.update(b"".join(row.ljust(new_row, b"\0") for row in rows))
    native_properties.assign(frame, fields)
    return frame


@adapter.on_import("av")
def record_containers(av: Any) -> None:
    cls = av.container.InputContainer
    call_journal.watch(CONTAINERS, av, cls, ("open",), repeats=call_journal.NOTHING, freeze=freeze,
                       reducer=reduce_container, skips_own=False)
    for module in av.container, av.container.core:
        CONTAINERS.replace(module, "open", av.open)
    for name in "seek", "decode":
        call_journal.after(CONTAINERS, cls, name, functools.partial(record, name))
    call_journal.after(CONTAINERS, cls, "demux", record_demuxing)
