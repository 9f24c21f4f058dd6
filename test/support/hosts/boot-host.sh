#!/bin/bash
# Boots the systemd of a root from build-root.sh in new namespaces, and prints its process id and its
# cgroup. It ends when the host has shut down. The end of its standard input cuts the power.
#
# Usage: boot-host.sh ROOT DISK SHARE NUMBER
# DISK keeps the host's changes between boots, and SHARE is /srv/share inside. The host is hNUMBER, with
# the address 198.18.61.NUMBER. Its eth0 is a port of the bridge br0 in the caller's network namespace.
set -euo pipefail
root=$1 disk=$2 share=$3 number=$4

if [ "$$" != 1 ]; then
  cgroup=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)/meshd-host-$$
  mkdir -p "$cgroup" "$disk"/{upper/etc/systemd/network,work,root,docker,containerd}
  (
    echo "$BASHPID" >"$cgroup/cgroup.procs"
    LAN=$$ CGROUP=$cgroup exec unshare --mount --pid --net --uts --ipc --cgroup --fork "$0" "$@"
  ) &
  host=$!
  { read -r _ || echo 1 >"$cgroup/cgroup.kill"; } <&0 &
  wait "$host" 2>/dev/null || true
  kill $! 2>/dev/null || true
  echo 1 >"$cgroup/cgroup.kill"
  ip link delete "v$number" 2>/dev/null || true
  for _ in {1..600}; do
    if find "$cgroup" -depth -type d -delete 2>/dev/null; then exit 0; fi
    sleep 0.1
  done
  exit 1
fi

# This is the first process of the new namespaces. /proc still has the numbers of the machine.
read -r pid _ </proc/self/stat
nsenter --net="/proc/$LAN/ns/net" sh -ec "
  ip link add v$number master br0 type veth peer name eth0 address 02:00:00:00:00:0$number netns /proc/$pid/ns/net
  ip link set v$number up"

cd "$disk"
echo "h$number" >upper/etc/hostname
echo "127.0.0.1 localhost h$number" >upper/etc/hosts
echo 'nameserver 198.18.61.254' >upper/etc/resolv.conf
printf '[Match]\nName=eth0\n[Network]\nAddress=198.18.61.%s/24\nGateway=198.18.61.254\nIPv6AcceptRA=no\n' \
  "$number" >upper/etc/systemd/network/10-eth0.network
mount -t overlay overlay -o "lowerdir=$root,upperdir=upper,workdir=work" root
cd root
mount --bind "$share" srv/share
mount --bind ../docker var/lib/docker
mount --bind ../containerd var/lib/containerd
for folder in run dev; do mount -t tmpfs -o mode=755 tmpfs "$folder"; done
mkdir dev/{net,pts,shm}
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
cp -a /dev/net/tun dev/net/
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t proc proc proc
# Only the kernel settings of the network belong to the namespaces.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
cat proc/sys/kernel/random/uuid >run/.boot-id
mount --bind run/.boot-id proc/sys/kernel/random/boot_id

mkdir -p .old
pivot_root . .old
hash -r
umount --lazy /.old
mount --make-rshared /

echo "$pid $CGROUP"
# These capabilities would reach beyond the namespaces.
dropped=-sys_module,-sys_time,-sys_rawio,-audit_control,-audit_read,-syslog,-mac_admin,-wake_alarm
exec env -i container=other setpriv --bounding-set "$dropped" /lib/systemd/systemd >/dev/null 2>&1
