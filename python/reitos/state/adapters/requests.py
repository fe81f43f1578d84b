"""Requests. The connections of a session are urllib3's."""

from __future__ import annotations

from typing import Any

from reitos.state.common.errors import Unsaveable
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("requests", tested="2.34")


@adapter.reducer("requests.models.Response")
def reduce_response(v: Any) -> Any:
    """A reducer that reads from a connection would take what the notebook is going to read."""
    if v._content is False and not v._content_consumed:
        raise Unsaveable(stored_reason("unsaved-streaming-response"))
    return v.__reduce_ex__(4)
