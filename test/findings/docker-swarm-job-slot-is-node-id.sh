#!/bin/bash
# Docker Engine 20.10.24 expands {{.Task.Slot}} to the node's id in the first task of a replicated job.
#
# The other tasks get 1, 2 and so on. So a job that splits its work by the slot has no part 0.
# Needs Debian 12 and root.
#
# Output seen:
#   slots: 1 2 NODE_ID
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  export PATH=$PWD/root/usr/sbin:$PWD/root/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  ip link set lo up
  ip address add 192.0.2.1/32 dev lo
  echo '{"storage-driver": "vfs"}' >daemon.json
  dockerd --config-file daemon.json --data-root "$PWD/data" -H "$DOCKER_HOST" >dockerd.log 2>&1 &
  trap 'kill $(jobs -p); wait' EXIT
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  tar -C root -c bin | docker import - busybox >/dev/null
  docker swarm init --advertise-addr 192.0.2.1 >/dev/null
  docker service create -d --no-resolve-image --stop-signal KILL --mode replicated-job --replicas 3 \
    --hostname '{{.Task.Slot}}' busybox /bin/busybox sleep 600 >/dev/null
  for _ in $(seq 120); do [ "$(docker ps -q | wc -l)" = 3 ] && break || sleep 0.5; done
  docker ps -q | xargs docker inspect -f '{{.Config.Hostname}}' |
    sed "s/$(docker node ls -q)/NODE_ID/" | sort | xargs echo slots:
  exit
fi

script=$(readlink -f "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
for package in *.deb; do dpkg -x "$package" root; done

seen=$(unshare --mount --net bash "$script" isolated)
echo "$seen"
[ "$seen" = 'slots: 1 2 NODE_ID' ]
