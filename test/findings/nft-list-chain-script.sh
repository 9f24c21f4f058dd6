#!/bin/bash
# nftables 1.0.6: a script with two `list chain` commands finds only the table of the last one.
#
# Each command works alone. Together, the first fails with "No such file or directory" for a table
# that exists. A program that checks its rules with one script therefore sees them as deleted.
# src/node/network/firewall.ts runs one command for each chain.
# Needs root and Debian 12.
#
# Output seen:
#   first alone: listed
#   second alone: listed
#   both: Error: No such file or directory
set -euo pipefail
[ "${1:-}" = isolated ] || {
  dir=$(mktemp -d)
  trap 'rm -rf "$dir"' EXIT
  (cd "$dir" && apt-get -qq -o APT::Sandbox::User=root download nftables=1.0.6-2+deb12u2 \
    libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 libjansson4=2.14-2 libxtables12=1.8.9-2 &&
    for package in *.deb; do dpkg -x "$package" .; done)
  libraries=$(echo "$dir"/usr/lib/*-linux-gnu)
  PATH=$dir/usr/sbin:$PATH LD_LIBRARY_PATH=$libraries LC_ALL=C unshare --net bash "$0" isolated
  exit
}
nft 'add table ip one; add chain ip one first; add table ip two; add chain ip two second'
run() {
  local errors
  errors=$(printf '%s\n' "$@" | nft -f - 2>&1 >/dev/null) && echo listed ||
    grep -om1 'Error: [^;]*' <<<"$errors"
}
seen=$(
  echo "first alone: $(run 'list chain ip one first')"
  echo "second alone: $(run 'list chain ip two second')"
  echo "both: $(run 'list chain ip one first' 'list chain ip two second')"
)
echo "$seen"
[ "$seen" = $'first alone: listed\nsecond alone: listed\nboth: Error: No such file or directory' ]
