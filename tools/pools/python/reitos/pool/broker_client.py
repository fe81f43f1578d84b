"""One request to the broker's pool."""

from __future__ import annotations

import os
from typing import Any

from reitos.resources.broker_request import BrokerError, exchange, find_socket

REPLY_TIMEOUT_S = 3600  # a backstop; the broker has deadlines of its own


class PoolError(RuntimeError):
    """A request failed. `code` is a word such as "LIMIT" or "DENIED".

    After a refusal, `nearest` has the arguments of the nearest request that fits, or is None.
    """

    def __init__(self, text: str, code: str = "UNAVAILABLE", nearest: dict[str, Any] | None = None) -> None:
        super().__init__(text)
        self.code, self.nearest = code, nearest


def call(broker: str | os.PathLike[str] | None, verb: str, **fields: object) -> dict[str, Any]:
    """Returns the result. An interrupt closes the connection, which rolls an unfinished request back."""
    try:
        reply = exchange(find_socket(broker), {"op": "pool", "verb": verb, **fields}, REPLY_TIMEOUT_S)
    except BrokerError as error:
        raise PoolError(str(error), error.code, error.nearest) from None
    return dict(reply["result"])
