"""reitos.serve_bench(): runs `reitos serve-bench` against sticky contexts. See docs/tools/serve-bench.md."""

from __future__ import annotations

import base64
import functools
import html
import json
import numbers
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from reitos.contexts import StickyContext
from reitos.programs import find_program

TIME_OPTIONS = "sla", "duration", "max_time", "timeout"
OTHER_OPTIONS = (
    "percentile",
    "price",
    "demand",
    "mix",
    "batch",
    "arrivals",
    "precision",
    "max_rate",
    "max_in_flight",
    "seed",
)
ERROR_PREFIX = "reitos serve-bench: "


@dataclass(frozen=True, repr=False)
class ServeBenchResult:
    """The report as from `reitos serve-bench -o json`, the same as text, and SVG plots by name."""

    report: dict[str, Any]
    text: str
    plots: dict[str, str]  # "latency" and, for two models, "sharing"

    def __repr__(self) -> str:
        return self.text

    def _repr_html_(self) -> str:
        images = (
            f'<img alt="{name} plot" src="data:image/svg+xml;base64,{base64.b64encode(svg.encode()).decode()}">'
            for name, svg in self.plots.items()
        )
        return f"<pre>{html.escape(self.text)}</pre>{''.join(images)}"


class ServeBenchError(RuntimeError):
    """The measurement failed. `result` has the peaks that were complete by then, or is None."""

    def __init__(self, message: str, result: ServeBenchResult | None = None) -> None:
        super().__init__(message)
        self.result = result


def _call_model(function: Callable[..., Any], args: tuple[Any, ...], state: Any, _payload: bytes) -> None:
    function(state, *args)


def _format_options(options: Mapping[str, Any]) -> list[str]:
    def format_value(value: Any) -> str:
        return f"{float(value):f}".rstrip("0").rstrip(".") if isinstance(value, numbers.Real) else str(value)

    words = []
    for name, value in options.items():
        if name not in TIME_OPTIONS and name not in OTHER_OPTIONS:
            raise TypeError(f"serve_bench() got an unexpected keyword argument {name!r}")
        if value is None:
            continue
        if isinstance(value, Mapping):
            values = [f"{key}={format_value(item)}" for key, item in value.items()]
        elif isinstance(value, list | tuple):
            values = list(map(format_value, value))
        else:
            unit = "s" if name in TIME_OPTIONS and isinstance(value, numbers.Real) else ""
            values = [format_value(value) + unit]
        words += [f"--{name.replace('_', '-')}={text}" for text in values]
    return words


def _expose_model(name: str, call: tuple[Any, ...]) -> str:
    if not isinstance(name, str) or not name or ":" in name:
        raise ValueError(f"a model's name must be text without a colon, not {name!r}")
    if (
        not isinstance(call, tuple)
        or len(call) < 2
        or not isinstance(call[0], StickyContext)
        or not callable(call[1])
    ):
        raise TypeError(f"the model {name!r} must be a tuple (context, function, *arguments)")
    context, function, *args = call
    context.wait_ready()
    path, slot = context.expose(functools.partial(_call_model, function, tuple(args)))
    return f"sticky:{name}:{slot}:{path}"


def serve_bench(
    models: Mapping[str, tuple[Any, ...]], *, progress: bool = True, **options: Any
) -> ServeBenchResult:
    """reitos.serve_bench() documents the arguments."""
    if not isinstance(models, Mapping) or not models:
        raise ValueError('models must map names to calls, as in {"resnet": (context, classify, image)}')
    command = [find_program("reitos"), "serve-bench", *_format_options(options)]
    command += [_expose_model(name, call) for name, call in models.items()]
    with tempfile.TemporaryDirectory(prefix="reitos-serve-bench-") as name:
        folder, message = Path(name), ""
        with (
            open(folder / "report.txt", "wb") as text,
            subprocess.Popen([*command, "--out", name], stdout=text, stderr=subprocess.PIPE) as process,
        ):
            assert process.stderr
            try:
                for raw in process.stderr:
                    line = raw.decode(errors="replace")
                    if line.startswith(ERROR_PREFIX):
                        message = line.removeprefix(ERROR_PREFIX).strip()
                    elif progress:
                        sys.stderr.write(line)
            except BaseException:
                process.kill()  # an interrupted cell must not leave the load running
                raise
        result = _read_result(folder)
    if process.returncode != 0 or result is None:
        raise ServeBenchError(message or f"reitos serve-bench exited with status {process.returncode}", result)
    return result


def _read_result(folder: Path) -> ServeBenchResult | None:
    if not (folder / "report.json").exists():
        return None
    plots = {path.stem: path.read_text("utf-8", "replace") for path in sorted(folder.glob("*.svg"))}
    report = json.loads((folder / "report.json").read_bytes())
    return ServeBenchResult(report, (folder / "report.txt").read_text("utf-8").rstrip(), plots)
