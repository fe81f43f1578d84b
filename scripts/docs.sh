#!/bin/sh
# `make docs`: builds the manual as a site in build/site. Any warning is an error.
set -eu
cd "$(dirname "$0")/.."
scripts/testenv.sh docs scripts/site/requirements.txt
NO_MKDOCS_2_WARNING=1 build/venv-docs/bin/python -B -m mkdocs build --strict --config-file scripts/site/mkdocs.yml
echo "docs: to read the site, run: python3 -m http.server --bind 127.0.0.1 --directory build/site"
