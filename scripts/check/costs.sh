#!/bin/sh
# Rewrites tests/costs.tsv from the times of `CHECK_SHARE=all scripts/check.sh integration serial`.
#   scripts/check/costs.sh [FOLDER]    FOLDER has those times (default: build/check)
set -eu
cd "$(dirname "$0")/../.."
times=${1:-build/check}/durations
# An ID that contains the checkout's path would match in no other checkout.
rows=$(awk -F '\t' '$2 >= 0.5 && !/\/build\/venv/ { printf "%.1f\t%s\n", $2, $3 }' \
    "$times-integration.tsv" "$times-serial-multinode.tsv" "$times-serial.tsv")
{
    echo "# The CPU seconds of the tests from which CI draws its share. Written by scripts/check/costs.sh."
    printf '%s\n' "$rows" | LC_ALL=C sort -k 2
} >tests/costs.tsv
