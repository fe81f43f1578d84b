"""`reitos kernelspec protect` and `unprotect`.

A kernelspec is changed where it is, because an environment's takes precedence over the user's. The original
stays in its metadata, where launcher.py and src/kernels/shimc/kspec.c read its command. Only the fields that
wrap() sets are ever taken from there, so the user can edit the file meanwhile.
"""

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

from jupyter_client.kernelspec import KernelSpec, KernelSpecManager, NoSuchKernel
from traitlets import TraitError

from reitos.doctor import kernel_trial
from reitos.doctor.child import ProbeError, unwind_with_parent
from reitos.doctor.kernel_encryption import ENCRYPTION, describe_remedy, lost_encryption
from reitos.programs import find_program
from reitos.kernel_names import launcher, remaining_data, setting

FIELD = "reitos_protection"
LAUNCHER = "reitos_launcher.py"
MARKER = "REITOS_PROTECTED"
ARGUMENTS = ["kernel-proxy", "-f", "{connection_file}"]
COVERED = """\
New {name} kernels save their state:
  - in every client that uses {folder}, until ipykernel is reinstalled
  - in every JupyterLab or Jupyter Server of yours that has REITOS installed
Not covered: running kernels, and the {name} of another environment in any other client.
Under `uv run --with jupyterlab`, that Jupyter needs REITOS too: add its wheel to the project."""
UNCHECKED = "New {name} kernels run under REITOS ({folder}). Whether they can save was not checked."
UNCOVERED = """\
New {name} kernels do not save their state ({folder}).
If you ran `protect` in another environment, run `unprotect` there too."""

Spec = dict[str, Any]


class KernelspecError(Exception):
    """Its text is for the user."""


def find(manager: KernelSpecManager, name: str) -> tuple[Path, Spec]:
    try:
        found = manager.get_kernel_spec(name)
        if not all(isinstance(word, str) for word in found.argv):
            raise ValueError("argv must be a list of strings")
        file = Path(found.resource_dir, "kernel.json")
        if not file.exists():  # ipykernel's built-in one
            return file.parent, vars(found).get(FIELD) or found.to_dict()
        return file.parent, json.loads(file.read_bytes())
    except NoSuchKernel:
        raise KernelspecError(f"no kernel is called {name}; see `jupyter kernelspec list`") from None
    except (ValueError, TypeError, TraitError) as error:
        raise KernelspecError(f"the kernel.json of {name} is not valid: {error}") from None


def write(folder: Path, spec: Spec) -> None:
    """By renaming, because conda and uv link the file to other environments."""
    temporary = folder / f".kernel-{os.getpid()}.json"
    try:
        temporary.write_text(json.dumps(spec, indent=1), encoding="utf-8")
        if (folder / "kernel.json").exists():
            shutil.copymode(folder / "kernel.json", temporary)
        temporary.replace(folder / "kernel.json")
    finally:
        temporary.unlink(missing_ok=True)


def is_interpreter(word: str) -> bool:
    return os.path.isabs(word) and os.path.basename(word).startswith("python")


def wrap(original: Spec, folder: Path, is_copy: bool) -> Spec:
    python = original["argv"][0]
    follows_jupyter = python in launcher.PLAIN_NAMES and not folder.is_relative_to(sys.prefix)
    if not follows_jupyter and not is_interpreter(python):
        python = sys.executable
    metadata = original.get("metadata", {}) | {
        FIELD: {"original": original, "program": find_program("reitos"), "copy": is_copy, "python": python,
                "keeps_encryption": True}}
    return original | {
        "argv": [python, "-I", str(folder / LAUNCHER), *ARGUMENTS],
        # VS Code hides an environment's python3 unless it sets a variable.
        "env": original.get("env", {}) | {MARKER: "1"},
        "interrupt_mode": "message", "metadata": metadata}


