"""Keeps the credentials that botocore's providers resolved out of saved state.

They are saved as the profile and files that they came from, and resolved again on first use, so a restore
starts no program and sends no request. If none are found then, that use raises NoCredentialsError.
Keys that the notebook passed in or put in the environment follow the rules for secrets (secret_values.py).
"""

from __future__ import annotations

import functools
import os
import threading
import weakref
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.process import secret_files, secret_values
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("botocore", tested="1.45", guards_secrets=True)
adapter.needs("botocore.session", "Session.get_credentials", "Session.instance_variables")
adapter.needs("botocore.configloader", "raw_config_parse")
adapter.needs("botocore.credentials", "create_credential_resolver")
ORIGINS = adapter.patch("botocore.session.Session.get_credentials",
                        "Records where credentials came from, so that the keys themselves are not saved.")
KEY_FILES = adapter.patch("botocore.configloader.raw_config_parse",
                          "Learns the keys in configuration files, so that copies of them are not saved.")

SECRET_OPTIONS = "aws_secret_access_key", "aws_session_token", "aws_security_token"
FILE_VARIABLES = {"config_file": "AWS_CONFIG_FILE", "credentials_file": "AWS_SHARED_CREDENTIALS_FILE"}
# Those of the default chain. A new session would not have a provider that the notebook added.
METHODS = {"env", "assume-role", "assume-role-with-web-identity", "sso", "login", "shared-credentials-file",
           "custom-process", "config-file", "ec2-credentials-file", "boto-config", "container-role", "iam-role"}

Origin = dict[str, Any]  # the settings of the session that resolved credentials

_origins: weakref.WeakKeyDictionary[Any, Origin] = weakref.WeakKeyDictionary()
_lock = threading.RLock()


class Unresolved:
    """Turns into botocore's credentials on first use, so that their holders keep sharing them."""

    def __init__(self, origin: Origin) -> None:
        _origins[self] = origin

    def __reduce__(self) -> tuple[Any, ...]:
        return Unresolved, (_origins[self],)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # IPython, copy and others probe for such names
            raise AttributeError(name)
        if not _resolve(self):
            from botocore.exceptions import NoCredentialsError
            raise NoCredentialsError
        return getattr(self, name)


def _load(origin: Origin, environment: dict[str, str]) -> Any:
    from botocore import configprovider, credentials, session
    fresh = session.Session(profile=origin["explicit_profile"])
    store = fresh.get_component("config_store")
    for name, value in origin["settings"].items():
        store.set_config_provider(name, configprovider.ConstantProvider(value))
    resolver = credentials.create_credential_resolver(fresh, region_name=origin["region"])
    for provider in resolver.providers:
        if provider.METHOD == "env":
            provider.environ = environment
    return resolver.load_credentials()


def _resolve(credentials: Any) -> bool:
    """Returns whether any were found. Keys that the notebook has set since are meant for other clients."""
    with _lock:
        if type(credentials) is not Unresolved:
            return True
        origin, inherited = _origins[credentials], secret_values.inherited_environment()
        found = _load(origin, inherited)
        if found is None and os.environ.get("AWS_ACCESS_KEY_ID") != inherited.get("AWS_ACCESS_KEY_ID"):
            found = _load(origin, dict(os.environ))
        if found is None:
            return False
        vars(credentials).update(vars(found))
        credentials.__class__ = type(found)
        return True


def note_origin(session: Any, credentials: Any) -> None:
    """Records that the providers of `session` have just returned `credentials`, which may be None."""
    if getattr(credentials, "method", None) not in METHODS:
        return
    inherited = secret_values.inherited_environment()
    keys = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
    if credentials.method == "env" and any(os.environ.get(key) != inherited.get(key) for key in keys):
        return  # the notebook chose them, and may choose others for its next client
    settings = {"profile": session.get_config_variable("profile")}
    for name, variable in FILE_VARIABLES.items():
        path = session.get_config_variable(name)
        if path and path != inherited.get(variable):  # otherwise the next host's environment decides
            settings[name] = secret_files.portable(os.path.expandvars(path))
    _origins[credentials] = {"explicit_profile": session.instance_variables().get("profile"),
                             "region": session._last_client_region_used, "settings": settings}


@adapter.on_import("botocore.session")
def watch_sessions(module: Any) -> None:
    original = module.Session.get_credentials

    @functools.wraps(original)
    def get_credentials(self: Any) -> Any:
        was_unset, credentials = vars(self).get("_credentials") is None, original(self)
        if was_unset:
            with ORIGINS.recording(credentials):
                note_origin(self, credentials)
        if type(credentials) is Unresolved and not _resolve(credentials):
            return None
        return credentials

    ORIGINS.replace(module.Session, "get_credentials", get_credentials)


def note_keys(sections: Any, config_filename: Any, *args: Any, **named: Any) -> None:
    for section in sections.values():
        for option in SECRET_OPTIONS:
            secret_values.add_from_file(section.get(option), os.path.expandvars(config_filename))


@adapter.on_import("botocore.configloader")
def watch_files(module: Any) -> None:
    KEY_FILES.observe(module, "raw_config_parse", after=note_keys)


def _is_asynchronous(v: object) -> bool:
    return type(v).__module__.startswith("aiobotocore.")


@adapter.reducer("botocore.credentials.Credentials")
def reduce_credentials(credentials: Any) -> Any:
    if credentials not in _origins:
        return credentials.__reduce_ex__(4)
    if _is_asynchronous(credentials):
        raise Unsaveable(stored_reason("unsaved-async-credentials"))
    return Unresolved, (_origins[credentials],)


@adapter.attributes("botocore.session.Session")
def session_attributes(session: Any) -> dict[str, Any]:
    """The parsed files hold the keys of every profile. A session reads them again on demand."""
    held = {**vars(session), "_config": None, "_profile_map": None, "_auth_token": None}
    if _is_asynchronous(session._credentials) and session._credentials in _origins:
        held["_credentials"] = None
    return held


@adapter.attributes("botocore.credentials.CredentialProvider", "botocore.credentials.ProfileProviderBuilder")
def provider_attributes(provider: Any) -> dict[str, Any]:
    held = dict(vars(provider))
    if type(provider).__module__ in ("botocore.credentials", "aiobotocore.credentials"):
        held.update({name: None for name in ("_loaded_config", "_profile_config") if held.get(name)})
        held.update({name: {} for name in ("cache", "_cache") if type(held.get(name)) is dict})
    return held


@adapter.attributes("botocore.tokens.DeferredRefreshableToken")
def token_attributes(token: Any) -> dict[str, Any]:
    return {**vars(token), "_frozen_token": None, "_next_refresh": None}


def _without_keys(config: Any) -> Any:
    if type(config) is not dict:
        return config
    return {name: _without_keys(value) for name, value in config.items()
            if name not in (*SECRET_OPTIONS, "aws_access_key_id")}


@adapter.attributes("botocore.client.ClientEndpointBridge",
                    "botocore.configprovider.ConfiguredEndpointProvider")
def attributes_without_keys(holder: Any) -> dict[str, Any]:
    return {name: _without_keys(value) for name, value in vars(holder).items()}
