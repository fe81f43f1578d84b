"""The paths that do not count as a notebook's files, and why."""

from __future__ import annotations

import os
import re
import tempfile

# Never output: devices, and caches that other processes share and that are valid whenever they were written.
NOT_OUTPUT = re.compile(r"^/(proc|sys|dev(?!/shm/))/|/(site|dist)-packages/"
                        r"|/(torchinductor_|pymp-|outdated_cache_|ipykernel_\d|reitos-(tune|sticky)-)"
                        r"|/(__pycache__|\.cache|\.ipython|\.triton|\.nv)(/|$)|\.lock$"
                        r"|\.resume\.d(/|$)")  # the last: a job's records (script/common/job.py)
DATA_CACHE_VARIABLES = "XDG_CACHE_HOME", "HF_HOME", "HF_HUB_CACHE", "HF_DATASETS_CACHE", "TORCH_HOME"
CACHE_VARIABLES = *DATA_CACHE_VARIABLES, "IPYTHONDIR", "MPLCONFIGDIR"
# In a cache: what tools make again by themselves, their bookkeeping, and logins.
NOT_DATA = re.compile(r"/\.|/(matplotlib|fontconfig|pip|uv|reitos|wandb|numba|torch_extensions|torch/kernels"
                      r"|xet|token|stored_tokens)(/|$)")

# Output, but not undone: a service or native code writes there.
LIBRARY_FOLDERS = re.compile(r"/(wandb|catboost_info)(/|$)")

# Not blamed on a cell: notebooks, kept copies, the files of editors and version control, and logs.
NOT_THE_CELLS = re.compile(r"\.ipynb$|\.after-savepoint|tfevents|^(nohup\.out|slurm-.*\.out|core(\.\d+)?)$"
                           r"|^\.(~|#|nfs|git$|hg$|ipynb_checkpoints$|virtual_documents$|jupyter|vscode|idea$"
                           r"|local$|config$|conda$|venv$|DS_Store$|\w*_history$|\w*_cache$|.*\.sw.$)|~$"
                           r"|^node_modules$|^\.tmp[A-Za-z0-9]{6}$")  # the last: a killed write of safetensors
TORCHRUN_LOG = re.compile(r"_\w{8}/attempt_\d+/(\d+/|filtered_)(stdout\.log|stderr\.log|error\.json)$")
OUR_FOLDER_MARKS = {"on-demand.json", "meta.db", "pyvenv.cfg"}  # our logs and mirror, data folder, environments
TEMPORARY = "/tmp", "/var/tmp", "/dev/shm"

# Not carried to another host. RUNTIME_FILE applies directly below a temporary folder.
SYSTEM = re.compile(r"/(usr|etc|bin|sbin|lib\w*|run|boot|proc|sys|dev(?!/shm/))(/|$)|/(var|home|opt)?$")
SERVICE_FOLDERS = "/var/spool", "/var/log", "/var/lib", "/var/cache"
RUNTIME_FILE = re.compile(r"\.|reitos|sem\.|torch_\d|psm_|nccl-|cuda\.|krb5cc|__KMP|nvidia-mps|ray$|dask-")


def _below_working_directory(path: str) -> str:
    """The working directory may itself lie in a cache."""
    folder = os.getcwd().rstrip(os.sep)
    return path.removeprefix(folder) if (path + os.sep).startswith(folder + os.sep) else path


def is_output(path: str) -> bool:
    path = _below_working_directory(path)
    caches = tuple(os.path.join(os.environ[name], "") for name in CACHE_VARIABLES if os.environ.get(name))
    return not NOT_OUTPUT.search(path) and not (path + os.sep).startswith(caches)


def is_followed(path: str) -> bool:
    """Whether an undo concerns it: it is neither in a cache nor in a library's own folder."""
    return is_output(path) and not LIBRARY_FOLDERS.search(_below_working_directory(path))


def is_cached_data(path: str) -> bool:
    """Whether it is in a cache, and a later program may depend on it, as on a downloaded model."""
    if is_output(path):
        return False
    _, mark, rest = (_below_working_directory(path) + os.sep).partition("/.cache/")
    for folder in filter(None, map(os.environ.get, DATA_CACHE_VARIABLES)):
        if (path + os.sep).startswith(os.path.join(folder, "")):
            mark, rest = folder, path.removeprefix(folder.rstrip(os.sep))
    rest = os.sep + rest.strip(os.sep)
    return bool(mark) and not NOT_OUTPUT.search(rest) and not NOT_DATA.search(rest)


def is_incidental(path: str) -> bool:
    if TORCHRUN_LOG.search(path):
        return True
    return bool(NOT_THE_CELLS.search(os.path.basename(path))) or not is_followed(path)


def is_tools_own(path: str) -> bool:
    """Whether native code or a child writes it for itself, as git does its index and a driver its buffers."""
    folder, name = os.path.split(path)
    if not is_followed(path) or TORCHRUN_LOG.search(path) or (folder in TEMPORARY and RUNTIME_FILE.match(name)):
        return True
    names = _below_working_directory(path).split(os.sep)
    return any(NOT_THE_CELLS.search(name.replace("tfevents", "").removesuffix(".ipynb")) for name in names)


def is_shared(folder: str) -> bool:
    """Whether unrelated programs write there all the time."""
    shared = os.sep, os.path.expanduser("~"), tempfile.gettempdir(), *TEMPORARY, "/dev", "/proc", "/sys"
    is_top = os.path.dirname(folder) == os.sep and folder.startswith(("/usr", "/var", "/run", "/etc", "/home"))
    return folder != os.getcwd() and (folder in shared or is_top)
