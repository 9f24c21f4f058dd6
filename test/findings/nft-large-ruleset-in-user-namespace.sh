#!/bin/bash
# nftables 1.0.6: in a user namespace, a valid script of 2,000 rules fails with "Message too long".
#
# nft sends a transaction as one netlink message, and only the kernel's own root may force a larger
# socket buffer. So a ruleset that loads on a machine fails in an unprivileged LXC container, where its
# parts load. src/node/network/firewall.ts splits such a script.
# Needs root, Debian 12 and the default of net.core.wmem_default.
#
# Output seen:
#   2000 rules as root: loaded
#   200 rules in a user namespace: loaded
#   2000 rules in a user namespace: Message too long
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download nftables=1.0.6-2+deb12u2 \
  libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 libjansson4=2.14-2 libxtables12=1.8.9-2
for package in *.deb; do dpkg -x "$package" .; done
libraries=$(echo "$dir"/usr/lib/*-linux-gnu)
load() {
  local errors
  { echo 'add table ip t; add chain ip t c'; seq -f 'add rule ip t c tcp dport %g accept' "$1"; } >rules
  errors=$(LD_LIBRARY_PATH=$libraries LC_ALL=C unshare "$2" usr/sbin/nft -f rules 2>&1) && echo loaded ||
    grep -om1 'Message too long' <<<"$errors"
}
seen=$(
  echo "2000 rules as root: $(load 2000 -n)"
  echo "200 rules in a user namespace: $(load 200 -Urn)"
  echo "2000 rules in a user namespace: $(load 2000 -Urn)"
)
echo "$seen"
[ "$(cut -d: -f2 <<<"$seen" | xargs)" = 'loaded loaded Message too long' ]
