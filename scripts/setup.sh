#!/bin/sh
# Provides the tools and libraries that scripts/packages-LIST.txt names:  scripts/setup.sh LIST...
# It is silent if all are installed. Otherwise it tries, until nothing is missing:
#   1. apt, with root or sudo, if it has every missing package in a sufficient version;
#   2. another installed Python;
#   3. conda-forge's toolchain, as a whole, because its compiler does not use the system's libraries.
# If all fail, one message names everything that is missing, except for the list "optional".
# toolchain.sh activates the selection.
set -eu
cd "$(dirname "$0")/.."
. scripts/toolchain.sh
. scripts/requirements.sh

packages_of() { echo "$1" | cut -d' ' -f1 | paste -s -d' '; }
has_conda() { scripts/conda-env.sh --client >/dev/null; }

# Sets $sudo. A shared host has sudo but refuses most users, so they get no prompt if conda can help.
can_be_root() {
    sudo=
    [ "$(id -u)" != 0 ] || return 0
    sudo=$(command -v sudo) || return 1
    if sudo -n true 2>/dev/null; then
        return 0
    fi
    if has_conda; then
        id -Gn | grep -qwE 'sudo|admin|wheel' || return 1
    fi
    sudo -v
}

# Installs all of $missing or nothing. Sets $apt_advice for the final message.
try_apt() {
    apt_advice=
    command -v apt-get >/dev/null || return 0
    if [ -n "$toolchain" ] && echo "$missing" | grep -qE '\.(pc|h) '; then
        apt_advice="This clone uses conda-forge's compiler, which does not find apt's libraries."
        return 0
    fi
    packages=$(packages_of "$missing")
    apt_advice="This system's apt does not have all of them in these versions."
    [ "$(apt_verdict "$missing")" != old ] || return 0
    if ! can_be_root; then
        apt_advice="As root, try: apt-get update && apt-get install --no-install-recommends $packages"
        return 0
    fi
    # One unreachable repository need not matter, so the verdict decides.
    $sudo apt-get update -qq 2>&1 | grep -E '^E:|Failed to fetch' | tail -n 3 >&2
    [ "$(apt_verdict "$missing")" = ok ] || return 0
    echo "setup: installing $packages"
    [ -e /etc/ssl/certs/ca-certificates.crt ] || packages="$packages ca-certificates" # for pip and npm
    apt_advice="apt's packages are installed. Check whether PATH or PKG_CONFIG_PATH selects other versions."
    # shellcheck disable=SC2086  # a list of words
    if ! output=$($sudo env DEBIAN_FRONTEND=noninteractive apt-get install -qq -y \
        -o DPkg::Lock::Timeout=600 --no-install-recommends $packages 2>&1); then
        echo "$output" | tail -n 15 >&2
        apt_advice="apt-get could not install them; its error is above."
    fi
}

try_other_python() {
    minimum=$(echo "$missing" | sed -n 's/.* Python //p' | head -n 1)
    [ -n "$minimum" ] || return 0
    for name in python3 $(seq -f python3.%g "${minimum#3.}" "${newest_python#3.}"); do
        # The interpreter behind a pyenv shim or a virtual environment.
        base_python=$("$name" -I -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null) || continue
        if is_met python3 Python "$minimum"; then
            mkdir -p build
            echo "$base_python" >build/interpreter
            return 0
        fi
    done
}

try_conda() {
    [ -n "$conda_lists" ] || return 0
    # shellcheck disable=SC2086  # a list of words
    [ -n "$(unmet $conda_lists)" ] || return 0
    conda_advice="Or install micromamba, mamba or conda, which need no root: set-up then uses conda-forge's toolchain."
    has_conda || return 0
    conda_advice=
    echo "setup: this system lacks some tools or libraries; using conda-forge's toolchain"
    # shellcheck disable=SC2046  # a list of words
    if ! folder=$(scripts/conda-env.sh build $(grep -v '^#' scripts/conda-toolchain.txt)); then
        conda_advice="conda-forge's toolchain could not be installed; the error is above."
        return 0
    fi
    mkdir -p build
    ln -sfn "$folder" build/toolchain
}

conda_lists='' conda_advice=''
for list; do
    [ -f "scripts/packages-$list.txt" ] || { echo "setup: there is no package list \"$list\"" >&2 && exit 2; }
    case $list in build | check) conda_lists="$conda_lists $list" ;; esac
done

missing=$(unmet "$@")
[ -n "$missing" ] || exit 0
# A Python that was selected earlier may have been removed.
if [ -f build/interpreter ] && echo "$missing" | grep -q ' Python '; then
    rm build/interpreter
fi
for step in try_apt try_other_python try_conda; do
    "$step"
    . scripts/toolchain.sh
    missing=$(unmet "$@")
    [ -n "$missing" ] || exit 0
done
[ "$*" != optional ] || exit 0
{
    echo "setup: install the following, and then repeat the command:"
    describe "$missing"
    printf '%s\n' "$apt_advice" "$conda_advice" | sed '/^$/d'
} >&2
exit 1
