#!/usr/bin/env bash
# Provides the rsync, restic and rclone of a Debian suite, and prints a directory with one prefix for each.
# Put PROGRAM/bin in it first on the PATH: unpack-backup-programs.sh bullseye
#
# They are unpacked into a cache directory and not installed. A confined program may use only the lib beside
# its bin, so that holds everything else.
set -euo pipefail
# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

suite=$1
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/backup-programs/$suite

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "${cache:?}"/{work,rsync,restic,rclone}
  case $suite in
    bullseye) libraries=(libssl1.1) ;;
    bookworm) libraries=() ;;
    *) libraries=(libc6) ;;
  esac
  download "$suite" "$cache/work" rsync restic rclone "${libraries[@]}"
  for program in rsync restic rclone; do
    root=$cache/$program/lib
    mkdir -p "$cache/$program/bin"
    for package in "$program" "${libraries[@]}"; do dpkg-deb --extract "$cache/work/${package}_"*.deb "$root"; done
    path=$root/usr/lib/$(uname -m)-linux-gnu
    loader=$(compgen -G "$path/ld-linux-*" || true)
    # Only the program gets these libraries, and not ssh or Node, which it starts.
    printf '#!/bin/sh\nexec %q --library-path %q %q "$@"\n' \
      "${loader:-$(ldd /bin/sh | grep -o '/[^ ]*ld-linux[^ ]*')}" "$path" "$root/usr/bin/$program" >"$cache/$program/bin/$program"
    chmod +x "$cache/$program/bin/$program"
  done
  rm -rf "$cache/work"
  touch "$cache/installed"
fi
echo "$cache"
