#!/bin/sh
# Provides a test environment as build/venv-NAME:  scripts/testenv.sh NAME REQUIREMENTS
# The environment lives in the user's cache directory, keyed by the interpreter (PYTHON) and the
# requirements, so that all clones share it.
set -eu
cd "$(dirname "$0")/.."
name=$1 requirements=$2
link=build/venv-$name
. scripts/toolchain.sh
python=${PYTHON:-$base_python}

# A real directory belongs to this clone: update it in place.
if [ -d "$link" ] && [ ! -L "$link" ]; then
    exec scripts/pyenv.sh "$link" "$requirements"
fi

cache=${XDG_CACHE_HOME:-$HOME/.cache}/reitos/test-envs
key=$({ echo "$python" && "$python" -V && cat "$requirements"; } | sha256sum | cut -c1-12)
mkdir -p "$cache" build
flock "$cache/$name.lock" scripts/pyenv.sh "$cache/$name-$key" "$requirements"
ln -sfn "$cache/$name-$key" "$link"
