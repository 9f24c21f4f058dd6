#!/bin/bash
# Docker Engine 20.10.24: after a crash of dockerd, a restarted container can share its IP address with
# its own former network namespace, which is still on the bridge.
#
# An orderly stop leaves nothing behind. After a crash, the engine only unmounts the former
# namespace, so its veth pair stays while any other mount namespace has a private copy of that mount.
# src/platform/kernel/sandbox/mounts.ts drops such copies.
# Needs root and Debian 12.
#
# Output seen:
#   after SIGTERM: 1 veth; the container has 172.17.0.2, and its former namespace nothing
#   after SIGKILL: 2 veth; the container has 172.17.0.2, and its former namespace 172.17.0.2
set -euo pipefail
if [ "${1:-}" != isolated ]; then
  dir=$(mktemp -d)
  trap 'rm -rf "$dir"' EXIT
  env -C "$dir" apt-get -qq -o APT::Sandbox::User=root download \
    docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
    runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
  unshare --net --pid --kill-child --mount-proc bash "$0" isolated "$dir"
  exit
fi
cd "$2"
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
dpkg -x busybox-static_*.deb image
export PATH=$PWD/programs/usr/sbin:$PWD/programs/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
containerd --root "$PWD/containerd" >containerd.log 2>&1 &

start_engine() {
  dockerd --config-file daemon.json --data-root "$PWD/data" --storage-driver vfs -H "$DOCKER_HOST" \
    --containerd /run/containerd/containerd.sock --iptables=false >>dockerd.log 2>&1 &
  engine=$!
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
}
network() { docker inspect -f "{{.NetworkSettings.$1}}" site; }

start_engine
tar -C image -c bin | docker import - busybox >/dev/null
docker run -d --name site --restart always --stop-signal KILL busybox /bin/busybox sleep 600 >/dev/null
for signal in TERM KILL; do
  former=$(network SandboxKey)
  unshare --mount sleep 600 &
  bystander=$!
  sleep 1
  kill -"$signal" "$engine"
  wait "$engine" 2>/dev/null || true
  start_engine
  sleep 2
  kept=$(nsenter --net="/proc/$bystander/root${former#/var}" ip -4 -o address 2>/dev/null | grep -oP 'inet \K172[\d.]+' || echo nothing)
  echo "after SIG$signal: $(ip -o link show type veth | wc -l) veth; the container has $(network IPAddress), and its former namespace $kept" >>seen
done
docker rm -f site >/dev/null
cat seen
[ "$(cat seen)" = 'after SIGTERM: 1 veth; the container has 172.17.0.2, and its former namespace nothing
after SIGKILL: 2 veth; the container has 172.17.0.2, and its former namespace 172.17.0.2' ]
