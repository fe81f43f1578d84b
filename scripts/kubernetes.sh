#!/bin/sh
# Runs the Kubernetes cluster of the tests by hand; see tests/README.md.
set -eu
top=$(cd "$(dirname "$0")/.." && pwd)
PYTHONPATH=$top/tests/lib exec "$top/build/venv-test/bin/python" -m kube "$@"
