"""Refers to a secret by the file that a library read it from, such as ~/.aws/credentials."""

from __future__ import annotations

import os
import re
import urllib.parse

LABEL = "file "  # prefix of the keys of such secrets (secret_values.py)
LENGTH_MAX = 1 << 20  # characters
CREDENTIAL = re.compile(
    r"/\.(aws|ssh|gnupg|kube|docker|azure|kaggle|huggingface|config|secrets?)/|/secrets/"
    r"|/(\.env[^/]*|[^/]*\.env|[._]netrc|\.(pgpass|pypirc|npmrc|s3cfg|boto|modal\.toml)|rclone\.conf"
    r"|kaggle\.json|kubeconfig|stored_tokens|id_(rsa|dsa|ecdsa|ed25519)|[^/]*\.(pem|key|p12|pfx|jks|keytab))$"
    r"|[/._-](token|secrets?|credentials?|passwords?|api[_-]?keys?|service[_-]account|client_secret[^/]*)"
    r"(\.(txt|json|ya?ml|toml|ini|cfg|conf|pickle))?$", re.I)
NAMES_CREDENTIAL = re.compile(r"CREDENTIAL|TOKEN(?!I)|SECRET|KEY_?(FILE|PATH)|NETRC|KUBECONFIG|AWS_CONFIG_FILE")


def named_by_environment() -> set[str]:
    """Returns the paths in variables such as GOOGLE_APPLICATION_CREDENTIALS."""
    return {os.path.realpath(value) for name, value in os.environ.items()
            if value and NAMES_CREDENTIAL.search(name)}


def portable(path: str | os.PathLike[str]) -> str:
    """Returns the absolute path with `~` for the home folder, which may differ on the next host."""
    absolute, home = os.path.abspath(os.path.expanduser(path)), os.path.expanduser("~/")
    return "~/" + absolute.removeprefix(home) if absolute.startswith(home) else absolute


def label_of(path: str) -> str:
    return LABEL + urllib.parse.quote(portable(path), errors="surrogateescape")


def path_of(key: str) -> str:
    return urllib.parse.unquote(key.partition("=")[0].removeprefix(LABEL), errors="surrogateescape")


def candidates(path: str, size: int) -> set[str]:
    """Returns the values of `size` bytes in a plain, INI or JSON file; none if it cannot be read."""
    try:
        with open(os.path.expanduser(path), encoding="utf-8", errors="replace") as file:
            words = re.findall(r"""[^\s"']+""", file.read(LENGTH_MAX))
    except OSError:
        return set()
    values = {*words, *(re.split(r"[=:]", word, maxsplit=1)[-1] for word in words)}
    return {value for value in values if len(value.encode()) == size}
