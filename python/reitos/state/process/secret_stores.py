"""Learns the secrets that code reads from the stores of Colab and Kaggle. It never queries a store itself."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch

COLAB = "google.colab.userdata"
KAGGLE = "kaggle_secrets"
LABEL = "store "  # prefix of the keys of these secrets

STORES = Patch("google.colab.userdata.get, kaggle_secrets.UserSecretsClient",
               "Learns the secrets that they return, so that those are not saved.")


def watch(register: Callable[[Any], Any]) -> None:
    """Passes each result of a store through register(), which returns an equal value. Call it once."""
    def watch_kaggle(module: Any) -> None:
        client = getattr(module, "UserSecretsClient", None)
        _wrap(client, "get_secret", register)
        _wrap(client, "_get_access_token", register)

    import_hooks.when_imported(COLAB, lambda module: _wrap(module, "get", register))
    import_hooks.when_imported(KAGGLE, watch_kaggle)


def _wrap(holder: Any, name: str, register: Callable[[Any], Any]) -> None:
    read = inspect.getattr_static(holder, name, None)
    if not inspect.isfunction(read):  # a user's replacement for the service may have any shape
        return

    @functools.wraps(read)
    def read_secret(*args: Any, **named: Any) -> Any:
        result = read(*args, **named)
        with STORES.recording():
            if type(result) is tuple:  # a token and its expiry
                return tuple(map(register, result))
            return register(result)
        return result

    STORES.replace(holder, name, read_secret)