def apply_setting(name: str, spec: KernelSpec) -> None:
    """Protects a loaded kernelspec if the user's setting says so. No file changes."""
    if "kernel-proxy" in spec.argv or not spec.argv or spec.language.lower() != "python":
        return
    if not setting.is_protected(name):
        return
    program, has_file = find_program("reitos"), Path(spec.resource_dir, "kernel.json").exists()
    python = spec.argv[0] if is_interpreter(spec.argv[0]) else sys.executable
    vars(spec)[FIELD] = spec.to_dict()  # for find()
    spec.argv = [program, *ARGUMENTS, "--kernel", spec.resource_dir if has_file else name, "--python", python]
    spec.interrupt_mode = "message"


def restore_encryption(name: str, spec: KernelSpec) -> None:
    """Adds lost_encryption() to a loaded kernelspec. No file changes.

    Raises KernelspecError if the kernelspec runs another installation, whose proxy might ignore the keys.
    """
    lost = lost_encryption(spec.argv, spec.metadata)
    if not lost:
        return
    program = spec.metadata[FIELD]["program"] if FIELD in spec.metadata else spec.argv[0]
    is_uninstalled = FIELD in spec.metadata and not os.access(program, os.X_OK)  # the original then starts
    if not is_uninstalled and os.path.realpath(program) != os.path.realpath(find_program("reitos")):
        raise KernelspecError(f"its kernelspec lacks {ENCRYPTION}, and runs another installation of REITOS; "
                              f"{describe_remedy(name, spec.metadata)}")
    spec.metadata = spec.metadata | {ENCRYPTION: lost}


def unwrap_argv(argv: list[str], wrapping: Spec) -> list[str]:
    """The original command, with the user's changes to the interpreter and any arguments that were appended."""
    original: list[str] = wrapping["original"]["argv"]
    at = next((i for i, word in enumerate(argv) if os.path.basename(word) == LAUNCHER), None)
    if at is None:
        return argv
    start = [word for word in argv[:at] if word != "-I"]
    appended = argv[at + 1 + len(ARGUMENTS):]
    runs_python = original[0] in launcher.PLAIN_NAMES or is_interpreter(original[0])
    # Earlier releases did not record which interpreter they wrote in place of a plain name.
    written = wrapping.get("python", original[0] if is_interpreter(original[0]) else None)
    is_edited = runs_python and written is not None and start != [written]
    return [*(start if is_edited else original[:1]), *original[1:], *appended]


def unwrap(spec: Spec) -> Spec:
    """Reverses wrap(), and keeps every later edit."""
    wrapping = spec["metadata"][FIELD]
    original = wrapping["original"]
    plain: Spec = spec | {"argv": unwrap_argv(spec["argv"], wrapping)}
    if plain.get("interrupt_mode") == "message":
        if "interrupt_mode" in original:
            plain["interrupt_mode"] = original["interrupt_mode"]
        else:
            del plain["interrupt_mode"]
    for field, added in ("env", MARKER), ("metadata", FIELD):
        plain[field] = {key: value for key, value in spec.get(field, {}).items() if key != added}
        if not plain[field] and field not in original:
            del plain[field]
    if not wrapping.get("keeps_encryption") and ENCRYPTION in original.get("metadata", {}):
        plain["metadata"].setdefault(ENCRYPTION, original["metadata"][ENCRYPTION])  # earlier releases drop it
    return plain


def is_unedited_copy(folder: Path, spec: Spec) -> bool:
    """Whether protect() made this folder, and it holds nothing of the user's. The launcher was copied last."""
    wrapping = spec["metadata"][FIELD]
    if not wrapping["copy"] or unwrap(spec) != wrapping["original"] or not (folder / LAUNCHER).exists():
        return False
    made_ns = (folder / LAUNCHER).stat().st_ctime_ns
    others = set(folder.rglob("*")) - {folder / "kernel.json"}
    return all(file.lstat().st_ctime_ns <= made_ns for file in others)


def copy_for_user(manager: KernelSpecManager, name: str, source: Path) -> Path:
    folder = Path(manager.user_kernel_dir, name.lower())
    folder.mkdir(parents=True)
    shutil.copytree(source, folder, dirs_exist_ok=True, copy_function=shutil.copyfile)
    folder.chmod(0o755)
    return folder


