"""zstandard. A reader is opened again, and decompresses up to its position."""

from __future__ import annotations

import io
from typing import Any

from reitos import _state
from reitos.adapters import Adapter, Unsaveable
from reitos.state.objects import call_arguments, call_journal, stream_readers
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("zstandard", tested="0.26")
READERS = adapter.patch("zstandard.ZstdDecompressor and its stream_reader()",
                        "Records a reader's source and options, which it does not expose.")


def freeze(function: str, position: object, value: Any) -> Any:
    if position not in (0, "source") or type(value) is bytes:
        return call_arguments.freeze(value)
    stream_readers.require_rewindable(value)
    return call_arguments.Source(value, value.tell())  # nothing is read before the first read()


def record_reader(reader: Any, args: tuple[Any, ...], named: dict[str, Any], seconds: float) -> None:
    journal = call_journal.Journal("", extra=call_journal.journal_of(args[0]))
    journal.add(freeze, "stream_reader", args[1:], named, seconds)
    _state.add_call_entry(reader).journal = journal


def reduce_reader(reader: Any) -> tuple[Any, ...]:
    """It gets a decompressor of its own, because opening another reader resets one."""
    if reader.closed:
        raise Unsaveable(stored_reason("unsaved-closed-reader"))  # substitutes.py replaces it
    journal, kind = call_journal.journal_of(reader), type(reader).__name__
    [step] = journal.checked_steps(kind)
    return reopen, (call_journal.remade(journal.extra, kind), step, reader.tell())


def reopen(decompressor: Any, step: call_journal.Step, position: int) -> Any:
    reader = decompressor.stream_reader(*step[1], **step[2])
    while reader.tell() < position:
        if not reader.read(min(position - reader.tell(), io.DEFAULT_BUFFER_SIZE * 16)):
            raise ValueError("the compressed data has changed")
    return reader


@adapter.on_import("zstandard.backend_c")
def record_decompressors(backend: Any) -> None:
    call_journal.watch(READERS, backend, "ZstdDecompressor", repeats=call_journal.NOTHING, skips_own=False)
    call_journal.after(READERS, backend.ZstdDecompressor, "stream_reader", record_reader)
    call_arguments.reducers[backend.ZstdDecompressionReader] = reduce_reader
    stream_readers.other_streams.add(backend.ZstdDecompressionReader)
