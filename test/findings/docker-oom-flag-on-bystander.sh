#!/bin/bash
# Docker Engine 20.10.24 with cgroups v1: if a parent cgroup runs out of memory, every container below it gets
# an `oom` event, and later `OOMKilled: true`, although the kernel has killed a process in only one of them.
#
# So a count of the events blames idle containers. src/node/agent/oom-monitor.ts reads the kernel's counters instead.
# Needs root, Debian 12, and the memory controller of cgroups v1.
#
# Output seen (the container's exit code and flag, and whether it got an event):
#   leak: 137 true, event
#   idle: 0 true, event
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --mount bash "$0" isolated
dir=$(mktemp -d)
parent=oom-finding-$$
engine=
clean_up() {
  [ -z "$engine" ] || { kill "$engine"; wait "$engine"; }
  find /sys/fs/cgroup/*/"$parent" -depth -type d -delete 2>/dev/null || true
  rm -rf "$dir"
}
trap clean_up EXIT
cd "$dir"
mkdir "/sys/fs/cgroup/memory/$parent"
echo 64M >"/sys/fs/cgroup/memory/$parent/memory.limit_in_bytes"

apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
dpkg -x busybox-static_*.deb image
export PATH=$dir/programs/usr/sbin:$dir/programs/usr/bin:$PATH DOCKER_HOST=unix://$dir/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
unshare --net dockerd --config-file daemon.json --data-root "$dir/data" --storage-driver vfs -H "$DOCKER_HOST" \
  --bridge none --iptables=false --cgroup-parent "/$parent" >dockerd.log 2>&1 &
engine=$!
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
tar -C image -c bin | docker import - busybox >/dev/null

run() { docker run -d --name "$1" --network none busybox /bin/busybox sh -c "$2" >/dev/null; }
run idle 'until [ -e /done ]; do sleep 0.2; done'
run leak 'sleep 2; exec awk "BEGIN { s = 1; while (length(s) < 100000000) s = s s }"'
docker wait leak >/dev/null
docker cp daemon.json idle:/done
docker wait idle >/dev/null

seen=$(for name in leak idle; do
  events=$(docker events --since 5m --until 0s --filter event=oom --filter "container=$name")
  echo "$name: $(docker inspect -f '{{.State.ExitCode}} {{.State.OOMKilled}}' $name), ${events:+event}"
done)
echo "$seen"
[ "$seen" = $'leak: 137 true, event\nidle: 0 true, event' ]