def require_original(folder: Path, spec: Spec) -> None:
    """An edit that replaces all metadata leaves the launcher without a command."""
    is_wrapped = any(os.path.basename(word) == LAUNCHER for word in spec.get("argv", ()))
    if is_wrapped and FIELD not in spec.get("metadata", {}):
        plain = json.dumps([spec["argv"][0], "-m", "ipykernel_launcher", "-f", "{connection_file}"])
        raise KernelspecError(f"{folder / 'kernel.json'} has lost metadata.{FIELD}, which held its original "
                              f"command; set argv to that command, such as {plain}")


def require_saving(name: str, folder: Path, spec: Spec) -> None:
    """Runs a kernel of an unwrapped kernelspec, and raises KernelspecError unless it saves its state."""
    argv = spec["argv"]
    try:
        if "kernel-proxy" not in argv:
            kernel_trial.try_spec(spec, folder)
        elif "--kernel" in argv[:-1]:
            kernel_trial.try_name(argv[argv.index("--kernel") + 1])
        else:
            kernel_trial.try_name("python3")
    except ProbeError as error:
        raise KernelspecError(f"the state of {name} cannot be saved, so nothing was changed: {error}") from None


def protect(manager: KernelSpecManager, name: str, checks: bool = True) -> Path:
    """Returns the kernelspec's folder. Raises KernelspecError or OSError, as unprotect() does."""
    source, spec = find(manager, name)
    require_original(source, spec)
    folder, is_copy = source, False
    if FIELD in spec.get("metadata", {}):  # REITOS may have moved since
        spec, is_copy = unwrap(spec), is_unedited_copy(folder, spec)
    if spec.get("language", "").lower() != "python" or not spec.get("argv"):
        raise KernelspecError(f"{name} is not a Python kernel, so its variables cannot be saved")
    if checks:
        require_saving(name, folder, spec)
    if "kernel-proxy" in spec["argv"]:
        return folder
    if not (folder / "kernel.json").exists():
        spec["argv"][0] = "python"  # the copy serves all of the user's environments
    # Also if it is writable: a group's kernelspec is not one member's to change.
    is_own = folder.stat().st_uid == os.geteuid() and os.access(folder, os.W_OK)
    if not is_own or not (folder / "kernel.json").exists():
        folder, is_copy = copy_for_user(manager, name, source), True
    shutil.copyfile(launcher.__file__, folder / LAUNCHER)
    write(folder, wrap(spec, folder, is_copy))
    if folder != source and find(manager, name)[0] != folder:
        shutil.rmtree(folder)
        raise KernelspecError(f"you cannot change {source}, and Jupyter prefers it to your own kernels; "
                              "set JUPYTER_PREFER_ENV_PATH=0, or run `reitos kernelspec install`")
    return folder


def unprotect(manager: KernelSpecManager, name: str) -> Path:
    folder, spec = find(manager, name)
    require_original(folder, spec)
    wrapping = spec.get("metadata", {}).get(FIELD)
    if wrapping and is_unedited_copy(folder, spec):
        shutil.rmtree(folder)
    elif wrapping:
        write(folder, unwrap(spec))
        (folder / LAUNCHER).unlink(missing_ok=True)
    elif "kernel-proxy" in spec.get("argv", ()):
        raise KernelspecError(f"{name} is a separate REITOS kernel; run `jupyter kernelspec remove {name}`")
    return folder


def main() -> None:
    action, name, checks, data, mirror = sys.argv[1:]
    unwind_with_parent()
    protects = action == "protect"
    try:
        if protects:
            folder = protect(KernelSpecManager(), name, bool(checks))
        else:
            folder = unprotect(KernelSpecManager(), name)
    except (KernelspecError, OSError) as error:
        sys.exit(f"reitos kernelspec: {error}")
    try:
        setting.store(name, protects)
    except OSError as error:
        if not protects:
            sys.exit(f"reitos kernelspec: Jupyter Server still protects {name}: {error}")
        print(f"New {name} kernels of {folder} run under REITOS. Those of other environments do not, because "
              f"your setting cannot be written: {error}")
    else:
        text = COVERED if checks else UNCHECKED
        print((text if protects else UNCOVERED).format(name=name, folder=folder))
    if not protects:
        print(remaining_data.describe(data, mirror))
