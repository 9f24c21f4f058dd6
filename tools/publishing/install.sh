#!/bin/sh
# Installs meshd @VERSION@ on this Debian or Ubuntu machine. apt checks the package against the key below.
set -eu

fail() {
  printf 'error: %s\ntry: %s\n' "$1" "$2" >&2
  exit 1
}

download() {
@DOWNLOAD@
}

# Nothing runs before the last line, so a script that arrives only in part does nothing.
main() {
  command -v apt-get >/dev/null || fail 'this machine has no apt' 'use the tarball; see @URL@/docs/install.html'
  [ "$(id -u)" = 0 ] || fail 'only root can install meshd' 'run this script with sudo'
  # This version may be several minor releases ahead of the node.
  ! command -v meshd >/dev/null || fail 'meshd is installed already' 'apt upgrade, or meshctl node upgrade for the next minor release'

  folder=$(mktemp -dp /var/tmp)
  trap 'rm -rf "$folder"' EXIT
  chmod 755 "$folder"
  cd "$folder"
  download

  # Another source may be broken. If a dependency is then missing, the install says so.
  apt-get -qq update || true
  DEBIAN_FRONTEND=noninteractive apt-get --yes --no-remove install ./meshd.deb </dev/null
}

main
