#!/usr/bin/env bash
# Runs a command as root on the kernel of a Debian suite, in a virtual machine with one CPU, and returns
# its output and exit code: run-in-vm.sh bullseye uname -r
#
# The command sees this machine's files at the same paths, and what it writes is discarded. As on a
# distribution, modules load on demand, cgroups are version 2 and AppArmor is on. There is no systemd
# and no network device. Of the environment, it gets PATH, HOME and MESH_*.
#
# The CPU is emulated, and 10 to 30 times slower. The clock then counts instructions, so timeouts do
# not depend on the load of this machine.
set -euo pipefail

kernel=$("$(dirname "$0")/unpack-kernel.sh" "$1")
command=("${@:2}")
folder=$PWD
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
mkdir "$work/job"
: >"$work/job/output"

# Process 1 does what systemd would do at boot, and then runs the command.
{
  declare -p kernel command folder PATH HOME "${!MESH_@}"
  cat <<'INIT'
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t securityfs security /sys/kernel/security
mount -t cgroup2 -o nsdelegate cgroup2 /sys/fs/cgroup
mount -t tmpfs -o nosuid,nodev,noexec,mode=755 tmpfs /run
mkdir -p /dev/{pts,shm,net} /run/lock /lib/modules
mount -t devpts -o ptmxmode=666 pts /dev/pts
mount -t tmpfs -o nosuid,nodev shm /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
mknod -m 666 /dev/net/tun c 10 200
mount --bind "$kernel/lib/modules" /lib/modules
mount --make-rshared /
hostname vm
ip link set lo up
ulimit -n 524288
cd "$folder" && TMPDIR=/vm/tmp "${command[@]}" </dev/null >>/vm/job/output 2>&1
echo $? >/vm/job/status
echo o >/proc/sysrq-trigger
sleep 60
INIT
} >"$work/job/init"

truncate --size 16G "$work/disk"
mkfs.ext4 -q -O ^has_journal -E lazy_itable_init=1 "$work/disk"
nice qemu-system-x86_64 -accel tcg -cpu Westmere -icount shift=0 -smp 1 -m 4G \
  -nodefaults -nic none -display none -no-reboot \
  -serial "file:$work/console" -kernel "$kernel/vmlinuz" -initrd "$kernel/initrd" \
  -append 'console=ttyS0 loglevel=5 panic=-1 mitigations=off cryptomgr.notests' \
  -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
  -virtfs "local,path=$work/job,mount_tag=job,security_model=none" \
  -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap </dev/null &
tail --lines +1 --follow --pid $! "$work/job/output" &
wait

if [ ! -s "$work/job/status" ]; then
  tail --lines 20 "$work/console" >&2
  echo 'the virtual machine stopped before the command ended' >&2
  exit 2
fi
exit "$(cat "$work/job/status")"
