"""Recognizes the values that a scheduler gives to one job, and that differ when the job is submitted again.

`--out runs/48151` in job 48151 and `--out runs/62342` in job 62342 are the same argument. The index of a job
array is no such value, because it selects the work. Every Python of a job imports this, so keep it light.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

Values = dict[str, str]  # the kind of each value, such as {"48151": "job"}

ARRAY_INDICES = ("SLURM_ARRAY_TASK_ID", "PBS_ARRAY_INDEX", "PBS_ARRAYID", "SGE_TASK_ID", "LSB_JOBINDEX",
                 "AWS_BATCH_JOB_ARRAY_INDEX")  # as in run_name.c
VARIABLES_BY_KIND = {
    "job": ("SLURM_JOB_ID", "SLURM_JOBID", "SLURM_ARRAY_JOB_ID", "PBS_JOBID", "LSB_JOBID", "FLUX_JOB_ID",
            "OAR_JOB_ID", "COBALT_JOBID", "AWS_BATCH_JOB_ID"),
    "host": ("HOSTNAME", "SLURMD_NODENAME", "SLURM_JOB_NODELIST", "SLURM_NODELIST", "MASTER_ADDR"),
    "port": ("MASTER_PORT",),
    "scratch": ("TMPDIR", "SLURM_TMPDIR", "LOCAL_SCRATCH", "LSCRATCH", "PBS_JOBFS", "_CONDOR_SCRATCH_DIR"),
}
# At some sites these name a job's own folder. Elsewhere they are a user's lasting folder, or a setting.
SITE_SCRATCH_VARIABLES = ("SCRATCH", "SCRATCHDIR", "SCRATCH_DIR", "LOCALSCRATCH", "JOBSCRATCH", "JOB_SCRATCH",
                          "L_SCRATCH_JOB", "SLURM_SCRATCH", "SLURM_JOB_TMPDIR", "SNIC_TMP", "SGE_LOCALDIR")
SCRATCH_VARIABLES = *VARIABLES_BY_KIND["scratch"], *SITE_SCRATCH_VARIABLES
LAYOUT_VARIABLES = {"LOCAL_RANK", "LOCAL_WORLD_SIZE", "GROUP_RANK", "NODE_RANK", "SLURM_LOCALID",
                    "SLURM_NODEID", "SLURM_NTASKS_PER_NODE", "SLURM_GPUS_ON_NODE", "MPI_LOCALRANKID",
                    "MPI_LOCALNRANKS", "OMPI_COMM_WORLD_LOCAL_RANK", "OMPI_COMM_WORLD_LOCAL_SIZE",
                    "MV2_COMM_WORLD_LOCAL_RANK"}
PLACEMENT = re.compile(
    r"_|PWD|OLDPWD|SHLVL|PS1|TMPDIR|LC_CTYPE|HOSTNAME|(LD_LIBRARY_|PYTHON|MAN|MODULE)?PATH|OMP_NUM_THREADS"
    r"|((LOCAL|GROUP|ROLE|NODE)_)?(RANK|WORLD_SIZE)|ROLE_NAME|(\w+_)?(VISIBLE_DEVICES|PORT|ADDR|JOB_?ID)"
    r"|GPU_DEVICE_ORDINAL|ZE_AFFINITY_MASK"
    r"|(REITOS|TORCHELASTIC|TORCH_NCCL|NCCL|GLOO|PET|SLURMD?|SRUN|PMIX?|OMPI|UV|CONDA|_CE|PYENV|_*LMOD)_\w+"
    r"|UV|VIRTUAL_ENV\w*|LOADEDMODULES|_LMFILES_|_ModuleTable\w+")  # the names of stored steps depend on it
OF_THE_SESSION = re.compile(r"HOME|USER|LOGNAME|SHELL|TERM|LANG|DISPLAY|COLUMNS|LINES|HOST|TMP|TEMP|NSLOTS"
                            r"|(PBS|LSB|LSF|SGE|OAR|_CONDOR|AWS_BATCH|KUBERNETES|SSH|XDG|JPY|JUPYTER\w*)_\w+"
                            r"|(HF|TORCH)_(HOME|\w+_CACHE)|\w+_NUM_THREADS|NCPUS"
                            r"|(MY_|K8S_)?(POD|POD_(NAME|NAMESPACE|IP|UID)|NODE_NAME)")
ADDRESS_OPTION = re.compile(r"-*([\w.-]+[-_.])?(port|(master|coordinator)[-_](addr|address|ip|host)"
                            r"|rdzv[-_](endpoint|id)|dist[-_]url|local[-_]rank)")
SECRET_OPTION = re.compile(r"--token|-*([\w.-]+[-_.])?(api[-_]?key|password|secret"
                           r"|(hf|hub|auth|access|api)[-_]token)")
TCP_ADDRESS = re.compile(r"tcp://[^/\s]+:\d+")
MASK = "********"


def is_setting(name: str) -> bool:
    """Returns whether an environment variable may say what to compute, and not only where or as whom."""
    if name in ARRAY_INDICES:
        return True
    if name in VARIABLES_BY_KIND["scratch"]:
        return False
    return not PLACEMENT.fullmatch(name) and not OF_THE_SESSION.fullmatch(name)


def scratch_folders(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns the job's scratch folders, by variable."""
    folders = {}
    for name in SCRATCH_VARIABLES:
        folder = environ.get(name, "").rstrip("/")
        is_lasting = name in SITE_SCRATCH_VARIABLES and os.path.basename(folder) == environ.get("USER")
        if os.path.isabs(folder) and not is_lasting:
            folders[name] = folder
    return folders


