#!/usr/bin/env bash
# Provides fail2ban, CrowdSec, its firewall bouncer and logrotate of Debian 12, and prints the directory
# that has their files. They are not installed, because CrowdSec would register with its maker's service.
set -euo pipefail
# shellcheck source=debian-suite.sh
. "$(dirname "$0")/debian-suite.sh"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/ban-programs

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "${cache:?}"/{work,root}
  download bookworm "$cache/work" fail2ban crowdsec crowdsec-firewall-bouncer logrotate libpopt0
  for package in "$cache"/work/*.deb; do dpkg-deb --extract "$package" "$cache/root"; done
  rm -rf "$cache/work"
  touch "$cache/installed"
fi
echo "$cache/root"
