#!/bin/sh
# Prints the size of what a wheel's build keeps, and the commands that remove it:  describe-cache.sh PATH...
set -eu
quote() { printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")"; }

echo "dist: the build keeps $(du -csh "$@" | tail -n 1 | cut -f 1) for the next one. The wheel does not need it. To remove it, run:"
printf '  rm -rf'
for path; do
    printf ' \\\n    %s' "$(quote "$path")"
done
echo
if client=$("$(dirname "$0")/../../scripts/conda-env.sh" --client); then
    echo "  $(quote "$client") clean --all    # all downloaded packages that no environment uses"
fi
