"""Keeps secrets out of saved state: those from getpass(), the environment, key files and services' stores.

The encoder hands over each string that contains one, and saves a call of reveal() in its place. The secret
itself goes to the shim's memory (vault.py). If that is gone at a restore, the environment or file may still
have the same value. Otherwise the variable is not restored: no other value ever takes a secret's place.

A secret's key is `LABEL=CHECKSUM`. An answer to getpass() has an empty checksum, so nothing derived from it is
stored. Keys in older images have only the label.

A key of a known format that is none of those, such as one typed in a cell, is saved in the same way under its
marker. It stays in the data folder (resources/known_keys.py).
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from reitos.patches.patching import Patch
from reitos.resources import known_keys
from reitos.state.common.errors import Unsaveable
from reitos.state.common.names import cell_sources
from reitos.state.common.restored import SECRET_MISSING, abridged, shown
from reitos.state.process import credentials, secret_files, secret_stores, vault
from reitos.state.process.vault import Secret
from reitos.wording.messages import message
from reitos.wording.stored_reasons import stored_reason

JSON_STRING = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"')
ASSIGNED_ANSWER = re.compile(r"^\s*(\w+)\s*=.*\bgetpass\(", re.MULTILINE)
KEY_LENGTH_MAX = 8192  # characters
INHERITED = "environment "  # prefix of the keys of secrets that the process started with

included: set[str] = set()  # variables and environment variables that `%reitos include` has opted in
_by_value: dict[str, Secret] = {}  # other threads may add to it, so loops take a copy
_held: dict[str, Secret] = {}  # by key: those that the vault has
_holders: dict[str, set[str]] = {}  # variable -> keys of the secrets in its saved value
_scanned: dict[Any, Any] = {}  # the environment at the last scan
_inherited: dict[str, str] = {}
_read_from_files: dict[str, str] = {}  # value -> label, until the next save
_announced: set[str] = set()  # keys and environment variables that a notice has covered
_environment_values: dict[str, str] = {}  # by key, for a checkout; the vault may be full or absent
_withheld_environment: set[str] = set()
# For the next notice of a restore: the environment variable that was read again, or "" for asterisks -> names
_notes: dict[str, set[str]] = {}
_last_notes: dict[str, set[str]] = {}

PASSWORDS = Patch("kernel._input_request", "Learns the answers to getpass(), so that they are not saved.")


class IncompleteSetting(str):
    """Marks a setting that lacks its secret and must be skipped. An error would lose all other settings."""


def begin() -> None:
    """Called once in a new process, before it restores anything."""
    _inherited.update(os.environ)
    secret_stores.watch(add_from_store)
    for secret in vault.read():
        _held[secret.key] = secret
        if secret.key.startswith(known_keys.PREFIX):
            known_keys.learn(secret.value)
            continue
        _environment_values[secret.key] = secret.value
        if secret.variable and not credentials.is_credential(secret.variable, secret.value):
            continue
        if "=" in secret.key:
            _by_value[secret.value] = secret
        else:
            _add(secret.value, secret.variable)


def watch_getpass(kernel: Any) -> None:
    """getpass() itself stays ipykernel's method, because notebooks keep references to it."""
    request = getattr(kernel, "_input_request", None)
    if request is None:
        return

    def input_request(prompt: str, ident: Any, parent: Any, password: bool = False) -> Any:
        answer = request(prompt, ident, parent, password=password)
        return _add(answer, "").value if password and type(answer) is str and len(answer) > 1 else answer

    PASSWORDS.replace(kernel, "_input_request", input_request)


def adopt_earlier_answers(namespace: dict[str, Any]) -> None:
    """For a kernel whose cells have called getpass() before watch_getpass(). Only their source tells."""
    sources = [text for text in cell_sources(namespace) if type(text) is str]
    for name in ASSIGNED_ANSWER.findall("\n".join(sources)):
        answer = namespace.get(name)
        if type(answer) is str and len(answer) > 1:
            _add(answer, "")


def _new_secret(value: str, variable: str) -> Secret:
    label = os.urandom(8).hex()
    if not variable:
        return Secret(f"{label}=", value, variable)
    if _inherited.get(variable) == value:
        label = INHERITED + variable
    return Secret(f"{label}={credentials.checksum(value, label)}", value, variable)


def _add(value: str, variable: str) -> Secret:
    if value not in _by_value:
        _by_value[value] = _new_secret(value, variable)
    return _by_value[value]


