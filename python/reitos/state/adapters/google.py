"""google-auth. Keys from a file are saved as its path, and a restore reads them again.

Access tokens that such keys or a metadata server produced are left out; the next request fetches another.
"""

from __future__ import annotations

import functools
import json
import os
import weakref
from typing import Any

from reitos.adapters import Adapter
from reitos.state.objects.column_memory import Call
from reitos.state.process import secret_files

adapter = Adapter("google")

USER_FIELDS = "refresh_token", "client_id", "client_secret", "rapt_token"
NO_TOKEN = {"token": None, "expiry": None}

# with_scopes() and the like copy credentials, and the copies share these.
_signer_files: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()
_token_files: dict[str, str] = {}  # by refresh token


def _note_file(credentials: Any, path: Any) -> None:
    if not isinstance(path, (str, os.PathLike)) or not os.path.isfile(path):  # the notebook passed a dict
        return
    held = vars(vars(credentials).get("_source_credentials", credentials))
    if held.get("_signer"):
        _signer_files[held["_signer"]] = secret_files.portable(path)
    if held.get("_refresh_token"):
        _token_files[held["_refresh_token"]] = secret_files.portable(path)


@adapter.on_import("google.auth._default")
def watch_default(module: Any) -> None:
    original = module._load_credentials_from_info

    @functools.wraps(original)
    def load(filename: Any, *args: Any, **named: Any) -> Any:
        loaded = original(filename, *args, **named)
        _note_file(loaded[0], filename)
        return loaded

    module._load_credentials_from_info = load


def _watch_constructor(owner: type, name: str) -> None:
    original = vars(owner)[name].__func__

    @functools.wraps(original)
    def load(cls: type, filename: Any, *args: Any, **named: Any) -> Any:
        credentials = original(cls, filename, *args, **named)
        _note_file(credentials, filename)
        return credentials

    setattr(owner, name, classmethod(load))


@adapter.on_import("google.oauth2.credentials")
def watch_users(module: Any) -> None:
    _watch_constructor(module.Credentials, "from_authorized_user_file")


@adapter.on_import("google.oauth2.service_account")
def watch_service_accounts(module: Any) -> None:
    for owner in module.Credentials, module.IDTokenCredentials:
        _watch_constructor(owner, "from_service_account_file")


def read_field(path: str, field: str) -> Any:
    with open(os.path.expanduser(path), encoding="utf-8") as file:
        info = json.load(file)
    info = info.get("source_credentials", info)
    if field == "refresh_token":
        _token_files[info[field]] = path
    return info.get(field)


def read_signer(cls: Any, path: str) -> Any:
    signer = cls.from_string(read_field(path, "private_key"), read_field(path, "private_key_id"))
    _signer_files[signer] = path
    return signer


@adapter.reducer("google.auth.crypt.base.Signer")
def reduce_signer(signer: Any) -> Any:
    if signer in _signer_files:
        return read_signer, (type(signer), _signer_files[signer])
    return signer.__reduce_ex__(4)


@adapter.attributes("google.oauth2.credentials.Credentials")
def user_attributes(credentials: Any) -> dict[str, Any]:
    held = dict(vars(credentials))
    if path := _token_files.get(credentials.refresh_token):
        held.update({f"_{field}": Call(read_field, (path, field)) for field in USER_FIELDS})
        held.update(NO_TOKEN, _id_token=None)
    return held


@adapter.attributes("google.oauth2.service_account.Credentials", "google.auth.jwt.Credentials",
                    "google.oauth2.service_account.IDTokenCredentials",
                    "google.auth.external_account.Credentials",
                    "google.auth.compute_engine.credentials.Credentials",
                    "google.auth.impersonated_credentials.Credentials")
def attributes_without_token(credentials: Any) -> dict[str, Any]:
    return {**vars(credentials), **NO_TOKEN}
