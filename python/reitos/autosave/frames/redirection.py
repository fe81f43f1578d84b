"""Where a running cell's output goes: redirected standard streams, and what %%capture has collected."""

from __future__ import annotations

import sys
import types
from typing import Any, TypedDict

from reitos.state.common.user_code import Owner, owner_of_module
from reitos.state.frames import frame_reader


class Redirection(TypedDict):
    streams: dict[str, object]
    captures: list[dict[str, Any]]  # the attributes of each running %%capture's result, innermost first


def _running_captures() -> list[Any]:
    found: list[Any] = []
    frame: types.FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals.get("__name__") == "IPython.core.magics.execution":
            values = frame_reader.read_variables(frame).values()
            found += [value for value in values if type(value).__name__ == "CapturedIO"]
        frame = frame.f_back
    return found


def _is_proxy_of_library(stream: object) -> bool:
    """Such as that of a live display, which forwards the output and belongs to this process."""
    module = type(stream).__module__
    return module != "ipykernel.iostream" and owner_of_module(module) is Owner.LIBRARY


def capture() -> Redirection:
    streams = {"stdout": sys.stdout, "stderr": sys.stderr}
    return {"streams": {name: stream for name, stream in streams.items() if not _is_proxy_of_library(stream)},
            "captures": [dict(vars(result)) for result in _running_captures()]}


def restore(saved: Redirection) -> None:
    """Call it once the cell's magics run again."""
    for result, earlier in zip(_running_captures(), saved["captures"], strict=True):
        result._outputs[:0] = earlier["_outputs"]
        result._stdout, result._stderr = earlier["_stdout"], earlier["_stderr"]
    vars(sys).update(saved["streams"])
