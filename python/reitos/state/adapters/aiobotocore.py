"""aiobotocore, which s3fs builds on. A session resolves its credentials again (_aws_credentials.py)."""

from __future__ import annotations

import functools
from typing import Any

from reitos.adapters import Adapter
from reitos.state.adapters._aws_credentials import note_origin

adapter = Adapter("aiobotocore")


@adapter.on_import("aiobotocore.session")
def watch_sessions(module: Any) -> None:
    original = module.AioSession.get_credentials

    @functools.wraps(original)
    async def get_credentials(self: Any) -> Any:
        was_unset, credentials = self._credentials is None, await original(self)
        if was_unset:
            note_origin(self, credentials)
        return credentials

    module.AioSession.get_credentials = get_credentials
