"""TLS contexts.

OpenSSL does not reveal what was loaded into a context, so the methods that load something record their calls,
and a restore repeats them. Trusted certificates are recorded by content: the restored context trusts what the
original did, whatever has become of the file. A private key is never copied, and is read from its file again.
A context that cannot be rebuilt in this way is not saved.
"""

from __future__ import annotations

import functools
import hashlib
import os
import re
import ssl
import weakref
from collections.abc import Callable
from typing import Any, NoReturn

from reitos import _state
from reitos.adapters import Adapter, Unsaveable
from reitos.analysis.own_warnings import ignoring_warnings
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("ssl")
CALLS = adapter.patch("ssl.SSLContext.__new__, load_*, set_*, _set_alpn_protocols",
                      "Records what a TLS context has loaded, which OpenSSL does not reveal.")

CONTEXT: Any = ssl.SSLContext  # truststore.inject_into_ssl() replaces the module's attribute
NATIVE = next(base for base in CONTEXT.__mro__ if base.__module__ == "_ssl")
# In the order of assignment: verify_mode cannot be lowered while check_hostname is set.
PROPERTIES = ("options", "check_hostname", "verify_mode", "verify_flags", "_host_flags", "minimum_version",
              "maximum_version", "post_handshake_auth", "num_tickets", "keylog_filename", "sni_callback",
              "_msg_callback")
PUBLIC_BLOCK = re.compile(rb"-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE|X509 CRL)-----[^-]*-----END \1-----")

Step = tuple[Any, ...]  # the name of a method or of a key of REPLAYS, and its arguments
OBSTACLE = "obstacle"  # a step that cannot be repeated; its argument says why

_steps: weakref.WeakKeyDictionary[Any, dict[Step, None]] = weakref.WeakKeyDictionary()


# ---- recording ----


def _has_identity(cls: Any) -> bool:
    """A subclass that compares by value cannot be a key of `_steps`."""
    return cls.__hash__ is object.__hash__


def _read(path: Any) -> bytes:
    if not os.path.isfile(path):  # a pipe would block
        raise OSError(f"{os.fsdecode(path)} is missing or not a regular file")
    with open(path, "rb") as file:
        return file.read()


@functools.lru_cache(4)
def _public_blocks(content: bytes) -> bytes:
    return b"".join(match[0] + b"\n" for match in PUBLIC_BLOCK.finditer(content))


def _locations(cafile: Any = None, capath: Any = None, cadata: Any = None) -> list[Step]:
    steps: list[Step] = []
    if cadata is not None:
        data = _public_blocks(cadata.encode()).decode() if isinstance(cadata, str) else bytes(cadata)
        steps.append(("load_verify_locations", None, None, data))
    if cafile is not None and (blocks := _public_blocks(_read(cafile))):
        steps.append(("trust", blocks))
    if capath:
        folders = map(os.path.abspath, filter(None, os.fsdecode(capath).split(os.pathsep)))
        steps.append(("load_verify_locations", None, os.pathsep.join(folders)))
    return steps


def _default_locations() -> list[Step]:
    paths = ssl.get_default_verify_paths()
    return _locations(paths.cafile, os.environ.get(paths.openssl_capath_env, paths.openssl_capath))


def _chain(certfile: Any, keyfile: Any = None, password: Any = None) -> list[Step]:
    if password is not None or b"ENCRYPTED" in _read(keyfile or certfile):
        return [(OBSTACLE, "TLS context whose private key needs a password")]
    digest = hashlib.sha256(_read(certfile)).hexdigest()
    return [("identify", os.path.abspath(certfile), keyfile and os.path.abspath(keyfile), digest)]


RECORDERS: dict[str, Callable[..., list[Step]]] = {
    "load_verify_locations": _locations,
    "set_default_verify_paths": _default_locations,
    "load_cert_chain": _chain,
    "load_dh_params": lambda path: [("load_dh_params", os.path.abspath(path))],
    "set_ciphers": lambda ciphers: [("set_ciphers", ciphers)],
    "set_ecdh_curve": lambda name: [("set_ecdh_curve", name)],
    "_set_alpn_protocols": lambda protocols: [("_set_alpn_protocols", bytes(protocols))],
    **{name: lambda *_, **__: [(OBSTACLE, "TLS context with a pre-shared key")]
       for name in ("set_psk_client_callback", "set_psk_server_callback")},
}


