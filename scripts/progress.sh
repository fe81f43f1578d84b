#!/bin/sh
# Runs a build, and prints a line for each tenth of Ninja's steps:  scripts/progress.sh LABEL LOG COMMAND...
# The command's output goes to LOG, and to standard error only if the command fails. A short build is silent.
set -eu
label=$1 log=$2
shift 2
fewest_steps=50
export NINJA_STATUS='[%f/%t] ' PYTHONUNBUFFERED=1 # Meson would otherwise hold back its messages

report() {
    shown=-1
    while read -r first rest; do
        case "$first $rest" in
        "Message: building "*) echo "$label: $rest" ;;
        \[[0-9]*/[0-9]*\]\ *)
            counts=${first#?} && counts=${counts%?}
            step=${counts%/*} steps=${counts#*/}
            case $step$steps in *[!0-9]*) continue ;; esac
            if [ "$steps" -ge "$fewest_steps" ] && [ $((10 * step / steps)) -gt "$shown" ]; then
                shown=$((10 * step / steps))
                echo "$label: compiling, step $step of $steps"
            fi
            ;;
        esac
    done
}

# A pipeline returns only the status of its last command.
outcome=$(mktemp)
trap 'rm -f "$outcome"' EXIT
{ "$@" 2>&1 && echo succeeded >"$outcome"; } | tee "$log" | report
if [ ! -s "$outcome" ]; then
    cat "$log" >&2
    exit 1
fi
