#!/bin/sh
# All gates that need no compiler, in one go; names each one that fails.
set -u
cd "$(dirname "$0")/../.."
. scripts/toolchain.sh
failed=
for gate in format.sh layers.py banned.py imports.py timeouts.py size.py budgets.py weights.py docs.py manual.py config_docs.py messages.py plots.py reference_docs.py version.py python.sh; do
    case $gate in
    *.py) "$base_python" "scripts/lint/$gate" ;;
    *) "scripts/lint/$gate" ;;
    esac || failed="$failed $gate"
done
if [ -n "$failed" ]; then
    echo "lint: failed:$failed" >&2
    exit 1
fi
echo "lint: ok"
