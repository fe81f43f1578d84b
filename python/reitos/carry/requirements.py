"""Records the distributions that a run has imported, and names those that another machine lacks."""

from __future__ import annotations

import functools
import importlib.util
import os
import re
import shlex
import sys

from reitos.state.common.restored import abridged
from reitos.state.process import packages
from reitos.state.process.packages import Distribution
from reitos.wording.messages import message

Requirements = dict[str, tuple[str, bool]]  # see Manifest.packages
REQUIREMENT = re.compile(r"[a-z0-9]\w*==[\w.!+]+", re.ASCII)


@functools.cache
def _provided_by(name: str, distribution: Distribution) -> set[str]:
    return packages.top_level_names(name, distribution)


@functools.lru_cache(1)
def find_imported(captured: tuple[str, str]) -> Requirements:
    """Takes the result of ImportWatch.capture()."""
    versions = dict(entry.split("==", 1) for entry in captured[0].split())
    imported, found = set(captured[1].split()), {}
    installed = packages.list_distributions(packages.site_stamp())
    others = imported - installed.keys()  # only these need the slow listings
    for name, distribution in sorted(installed.items()):
        if name in imported or others and others & _provided_by(name, distribution):
            is_on_index = not os.path.exists(f"{distribution.metadata}/direct_url.json")
            found[name] = versions.get(name, distribution.version), is_on_index
    return found


def _installer(is_script: bool) -> str:
    if importlib.util.find_spec("pip") is None:
        return "!" * (not is_script) + f"uv pip install --python {shlex.quote(sys.executable)}"
    return f"{shlex.quote(sys.executable)} -m pip install" if is_script else "%pip install"


def describe_differences(saved: Requirements, is_script: bool) -> list[str]:
    """Sentences for the user. The general notice of a restore then leaves these packages out."""
    installed = packages.list_distributions(packages.site_stamp())
    differing = {name: version for name, (version, _) in saved.items()
                 if name not in installed or installed[name].version != version}
    packages.reported.update(differing)
    notes, from_index, from_source = [], [], []
    for name in sorted(differing, key=lambda name: (name in installed, name)):
        here = installed[name].version if name in installed else "missing"
        text, requirement = f"{name} {differing[name]} (here: {here})", f"{name}=={differing[name]}"
        if saved[name][1] and REQUIREMENT.fullmatch(requirement):
            from_index.append((text, requirement))
        else:  # an index may have a stranger's package of that name
            from_source.append(text)
    if from_index:
        texts, wanted = zip(*from_index, strict=True)
        command = f"{_installer(is_script)} {shlex.join(wanted)}"
        notes.append(message("packages-differ", packages=abridged(list(texts)), command=command))
    if from_source:
        notes.append(message("local-packages-differ", packages=abridged(from_source)))
    return list(notes)