def present() -> Values:
    """Returns the values of this process's job."""
    values = {os.uname().nodename: "host"}
    for kind, names in VARIABLES_BY_KIND.items():
        for name in names:
            values[os.environ.get(name, "").rstrip("/")] = kind
    values.update(dict.fromkeys(scratch_folders(os.environ).values(), "scratch"))
    if "SGE_ROOT" in os.environ:  # elsewhere, JOB_ID may be the user's own number of a setting
        values[os.environ.get("JOB_ID", "")] = "job"
    for value, kind in list(values.items()):
        start = re.split(r"[.\[]", value)[0]  # as in 4815[2].server and node7.example.org
        if kind == "job" or (kind == "host" and not start.isdecimal()):
            values[start] = kind
    values.pop("", None)
    return values


def is_batch_job() -> bool:
    """Returns whether a cluster's scheduler has started this process."""
    return "job" in present().values()


def replace(text: str, replacements: dict[str, str]) -> str:
    """Returns the text with each key replaced by its value, except inside a longer number."""
    found = sorted((value for value in replacements if value in text), key=len, reverse=True)
    if not found:
        return text
    pattern = rf"(?<!\d)(?<!\b0\.)({'|'.join(map(re.escape, found))})(?!\d)"
    return re.sub(pattern, lambda match: replacements[match[0]], text)


def generalize(text: str, values: Values) -> str:
    """Returns the text with the name of its kind in place of each of the job's values."""
    text = TCP_ADDRESS.sub("<address>", text)
    return replace(text, {value: f"<{kind}>" for value, kind in values.items()})


def mask_options(words: list[str], option: re.Pattern[str]) -> list[str]:
    """Returns the arguments with asterisks for the value of each matching option."""
    masked = []
    for previous, word in zip(["", *words], words, strict=False):
        name, equals, _ = word.partition("=")
        if equals and option.fullmatch(name):
            masked.append(f"{name}={MASK}")
        elif previous.startswith("-") and option.fullmatch(previous) and not word.startswith("-"):
            masked.append(MASK)
        else:
            masked.append(word)
    return masked


def generalize_arguments(words: list[str], values: Values) -> list[str]:
    """Returns the arguments without the job's values, addresses and secrets."""
    words = mask_options(mask_options(words, SECRET_OPTION), ADDRESS_OPTION)
    return [generalize(word, values) for word in words]


def translate(words: list[str], values: Values, others: list[str], other_values: Values) -> list[str]:
    """Returns one job's arguments, each spelled as its counterpart among another job's, if it has one."""
    counterparts: dict[tuple[str, str], list[str]] = {}
    for key, other in zip(_with_options(others, other_values), others, strict=True):
        counterparts.setdefault(key, []).append(other)
    translated = []
    for key, word in zip(_with_options(words, values), words, strict=True):
        candidates = counterparts.get(key) or [word]
        translated.append(candidates.pop(0))
    return translated


def _with_options(words: list[str], values: Values) -> list[tuple[str, str]]:
    """Returns each generalized argument after the option whose value it may be, or after an empty string."""
    pairs = []
    for previous, word in zip(["", *words], generalize_arguments(words, values), strict=False):
        is_value = previous.startswith("-") and "=" not in previous and not word.startswith("-")
        pairs.append((previous if is_value else "", word))
    return pairs
