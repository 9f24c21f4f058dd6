#!/usr/bin/env bash
# Provides the Pebble and lego of Debian 14, which know RFC 9773, and prints the directory that has them.
set -euo pipefail
# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/acme-programs

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "${cache:?}"/{work,root}
  download forky "$cache/work" pebble lego
  for package in "$cache"/work/*.deb; do dpkg-deb --extract "$package" "$cache/root"; done
  rm -rf "$cache/work"
  touch "$cache/installed"
fi
echo "$cache/root/usr/bin"
