#!/bin/sh
# Prints the folder of an environment with conda-forge's packages, creating it if necessary:
#   scripts/conda-env.sh NAME [--no-deps] PACKAGE...
# It lives in the user's cache directory, keyed by the arguments, so that all clones share it.
# @PLATFORM@ in a package stands for this machine's platform, such as linux-64.
# `scripts/conda-env.sh --client` prints the program that would create it, and fails if there is none.
set -eu

# After `conda init` or its equivalents, the client may be only a shell function and a variable.
find_client() {
    for program in micromamba mamba "${MAMBA_EXE:-mamba}" conda "${CONDA_EXE:-conda}"; do
        command -v "$program" && return 0
    done
    return 1
}

if [ "$1" = --client ]; then
    find_client
    exit
fi
name=$1
shift
platform=linux-$(uname -m | sed 's/^x86_64$/64/')
for package; do
    shift
    set -- "$@" "$(echo "$package" | sed "s/@PLATFORM@/$platform/")"
done
cache=${XDG_CACHE_HOME:-$HOME/.cache}/reitos/conda
folder=$cache/$name-$(echo "$*" | sha256sum | cut -c1-12)
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -f "$folder/.complete" ]; then
    if ! client=$(find_client); then
        echo "setup: the $name environment comes from conda-forge; install micromamba, mamba or conda" >&2
        exit 1
    fi
    echo "setup: conda-forge's packages into $folder" >&2
    rm -rf "$folder"
    "$client" create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge "$@" >&2
    touch "$folder/.complete"
fi
echo "$folder"