def add_from_store(value: object) -> object:
    """Withholds a secret of a notebook service, and returns the object that stands for it. From any thread."""
    if type(value) is not str or len(value) < 2:
        return value
    if value not in _by_value:
        label = secret_stores.LABEL + os.urandom(8).hex()
        _by_value.setdefault(value, Secret(f"{label}={credentials.checksum(value, label)}", value, ""))
    return _by_value[value].value


def add_from_file(value: object, path: str) -> None:
    """Withholds a credential that a library has read from `path`. Any thread may call it."""
    if type(value) is str and value not in _by_value and _is_distinctive(value):
        _read_from_files.setdefault(value, secret_files.label_of(path))


def _adopt_file_secrets(namespace: dict[str, Any]) -> None:
    while _read_from_files:
        value, label = _read_from_files.popitem()
        if value not in _by_value and not _is_in_source(value, namespace):
            _by_value[value] = Secret(f"{label}={credentials.checksum(value, label)}", value, "")


def _matches(key: str, value: str) -> bool:
    label, _, checksum = key.partition("=")
    return bool(checksum) and credentials.checksum(value, label) == checksum


def _hold(secret: Secret) -> None:
    if secret.key not in _held and vault.append(secret):
        _held[secret.key] = secret


def _is_distinctive(value: str) -> bool:
    """Whether other text can contain it only on purpose."""
    is_word = (value.isalpha() or value.isdigit()) and len(value) <= credentials.WORD_MAX
    return len(value) >= credentials.LENGTH_MIN and not is_word


def contains_secret(text: str) -> bool:
    return any(text == s or _is_distinctive(s) and s in text for s in list(_by_value))


def is_in_bytes(data: bytes) -> bool:
    """For the content of a file."""
    distinctive = filter(_is_distinctive, [*_by_value, *known_keys.learned.values()])
    return any(secret.encode("utf-8", "surrogatepass") in data for secret in distinctive)


# ---- the environment ----


def inherited_environment() -> dict[str, str]:
    """Returns the environment as it was before the notebook or a restore changed it."""
    return dict(_inherited or os.environ)


def is_secret_variable(name: str, value: str) -> bool:
    if name in included:
        return False
    return contains_secret(value) or credentials.is_withheld(name, value)


def _scan_environment(namespace: dict[str, Any]) -> None:
    now = getattr(os.environ, "_data", os.environ)
    if now == _scanned:
        return
    _scanned.clear()
    _scanned.update(now)
    for name, value in os.environ.items():
        if value in _by_value or name in included or not credentials.is_credential(name, value):
            continue
        if not _is_in_source(value, namespace):
            _add(value, name)


def _is_in_source(value: str, namespace: dict[str, Any]) -> bool:
    """A literal is on disk anyway."""
    return any(type(text) is str and value in text for text in cell_sources(namespace))


def hold_variable(name: str) -> str:
    """Keeps the value of an environment variable in the vault, and returns its key."""
    value = os.environ[name]
    secret = next((s for s in _held.values() if s.value == value and "=" in s.key), None)
    secret = secret or _by_value.get(value) or _new_secret(value, name)
    _hold(secret)
    _environment_values[secret.key] = value
    _withheld_environment.add(name)
    return secret.key


def restore_variable(name: str, key: str) -> bool:
    """Reverses hold_variable(). Returns whether the environment variable has its saved value."""
    _announced.add(name)
    if key in _environment_values:
        os.environ[name] = _environment_values[key]
        return True
    inherited = _inherited.get(key.partition("=")[0].removeprefix(INHERITED))
    for value in inherited, os.environ.get(name):
        if value is not None and ("=" not in key or _matches(key, value)):
            os.environ[name] = value
            return True
    for value in known_keys.search():  # the code may have it as a literal
        if _matches(key, value):
            os.environ[name] = value
            return True
    return False


# ---- saving ----


def _secrets_in(text: str, is_variable: bool) -> Iterator[Secret]:
    for secret in sorted(_by_value.values(), key=lambda s: -len(s.value)):  # a URL before its password
        if any(os.environ.get(name) == secret.value for name in included):
            continue
        is_same = text is secret.value or is_variable and text == secret.value
        if is_same or _is_distinctive(secret.value) and secret.value in text:
            yield secret


def masked_json(value: object, namespace: dict[str, Any]) -> str:
    """JSON with asterisks in place of secrets, for text that is only shown."""
    _scan_environment(namespace)
    _adopt_file_secrets(namespace)
    text = json.dumps(value)
    found = [secret for secret in filter(_is_distinctive, list(_by_value)) if json.dumps(secret)[1:-1] in text]
    if not found:
        return text
    secrets = re.compile("|".join(map(re.escape, sorted(found, key=len, reverse=True))))
    return JSON_STRING.sub(lambda string: json.dumps(secrets.sub("********", json.loads(string[0]))), text)


