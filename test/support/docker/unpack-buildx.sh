#!/usr/bin/env bash
# Provides BuildKit's client for the tests, and prints its path. Debian 12 has no package of it, so
# it comes from Debian 13, and is unpacked into a cache directory.
set -euo pipefail

# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

version=0.13.1
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/buildx-$version

if [ ! -x "$cache/docker-buildx" ]; then
  rm -rf "$cache"
  download trixie "$cache/work" "docker-buildx=$version*"
  dpkg-deb --extract "$cache"/work/*.deb "$cache/work/root"
  mv "$cache/work/root/usr/libexec/docker/cli-plugins/docker-buildx" "$cache"
  rm -rf "$cache/work"
fi
echo "$cache/docker-buildx"
