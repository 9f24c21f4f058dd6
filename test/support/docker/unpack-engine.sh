#!/usr/bin/env bash
# Provides a current Docker Engine for the tests, beside the system's, and prints the directory that
# holds its dockerd, docker-proxy and containerd. Put that directory first on the PATH to use it.
#
# The packages come from a newer Debian suite, through the system's mirror, with signatures checked.
# They are unpacked into a cache directory and not installed. runc stays the system's.
#
# The versions are pinned, so that the tests never meet an engine that nobody has tried. Debian's
# mirrors keep only the newest package of a suite. Once testing has moved on, or its programs stop running
# on this system's C library, the stable suite's engine is used, with a warning. Then update the pin.
set -euo pipefail

# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

suites=(forky trixie)
declare -A engine_versions=([forky]=28.5.2 [trixie]=26.1.5)
declare -A containerd_versions=([forky]=2.1 [trixie]=1.7)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/engine-${engine_versions[forky]}

runs() { "$1/dockerd" --version >&2 && "$1/containerd" --version >&2; }

# Collects the programs of the packages in directory $1 in $1/bin.
unpack() {
  local package
  mkdir "$1/bin"
  for package in "$1"/*.deb; do dpkg-deb --extract "$package" "$1/root"; done
  find "$1/root/usr" -type f -executable \( -name dockerd -o -name docker-proxy -o -name 'containerd*' \) \
    -exec mv {} "$1/bin" \;
}

mkdir -p "$cache"
# Test files may call this script at the same time.
exec 9>"$cache/lock"
flock 9

for suite in "${suites[@]}"; do
  [ ! -d "$cache/bin" ] || break
  rm -rf "$cache/work"
  packages=("docker.io=${engine_versions[$suite]}*" "containerd=${containerd_versions[$suite]}.*")
  if download "$suite" "$cache/work" "${packages[@]}"; then
    unpack "$cache/work"
  elif [ $? != "$not_in_suite" ]; then
    # The cache would keep the older engine long after the mirror is back.
    exit 1
  fi

  if [ -d "$cache/work/bin" ] && runs "$cache/work/bin"; then
    mv "$cache/work/bin" "$cache/bin"
  else
    echo "warning: Debian $suite has no ${packages[*]} that runs on this system" >&2
  fi
  rm -rf "$cache/work"
done

[ -d "$cache/bin" ] || { echo "no Docker Engine from ${suites[*]} runs on this system" >&2; exit 1; }
echo "$cache/bin"