def masked_output(value: object, namespace: dict[str, Any]) -> str:
    """As masked_json(), and with markers in place of keys."""
    text = masked_json(value, namespace)
    return JSON_STRING.sub(lambda string: json.dumps(known_keys.hide(json.loads(string[0]))), text)


def masked_text(text: str) -> str:
    """Returns the text with asterisks for secrets. Unlike masked_json(), it is for any thread."""
    found = [secret for secret in [*_by_value, *_read_from_files] if secret in text]
    for name, value in getattr(os.environ, "_data", {}).copy().items():
        secret = os.fsdecode(value)
        if secret in text and credentials.is_credential(os.fsdecode(name), secret):
            found.append(secret)
    for secret in sorted(filter(_is_distinctive, found), key=len, reverse=True):
        text = text.replace(secret, "********")
    return known_keys.hide(text)


def learn_keys(values: Iterable[object], namespace: dict[str, Any]) -> None:
    """Learns the keys in the latest code, and those that are the whole value of a variable."""
    for source in cell_sources(namespace)[-1:]:
        known_keys.hide_source(str(source))
    for value in values:
        if type(value) is str and len(value) <= KEY_LENGTH_MAX and not contains_secret(value):
            for key in known_keys.find(value):
                if value.lstrip().startswith(key):
                    known_keys.learn(key)


class Concealer:
    """For one call of the encoder."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        _scan_environment(namespace)
        _adopt_file_secrets(namespace)
        self._namespace = namespace
        self._literals: dict[str, bool] = {}
        self._holders: dict[str, set[str]] = {}

    def _is_literal(self, value: str) -> bool:
        if value not in self._literals:
            self._literals[value] = _is_in_source(value, self._namespace)
        return self._literals[value]

    def option(self, has_keys: bool = True) -> tuple[tuple[bytes, ...], Callable[..., Any]]:
        """The encoder's option "secrets" (enc.h). `has_keys` adds the keys of known formats."""
        values = [*_by_value, *(known_keys.learned.values() if has_keys else ())]
        return tuple(value.encode("utf-8", "surrogatepass") for value in values), self._conceal

    def _conceal(self, v: str | bytes, name: str, is_variable: bool) -> tuple[Any, ...] | None:
        if name in included:
            return None
        text = v.decode("utf-8", "surrogateescape") if isinstance(v, bytes) else v
        parts: list[Any] = [text]
        for secret in _secrets_in(text, is_variable):
            if (secret.variable or not name) and text is not secret.value and self._is_literal(secret.value):
                continue
            reference = secret.key, secret.variable, len(secret.value.encode("utf-8", "surrogatepass"))
            parts = [piece for part in parts for piece in _split(part, secret.value, reference)]
            _hold(secret)
            self._holders.setdefault(name, set()).add(secret.key)
        for marker, key in sorted(known_keys.learned.items(), key=lambda item: -len(item[1])):
            if any(key in part for part in parts if isinstance(part, str)):
                parts = [piece for part in parts for piece in _split(part, key, (marker, "", len(key)))]
                known_keys.store(marker)
                _hold(Secret(marker, key, ""))  # for the next node of a cluster
        return None if parts == [text] else (reveal, (name, is_variable, isinstance(v, bytes), *parts))

    def commit(self, written: Iterable[str | None]) -> None:
        for name in written if _holders else ():
            _holders.pop(name or "", None)
        _holders.update(self._holders)


def _split(part: Any, value: str, reference: tuple[str, str, int]) -> Iterator[Any]:
    if not isinstance(part, str):
        yield part
        return
    for i, text in enumerate(part.split(value)):
        if i:
            yield reference
        if text:
            yield text


def _display_names(names: Iterable[str]) -> list[str]:
    return sorted(name.removeprefix("library state ") or "a setting" for name in names if shown(name))


def take_warning() -> str | None:
    """After a save: what it has withheld. Each secret is announced once, however many variables get it."""
    holders = [name for name, keys in _holders.items() if shown(name) and keys - _announced]
    environment = sorted(_withheld_environment - _announced)
    _announced.update(environment, *(_holders[name] for name in holders))
    if not holders and not environment:
        return None
    fate = message("secrets-in-memory" if vault.exists() else "secrets-only-in-process")
    return message("secret-unsaved", names=abridged(_display_names(holders) + environment), fate=fate)


