#!/usr/bin/env bash
# Provides a current Docker Engine for the tests, beside the system's, and prints the directory that
# holds its dockerd, docker-proxy and containerd. Put that directory first on the PATH to use it.
#
# The packages come from a newer Debian suite, through the system's mirror, with signatures checked.
# They are unpacked into a cache directory and not installed. runc stays the system's.
#
# Debian's testing suite has Engine 28 and will move on; the tests accept any later version. If its
# programs stop running on this system's C library, the stable suite's Engine 26 is used, with a
# warning. Delete the cache directory to get the current packages.
set -euo pipefail

suites=(forky trixie)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/engine

runs() { "$1/dockerd" --version >&2 && "$1/containerd" --version >&2; }

# Downloads the packages of suite $1 into the directory $2, with apt state of its own.
download() {
  local mirror apt
  # shellcheck disable=SC1091,SC2016
  mirror=$(. /etc/os-release && apt-get indextargets --no-release-info \
    --format '$(REPO_URI)' "Release: $VERSION_CODENAME" | sed -n 1p)
  [ -n "$mirror" ] || { echo 'apt has no Debian mirror configured' >&2; return 1; }
  mkdir -p "$2/lists/partial"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$2/sources.list"
  apt=(apt-get -qq -o "Dir::Etc::SourceList=$2/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$2/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$2"
    -o Acquire::Languages=none -o Acquire::Retries=3 -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update --error-on=any >&2 && (cd "$2" && "${apt[@]}" download docker.io containerd >&2)
}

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
  download "$suite" "$cache/work" || { echo "cannot download Docker Engine from Debian $suite" >&2; exit 1; }
  unpack "$cache/work"
  if runs "$cache/work/bin"; then
    mv "$cache/work/bin" "$cache/bin"
  else
    echo "warning: Docker Engine from Debian $suite does not run on this system" >&2
  fi
  rm -rf "$cache/work"
done

[ -d "$cache/bin" ] || { echo "no Docker Engine from ${suites[*]} runs on this system" >&2; exit 1; }
echo "$cache/bin"