def _record(context: Any, steps: list[Step]) -> None:
    """Libraries repeat some calls for each connection. Only the last of equal calls matters."""
    known = _steps.get(context, {}) if _has_identity(type(context)) else {}
    for step in steps:
        known.pop(step, None)
        known[step] = None


def _recording(name: str) -> Callable[..., Any]:
    method = getattr(NATIVE, name)

    @functools.wraps(method)
    def call(self: Any, /, *args: Any, **named: Any) -> Any:
        result = method(self, *args, **named)
        with CALLS.recording(self):
            try:
                steps = RECORDERS[name](*args, **named)
            except OSError as error:
                steps = [(OBSTACLE, f"TLS context whose certificates cannot be read again: {error}")]
            _record(self, steps)
        return result

    return call


@adapter.on_import("ssl")
def record_calls(_: object) -> None:
    create = CONTEXT.__new__

    @functools.wraps(create)
    def new(cls: type, *args: Any, **named: Any) -> Any:
        context = create(cls, *args, **named)
        with CALLS.recording(context):
            if _has_identity(cls):
                _steps[context] = {}
        return context

    for name in RECORDERS:
        if hasattr(NATIVE, name):
            CALLS.replace(CONTEXT, name, _recording(name))
    CALLS.replace(CONTEXT, "__new__", staticmethod(new))


# ---- saving ----


def _get(context: Any, name: str) -> Any:
    return getattr(NATIVE, name).__get__(context)


def settings_of(context: Any) -> tuple[Any, ...]:
    """For configure()."""
    if not _has_identity(type(context)) or context not in _steps:
        raise Unsaveable(stored_reason("unsaved-tls-context"))
    steps = list(_steps[context])
    for name, *arguments in steps:
        if name == OBSTACLE:
            raise Unsaveable(*arguments)
    return steps, {name: _get(context, name) for name in PROPERTIES}, _get(context, "security_level")


@adapter.reducer("ssl.SSLContext")
def reduce_context(context: Any) -> tuple[Any, ...]:
    cls = None if type(context) is CONTEXT else type(context)
    state = settings_of(context), dict(vars(context))
    return new_context, (cls, _get(context, "protocol")), state, None, None, fill_context


# ---- restoring ----


def _trust(context: Any, blocks: bytes) -> None:
    """The argument `cadata` would ignore revocation lists."""
    with open(_state.memory_file("certificates"), "wb") as file:
        file.write(blocks)
        file.flush()
        NATIVE.load_verify_locations(context, f"/proc/self/fd/{file.fileno()}")


def _identify(context: Any, certfile: str, keyfile: str | None, digest: str) -> None:
    def refuse() -> NoReturn:  # OpenSSL would ask on the terminal
        raise ValueError(f"the private key in {keyfile or certfile} now needs a password")

    if hashlib.sha256(_read(certfile)).hexdigest() != digest:
        raise ValueError(f"the certificate {certfile} has changed")
    NATIVE.load_cert_chain(context, certfile, keyfile, refuse)


REPLAYS: dict[str, Callable[..., None]] = {"trust": _trust, "identify": _identify}


def new_context(cls: type | None, protocol: int) -> Any:
    with ignoring_warnings():  # the notebook was warned when it chose a deprecated setting
        return CONTEXT.__new__(cls or CONTEXT, protocol)


def configure(context: Any, settings: tuple[Any, ...]) -> None:
    """Raises ValueError unless the new context ends up with these settings."""
    steps, properties, security_level = settings
    for name, *arguments in steps:
        (REPLAYS.get(name) or getattr(NATIVE, name))(context, *arguments)
    _record(context, steps)
    with ignoring_warnings():
        for name, value in properties.items():
            if _get(context, name) != value:
                getattr(NATIVE, name).__set__(context, value)
    different = [name for name, value in properties.items() if _get(context, name) != value]
    if _get(context, "security_level") < security_level:
        different.append("security_level")
    if different:
        raise ValueError(f"this OpenSSL cannot give a TLS context its former {', '.join(different)}")


def fill_context(context: Any, state: tuple[Any, ...]) -> None:
    settings, attributes = state
    configure(context, settings)
    vars(context).update(attributes)
