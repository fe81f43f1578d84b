#!/bin/sh
# Installs the locked npm packages of a folder unless they are current:  scripts/npm.sh FOLDER
set -eu
cd "$1"
want=$(sha256sum <package-lock.json)
[ "$(cat node_modules/.lock-hash 2>/dev/null || true)" != "$want" ] || exit 0
echo "setup: installing the npm packages of $1"
npm ci --loglevel=error --prefer-offline --no-audit --no-fund --no-update-notifier >/dev/null
mkdir -p node_modules
echo "$want" >node_modules/.lock-hash
