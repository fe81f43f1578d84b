"""The properties of the jobs' GPU, which a kernel in a job records for the server's kernels."""

from __future__ import annotations

import hashlib
import json
import os
import tempfile

Properties = dict[str, int | str]  # as PyTorch names them


def properties_of(device: object) -> Properties:
    """Those of the model. The address of a GPU and its UUID differ from job to job."""
    values = {name: getattr(device, name) for name in dir(device) if not name.startswith(("_", "pci_", "uuid"))}
    return {name: value for name, value in values.items() if isinstance(value, (int, str))}


class Profile:
    """A file in `folder` that lists each kind of GPU that jobs with these options have had."""

    def __init__(self, folder: str, job_options: object) -> None:
        key = hashlib.sha256(json.dumps(job_options).encode()).hexdigest()[:12]
        self._path = os.path.join(folder, f"gpu-profile-{key}.json")

    def _read(self) -> list[Properties]:
        try:
            with open(self._path, "rb") as file:
                return [dict(kind) for kind in json.load(file)]
        except (OSError, ValueError, TypeError):  # the next job writes it
            return []

    def known(self) -> Properties:
        """What all of them have had in common; empty before the first job."""
        kinds = self._read()
        return {name: value for kind in kinds for name, value in kind.items()
                if all(other.get(name, value) == value for other in kinds)}

    def record(self, found: Properties) -> list[str]:
        """Describes the answers of known() that this GPU contradicts. Raises OSError."""
        kinds, known = self._read(), self.known()
        if found not in kinds:
            with tempfile.NamedTemporaryFile("w", dir=os.path.dirname(self._path), delete=False) as file:
                json.dump([*kinds, found], file)
            os.replace(file.name, self._path)
        return [f"{name} is {value}, not {known[name]}" for name, value in found.items()
                if known.get(name, value) != value]