def obstacles(variables: Iterable[str], environment: dict[str, str]) -> Iterator[str]:
    """Why a new process would lack a secret. `environment`: the keys of variables that the notebook set."""
    def is_lost(key: str) -> bool:
        return not key.startswith((INHERITED, secret_files.LABEL)) and key not in _held

    why = "a secret, which cannot be kept in memory"
    for name in sorted(_holders.keys() & set(variables)):
        if any(map(is_lost, _holders[name])):
            yield f"{name} holds {why}; `%reitos include {name}` saves it"
    for name, key in environment.items():
        if is_lost(key.removeprefix(secret_files.LABEL)):  # restore_variable() reads no file
            yield (f"environment variable {name} is not saved: it looks like {why}; "
                   f"`%reitos include {name}` saves it")


# ---- restoring ----


def reveal(name: str, is_variable: bool, is_bytes: bool, *parts: Any) -> str | bytes:
    """Saved images refer to this function by name. `parts`: text, and (key, environment variable, bytes)."""
    try:
        texts = [part if isinstance(part, str) else _recall(name, is_variable, *part) for part in parts]
    except Unsaveable:
        if name:
            raise
        return IncompleteSetting()
    text = texts[0] if len(texts) == 1 else "".join(texts)  # short secrets are recognized by identity
    return text.encode("utf-8", "surrogateescape") if is_bytes else text


def _recall(name: str, is_variable: bool, key: str, variable: str, size: int) -> str:
    if key.startswith(known_keys.PREFIX):
        return known_keys.require(key, Unsaveable)
    secret, current = _held.get(key), os.environ.get(variable, "")
    if secret is None and _matches(key, current):
        secret = _add(current, variable)
    if secret is None and key.startswith(secret_files.LABEL):
        secret = _recall_from_file(key, size)
    if secret is None and key.startswith(secret_stores.LABEL):
        secret = _recall_read_again(key, size)
    if secret is not None:
        _holders.setdefault(name, set()).add(secret.key)
        _announced.add(secret.key)
        return secret.value
    if "=" not in key and (current or not is_variable):
        return _recall_without_checksum(name, variable, size)
    if variable and not is_variable:  # unlike SECRET_MISSING, this reason keeps the variable for a later load
        raise Unsaveable(stored_reason("unsaved-secret-changed", variable=variable))
    if key.startswith(secret_stores.LABEL) and not is_variable:
        raise Unsaveable(stored_reason("unsaved-secret-unread"))
    raise Unsaveable(stored_reason("unsaved-secret-missing", why=SECRET_MISSING))


def _recall_read_again(key: str, size: int) -> Secret | None:
    """Returns a secret of a notebook service if this process has read it too, or has it in its environment."""
    for value in [*_by_value, *os.environ.values()]:
        if len(value.encode("utf-8", "surrogatepass")) == size and _matches(key, value):
            return _by_value.setdefault(value, Secret(key, value, ""))
    return None


def _recall_from_file(key: str, size: int) -> Secret:
    path = secret_files.path_of(key)
    for value in secret_files.candidates(path, size):
        if _matches(key, value):
            return _by_value.setdefault(value, Secret(key, value, ""))
    raise Unsaveable(stored_reason("unsaved-secret-removed", path=path))


def _recall_without_checksum(name: str, variable: str, size: int) -> str:
    """An older image loads as it did in its release, because it could otherwise never be loaded again."""
    value = os.environ.get(variable)
    _notes.setdefault(variable if value else "", set()).add(name)
    return value or "*" * size  # of the same length, because it may be part of an encoding


def is_incomplete(setting: object) -> bool:
    """Whether plain data contains an IncompleteSetting."""
    if isinstance(setting, dict):
        return any(map(is_incomplete, setting.items()))
    if isinstance(setting, (list, tuple)):
        return any(map(is_incomplete, setting))
    return isinstance(setting, IncompleteSetting)


def repeat_notes() -> None:
    """The last notice was withdrawn unseen."""
    for variable, names in _last_notes.items():
        _notes.setdefault(variable, set()).update(names)


def _describe_replacement(variable: str, names: list[str]) -> str:
    if variable:
        return message("secrets-read-again", variable=variable, names=abridged(names))
    return message("secrets-were-masked", names=abridged(names))


def take_notes() -> list[str]:
    if _notes:
        _last_notes.clear()
        _last_notes.update(_notes)
    listed = {variable: _display_names(names) for variable, names in _notes.items()}
    _notes.clear()
    return [_describe_replacement(variable, names) for variable, names in listed.items() if names]
