#!/bin/sh
# Every C file is as clang-format 14 writes it (`make format` repairs).
set -eu
cd "$(dirname "$0")/../.."
. scripts/lint/files.sh
scripts/testenv.sh format scripts/lint/format-requirements.txt
# not through /dev/stderr: opening that would empty a log file it is redirected to
bad=$(c_files | xargs -r build/venv-format/bin/clang-format --dry-run --Werror 2>&1 | grep 'error:' | cut -d: -f1 |
    sort -u | sed 's/$/: not formatted; run "make format"/')
[ -z "$bad" ] || { echo "$bad" >&2; exit 1; }
