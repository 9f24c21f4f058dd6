#!/usr/bin/env bash
# Provides the current HAProxy and nginx, and prints the directory that has them in `bin`.
#
# The packages come from newer Debian suites, and are unpacked into a cache directory and not installed.
# They need newer libraries than the system's, so each program starts through their ld.so.
# Debian's mirrors keep only the newest package of a suite. Once it has moved on, update the pins.
set -euo pipefail
# shellcheck source=../test/support/docker/debian-suite.sh
. "$(dirname "$0")/../test/support/docker/debian-suite.sh"

haproxy_version=3.4
nginx_version=1.30
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/bench-peers

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

pins="$haproxy_version $nginx_version"
if [ "$(cat "$cache/installed" 2>/dev/null)" != "$pins" ]; then
  rm -rf "${cache:?}"/{installed,work,root,bin}
  download experimental "$cache/work/haproxy" "haproxy=$haproxy_version.*"
  download sid "$cache/work/rest" "nginx=$nginx_version.*" libnginx-mod-stream libc6 libcrypt1 libssl3t64 \
    libpcre2-8-0 zlib1g libzstd1 liblua5.4-0 libjemalloc2 libstdc++6 libgcc-s1 libopentracing-c-wrapper0t64 libopentracing1
  for package in "$cache"/work/*/*.deb; do dpkg-deb --extract "$package" "$cache/root"; done
  rm -rf "$cache/work"

  mkdir "$cache/bin"
  libraries=$(echo "$cache"/root/usr/lib/*-linux-gnu)
  for program in haproxy nginx; do
    printf '#!/bin/sh\nexec %q --library-path %q %q "$@"\n' \
      "$libraries"/ld-linux-* "$libraries" "$cache/root/usr/sbin/$program" >"$cache/bin/$program"
    chmod +x "$cache/bin/$program"
    "$cache/bin/$program" -v >&2
  done
  echo "$pins" >"$cache/installed"
fi
echo "$cache"
