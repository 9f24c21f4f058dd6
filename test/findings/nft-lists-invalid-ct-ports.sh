#!/bin/bash
# nftables 1.0.6 loads a set of ports after `ct original proto-dst`, but cannot read its own listing of it.
#
# So `nft list ruleset >/etc/nftables.conf` saves a file that fails at the next boot. A single port is
# listed correctly, and src/node/network/guard-rules.ts writes one rule for each.
# Needs root and Debian 12.
#
# Output seen:
#   proto-dst 80
#   proto-dst { 0x50 [invalid type], 0x1bb [invalid type] }
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download nftables=1.0.6-2+deb12u2 \
  libnftables1=1.0.6-2+deb12u2 libnftnl11=1.2.4-2 libjansson4=2.14-2 libxtables12=1.8.9-2
for package in *.deb; do dpkg -x "$package" .; done
libraries=$(echo "$dir"/usr/lib/*-linux-gnu)
reloads() {
  echo "add table ip t; add chain ip t c; add rule ip t c meta l4proto tcp ct original proto-dst $1" >rules
  LD_LIBRARY_PATH=$libraries unshare -n sh -ec 'usr/sbin/nft -f rules; usr/sbin/nft list ruleset >saved
    grep -o "proto-dst.*" saved; usr/sbin/nft -c -f saved 2>/dev/null'
}
reloads 80
! reloads '{ 80, 443 }' && grep -q 'invalid type' saved
