#!/bin/bash
# Boots this machine's systemd in new namespaces, on an overlay of the root file system. Nothing that
# it changes reaches the machine. It runs until its standard input ends, and prints the
# process id of systemd.
#
# Usage: boot-machine.sh DIR [HIDDEN_FOLDER…]
# DIR/share is /srv/share inside, and the files that were changed inside are in /srv/changes.
set -euo pipefail
dir=$1

if [ "$$" != 1 ]; then
  cgroup=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)/$(basename "$dir")
  mkdir "$cgroup" "$dir/layers"
  (
    echo "$BASHPID" >"$cgroup/cgroup.procs"
    exec unshare --mount --pid --net --uts --ipc --cgroup --fork --kill-child "$0" "$@"
  ) &
  disown
  read -r _ || true
  echo 1 >"$cgroup/cgroup.kill"
  for _ in {1..600}; do
    if find "$cgroup" -depth -type d -delete 2>/dev/null; then exit 0; fi
    sleep 0.1
  done
  exit 1
fi

# This is the first process of the new namespaces. /proc still has the numbers of the machine.
read -r pid _ </proc/self/stat
mount -t tmpfs tmpfs "$dir/layers"
cd "$dir/layers"
mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
cd root
mkdir -p srv/share srv/changes var/lib/docker var/lib/containerd
mount --bind "$dir/share" srv/share
mount --bind -o ro ../upper srv/changes
for folder in "${@:2}" /root /run /tmp /dev /var/lib/docker /var/lib/containerd /var/lib/apt/lists; do
  if [ -d ".$folder" ]; then mount -t tmpfs -o mode=755 tmpfs ".$folder"; fi
done
chmod 1777 tmp

mkdir dev/{net,pts,shm}
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
cp -a /dev/net/tun dev/net/
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t proc proc proc
# Only the kernel settings of the network belong to the namespaces.
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys

mkdir .old
pivot_root . .old
umount --lazy /.old

# Start only the journal and Docker.
rm -rf {etc,lib}/systemd/system/*.wants lib/systemd/system-generators usr/sbin/policy-rc.d
rm -f etc/dpkg/dpkg.cfg.d/* var/lib/dpkg/updates/* var/lib/man-db/auto-update
mkdir -p etc/docker etc/systemd/system/multi-user.target.wants
ln -s /lib/systemd/system/{docker,systemd-journald}.service etc/systemd/system/multi-user.target.wants/
ln -sf /dev/null etc/systemd/system/systemd-remount-fs.service
printf '[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=no\n' >etc/systemd/journald.conf
echo '{"exec-opts": ["native.cgroupdriver=cgroupfs"]}' >etc/docker/daemon.json
: >etc/machine-id
echo machine1 >etc/hostname
ip link set lo up
ip link add eth0 type veth peer name eth1
ip address add 10.0.0.1/24 dev eth0
ip link set eth0 up
ip link set eth1 up

echo "$pid"
exec env -i container=test setpriv --bounding-set=-sys_boot,-sys_module,-sys_time \
  /lib/systemd/systemd --unit=multi-user.target >/dev/null
