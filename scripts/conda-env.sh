#!/bin/sh
# Prints the folder of an environment with conda-forge's packages, creating it if necessary:
#   scripts/conda-env.sh NAME [--no-deps] PACKAGE...
# It lives in the user's cache directory, keyed by the arguments, so that all clones share it.
set -eu
name=$1
shift
cache=${XDG_CACHE_HOME:-$HOME/.cache}/reitos/conda
folder=$cache/$name-$(echo "$*" | sha256sum | cut -c1-12)
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -f "$folder/.complete" ]; then
    if ! client=$(command -v micromamba || command -v mamba || command -v conda); then
        echo "setup: the $name environment comes from conda-forge; install micromamba, mamba or conda" >&2
        exit 1
    fi
    echo "setup: conda-forge's packages into $folder" >&2
    rm -rf "$folder"
    "$client" create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge "$@" >&2
    touch "$folder/.complete"
fi
echo "$folder"
