#!/bin/sh
# Installs meshd @VERSION@ on this Debian or Ubuntu machine. apt checks the package against the key below.
set -eu

fail() {
  printf 'error: %s\ntry: %s\n' "$1" "$2" >&2
  exit 1
}

# These are the steps of `meshctl node add`. The last line of their output lists the packages that apt lacks.
install_package() {
set -e
@INSTALL@
}

# Nothing runs before the last line, so a script that arrives only in part does nothing.
main() {
  command -v apt-get >/dev/null || fail 'this machine has no apt' 'use the tarball; see @URL@/docs/install.html'
  [ "$(id -u)" = 0 ] || fail 'only root can install meshd' 'run this script with sudo'
  # This version may be several minor releases ahead of the node.
  ! command -v meshd >/dev/null || fail 'meshd is installed already' 'apt upgrade, or meshctl node upgrade for the next minor release'

  echo 'Installing meshd @VERSION@'
  output=$(install_package </dev/null)
  for name in ${output##*unavailable=}; do
    case $name in
      restic | rclone) hint='install it from its own site into /usr/local/bin' ;;
      *) hint="check apt's sources, and then install it" ;;
    esac
    echo "warning: apt cannot install $name; $hint" >&2
  done

  # No systemd runs while an image is built.
  if [ -d /run/systemd/system ]; then
    systemctl --quiet is-active meshd || fail 'meshd is installed, but did not start' 'journalctl -u meshd'
  fi
  echo 'meshd is installed. Create or join a cluster: @URL@/docs/install.html#create-or-join-a-cluster'
}

main
