"""Leaves SIGTERM to REITOS in a rank that Lightning's Trainer runs.

Lightning's handler marks the Trainer as stopped, and issues a broadcast wherever the signal finds each rank. No
consistent savepoint can follow that, and the job often hangs. The Trainer also resets the signal at its end,
which would remove our handler. Nothing changes in a program that has a handler of its own, in a job that is not
saved, or in a process that is no rank.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from typing import Any

from reitos.adapters import Adapter
from reitos.patches.patching import Patch

claim_sigterm: Callable[[], bool] | None = None  # set by a rank; see RankProcess._claim_sigterm()


def follow(adapter: Adapter, patch: Patch, package: str) -> None:
    @adapter.on_import(f"{package}.trainer.connectors.signal_connector")
    def wrap_registration(module: Any) -> None:
        plain = module._SignalConnector._register_signal

        def register_signal(signum: int, handlers: Any) -> None:
            if signum == signal.SIGTERM and signal.getsignal(signum) is signal.SIG_DFL:
                with patch.recording():
                    if claim_sigterm is not None and claim_sigterm():
                        return
            plain(signum, handlers)

        patch.replace(module._SignalConnector, "_register_signal", staticmethod(register_signal))
