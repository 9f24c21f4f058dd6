#!/usr/bin/env bash
# Provides the root file system of a small Debian server with systemd and Debian's Docker Engine, and
# prints its directory: build-root.sh trixie
#
# The first call takes a few minutes. What the tests install later is in apt's cache, so a host needs no
# network. Delete the cache directory to get the current packages.
set -euo pipefail
# shellcheck source=../docker/debian-suite.sh
. "$(dirname "$0")/../docker/debian-suite.sh"

suite=$1
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/debian-roots/$suite
root=$cache/root
installed=(systemd-sysv udev dbus docker.io iptables iproute2 procps curl tzdata)
[ "$suite" = bookworm ] || installed+=(docker-cli)
downloaded=(libatomic1 libhogweed6 nftables conntrack ufw firewalld restic rclone rsync logrotate openssh-server sudo docker.io)
if [ "$suite" = testing ]; then
  # Its minimal system lacks the first three, which every installed server has.
  installed+=(mount passwd openssh-client rust-coreutils sudo-rs)
  downloaded=(libatomic1 libhogweed6 nftables conntrack ufw restic rsync logrotate openssh-server sudo)
fi

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "$root" "$cache/downloaded"
  # The system's mirror may be a snapshot, whose index of testing has expired, so its setting applies.
  check_expiry=true
  eval "$(apt-config shell check_expiry Acquire::Check-Valid-Until/b)"
  unshare --mount nice mmdebstrap --quiet --mode=root --variant=apt --skip=cleanup/apt \
    --aptopt="Acquire::Check-Valid-Until $check_expiry" --include="${installed[*]}" \
    --customize-hook="chroot \"\$1\" apt-get clean" \
    "$suite" "$root" "$(mirror)" >&2
  cd "$root"
  printf 'APT::Install-Recommends "false";\nAPT::Keep-Downloaded-Packages "true";\n' >etc/apt/apt.conf.d/90host
  mkdir -p srv/share var/lib/{docker,containerd}
  # udev handles a host's new network devices, but never goes through the devices of this machine.
  for unit in systemd-udevd{.service,-kernel.socket,-control.socket}; do
    mkdir -p "etc/systemd/system/$unit.d"
    printf '[Unit]\nConditionPathIsReadWrite=\n' >"etc/systemd/system/$unit.d/host.conf"
  done
  chroot . systemctl --quiet mask systemd-{udev-trigger,remount-fs,binfmt,modules-load} console-getty \
    fstrim.timer apt-daily{,-upgrade}.timer
  chroot . systemctl --quiet enable systemd-networkd
  : >etc/machine-id
  rm -f var/lib/dbus/machine-id
  touch "$cache/installed"
fi
if [ "$(cat "$cache/downloaded" 2>/dev/null)" != "${downloaded[*]}" ]; then
  chroot "$root" apt-get -qqy --download-only --reinstall install "${downloaded[@]}" >&2
  # Testing lacks rclone at times.
  [ "$suite" != testing ] || chroot "$root" apt-get -qqy --download-only install rclone >&2 || true
  echo "${downloaded[*]}" >"$cache/downloaded"
fi
echo "$root"
