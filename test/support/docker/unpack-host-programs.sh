#!/usr/bin/env bash
# Provides the nft, ip, iptables and conntrack of a Debian suite, and prints a directory to put first on
# the PATH: unpack-host-programs.sh bullseye
#
# They are unpacked into a cache directory and not installed. The name bullseye pins their versions,
# because that suite gets no more point releases.
set -euo pipefail
# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

suite=$1
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/host-programs/$suite

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "${cache:?}"/{work,root,bin}
  # The programs of a newer suite than the system's need its C library too.
  if [ "$suite" = bullseye ]; then libc=(); else libc=(libc6); fi
  download "$suite" "$cache/work" nftables libnftables1 libnftnl11 libjansson4 iproute2 '^libbpf[0-9]+$' \
    iptables libxtables12 conntrack libnetfilter-conntrack3 "${libc[@]}"
  for package in "$cache"/work/*.deb; do dpkg-deb --extract "$package" "$cache/root"; done
  rm -rf "$cache/work"
  mkdir "$cache/bin"
  libraries=$(echo "$cache"/root/usr/lib/*-linux-gnu)
  loader=$(compgen -G "$libraries/ld-linux-*" || true)
  for program in nft ip iptables-nft conntrack; do
    file=$(PATH=$cache/root/usr/sbin:$cache/root/usr/bin:$cache/root/bin command -v "$program")
    printf '#!/bin/sh\nLD_LIBRARY_PATH=%q XTABLES_LIBDIR=%q exec %s %q "$@"\n' \
      "$libraries" "$libraries/xtables" "$loader" "$file" >"$cache/bin/${program%-nft}"
  done
  chmod +x "$cache"/bin/*
  touch "$cache/installed"
fi
echo "$cache/bin"
