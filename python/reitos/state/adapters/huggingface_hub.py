"""huggingface_hub. It looks up its token for each request, so only copies of the token need care."""

from __future__ import annotations

import functools
from typing import Any

from reitos.adapters import Adapter
from reitos.state.process import secret_values

adapter = Adapter("huggingface_hub", tested="2.8")

# Tokens from Colab's vault and from exchanges, and answers by token.
adapter.process_state("huggingface_hub.utils._auth", "huggingface_hub.*._whoami_cache")


@adapter.attributes("huggingface_hub.hf_api.HfApi")
def api_without_cache(api: Any) -> dict[str, Any]:
    return {name: {} if name == "_whoami_cache" else value for name, value in vars(api).items()}


@adapter.on_import("huggingface_hub.utils._auth")
def watch_token_file(module: Any) -> None:
    original = module._get_token_from_file

    @functools.wraps(original)
    def get_token_from_file() -> Any:
        token = original()
        secret_values.add_from_file(token, module.constants.HF_TOKEN_PATH)
        return token

    module._get_token_from_file = get_token_from_file
