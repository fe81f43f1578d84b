"""Keeps keys of the known formats (messages/key-formats.txt) out of the working folder and out of mirrors.

Stored text has a marker with the key's checksum in its place, so another key is another text. The key itself
is in a file in the data folder's `keys`, which is never copied; src/saving/state/known_keys.h shares it.
Another machine finds the key again in the notebook, the script, the arguments or the environment. Text that
still has a marker after that may be shown and compared, but must not run: see require().

Every Python of a job imports this, so keep it light.
"""

from __future__ import annotations

import functools
import hashlib
import os
import re
import sys
from collections.abc import Callable, Iterable

from reitos.resources import job_values
from reitos.wording.catalogue import KEY_FORMATS
from reitos.wording.messages import message

PREFIX = f"{job_values.MASK}key-"
MARKER = re.compile(r"\*{8}key-[0-9a-f]{8}")
CHECKSUM_ROUNDS = 20_000  # as in short_checksum_hex() in C
FOLDER_VARIABLE = "REITOS_KEYS"  # tells a scratch process the folder
# After a leading \b, Python would not search for the literal, but try the pattern at each character.
PATTERNS = [re.sub(r"^\\b([\w-]+)", r"\1(?<!\\w\1)", pattern) for _, pattern in KEY_FORMATS]
# The literal with which each starts. Compiling all patterns would delay every script by milliseconds.
PREFIXES = {pattern: re.split(r".[?*{]|[^\w :/-]", pattern)[0] for pattern in PATTERNS}
# Other names than those of job_values.SECRET_OPTION may be settings, so their values must also look like keys.
# Words with separators do not, as in `--model_key facebook/opt-1.3b`. A false match would keep each checkpoint
# that holds the arguments out of the mirror.
SECRET_SETTING = re.compile(r"[\w.+-]*(token|key|secret|credentials?)="
                            r"(?=.*\d)(?=[^_/.-]*$|.*([a-z\d]{16}|\d[a-z]+\d))[\w/+=.!@#$%-]{12,}"
                            r"|[+-]*([\w-]+\.)*(token|[\w-]*(passw(or)?d|secret|api_?key))=[\w/+=.!@#$%-]{8,}",
                            re.I)

folder = os.environ.get(FOLDER_VARIABLE, "")  # empty if this process has no data folder
read_sources: Callable[[], Iterable[str]] = list  # returns the code in which a missing key may be found
learned: dict[str, str] = {}  # keys by their markers; other threads may add to it, so loops take a copy


def checksum(value: str, salt: str) -> str:
    """Lets a restore recognize the same value. It is stored, so it is slow to compute and only 32 bits long."""
    data, salt_data = (text.encode("utf-8", "surrogatepass") for text in (value, salt))
    return hashlib.pbkdf2_hmac("sha256", data, salt_data, CHECKSUM_ROUNDS, 4).hex()


@functools.cache
def learn(key: str) -> str:
    """Makes this process withhold the key, and returns its marker."""
    marker = PREFIX + checksum(key, "key")
    learned[marker] = key
    return marker


@functools.cache
def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.ASCII)


def find(text: str) -> list[str]:
    """Returns the keys of a known format in the text."""
    possible = [pattern for pattern, prefix in PREFIXES.items() if prefix in text]
    return [match[0] for pattern in possible for match in _compile(pattern).finditer(text)]


def hide(text: str) -> str:
    """Returns the text with markers in place of keys, which it learns. For any thread."""
    for key in find(text):
        learn(key)
        learn(key.replace("\\n", "\n"))  # the value of a literal with a PEM key
    for marker, key in sorted(learned.items(), key=lambda item: -len(item[1])):
        text = text.replace(key, marker)
    return text


hide_source = functools.lru_cache(4096)(hide)  # for code, which each save looks at again


def hide_arguments(words: list[str]) -> list[str]:
    """Returns a command's words without secrets. Words that it has returned stay as they are.

    The value of an option such as --token becomes plain asterisks, because a run continues with a new one.
    Any other secret becomes a marker, so that a change is noticed.
    """
    hide(" ".join(words))  # the run's variables may hold the keys that get asterisks
    words = job_values.mask_options(words, job_values.SECRET_OPTION)
    settings = [word for word in words if "=" in word]
    settings += [f"{option}={word}" for option, word in zip(words, words[1:], strict=False)
                 if option.startswith("-") and not word.startswith("-")]
    settings += [f"{name}={value}" for name, value in _environment().items() if value in " ".join(words)]
    for setting in filter(SECRET_SETTING.fullmatch, settings):
        if not os.path.exists(value := setting.partition("=")[2]):
            learn(value)
    return list(map(hide, words))


def _environment() -> dict[str, str]:
    """Returns the environment variables, without counting as a read by the run."""
    return {os.fsdecode(name): os.fsdecode(value) for name, value in os.environb.copy().items()}


def _path_of(marker: str) -> str:
    return f"{folder}/{marker.removeprefix(PREFIX)}"


def store(marker: str) -> None:
    """Makes a learned key durable on this machine, if there is a data folder. Raises OSError."""
    path = _path_of(marker)
    if not folder or os.path.exists(path):
        return
    os.makedirs(folder, 0o700, exist_ok=True)
    with open(f"{path}.{os.getpid()}", "wb", buffering=0) as file:
        file.write(os.fsencode(learned[marker]))
        os.fsync(file.fileno())
    os.replace(file.name, path)


def erase(text: str) -> None:
    """Removes the keys in the text from the data folder."""
    for marker in MARKER.findall(hide(text)):
        if os.path.exists(_path_of(marker)):
            os.unlink(_path_of(marker))


def search() -> list[str]:
    """Learns the keys that this process has been given, and returns all that it knows."""
    hide_arguments(list(map(str, sys.argv)))
    for text in (*_environment().values(), *read_sources()):
        hide_source(str(text))
    return list(learned.values())


def recall(marker: str) -> str | None:
    """Returns the key for which the marker stands, or None if this machine does not have it."""
    if marker not in learned and folder and os.path.exists(_path_of(marker)):
        with open(_path_of(marker), "rb") as file:
            learn(os.fsdecode(file.read()))
    if marker not in learned:
        search()
    return learned.get(marker)


def show(text: str, quote: Callable[[str], str] = str) -> str:
    """Reverses hide(), except for the keys that this machine does not have."""
    return MARKER.sub(lambda match: quote(recall(match[0]) or match[0]), text)


def require(text: str, refusal: type[Exception] = LookupError) -> str:
    """Reverses hide() for code that is about to run, or for its data. Raises `refusal` if it cannot."""
    text = show(text)
    if missing := MARKER.search(text):
        raise refusal(message("key-missing", marker=missing[0]))
    return text
