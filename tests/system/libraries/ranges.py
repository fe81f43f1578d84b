"""What the adapters declare about their libraries' versions, and what the test environments pin."""

import ast
import re
from pathlib import Path
from typing import NamedTuple

REPO = Path(__file__).resolve().parents[3]
ADAPTERS = REPO / "python/reitos/state/adapters"
# The first that has a library counts, and after them any other environment.
NEWEST_ENVIRONMENTS = "libraries", "tensorflow", "trainers", "objects", "ml"
DISTRIBUTIONS = {"bs4": "beautifulsoup4", "cupy": "cupy-cuda12x", "cv2": "opencv-python-headless",
                 "faiss": "faiss-cpu", "google": "google-auth", "llama_index": "llama-index-core",
                 "mlflow": "mlflow-skinny",
                 "PIL": "pillow", "sklearn": "scikit-learn", "tensorflow": "tensorflow-cpu",
                 "pygame": "pygame-ce", "xgboost": "xgboost-cpu", "zmq": "pyzmq"}


class Range(NamedTuple):
    oldest: str | None
    tested: str | None


def normalized(distribution):
    return distribution.lower().replace("_", "-")


def distribution_of(package):
    return normalized(DISTRIBUTIONS.get(package, package))


def _calls(*functions):
    """Those in the adapters' source, which can be read without the libraries."""
    for file in sorted(ADAPTERS.rglob("*.py")):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in functions:
                yield node


def declared_ranges():
    """{package: Range}"""
    ranges = {}
    for call in _calls("Adapter", "BuiltIn"):
        named = {keyword.arg: ast.literal_eval(keyword.value) for keyword in call.keywords}
        ranges[ast.literal_eval(call.args[0])] = Range(named.get("oldest"), named.get("tested"))
    return ranges


def _pins(text):
    return {normalized(name): version for name, version in re.findall(r"^([\w.-]+)==(\S+)", text, re.M)}


def frozen(environment):
    """{distribution: version}"""
    return _pins((REPO / f"tests/envs/{environment}-requirements.txt").read_text())


def newest_pins():
    pins = {}
    for file in REPO / "python/requirements.txt", *sorted((REPO / "tests/envs").glob("*requirements.txt")):
        if not file.name.startswith("oldest"):
            pins.update(_pins(file.read_text()))
    for environment in reversed(NEWEST_ENVIRONMENTS):
        pins.update(frozen(environment))
    return pins


def oldest_pins():
    """Without the libraries that are only installed beside the tested ones."""
    text = (REPO / "tests/envs/oldest-requirements.in").read_text()
    return _pins(text.partition("# What the tests also import")[0])


def release(version):
    """Such as "2.1" for "2.1.3"; None for None."""
    return version and ".".join(version.split(".")[:2])
