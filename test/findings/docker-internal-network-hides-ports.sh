#!/bin/bash
# Docker Engine 20.10.24 reports no exposed port for a container that has only an internal network, neither
# in its list of containers nor in `NetworkSettings.Ports`.
#
# Two containers expose port 80, one on an ordinary bridge network and one on an internal one.
# src/node/containers/standalone/container-listing.ts takes a container's default port from that list, so such
# a container needs a port label. Needs root, Debian 12, iproute2 and iptables.
#
# Output seen:
#   20.10.24: open [80/tcp] {"80/tcp":null}, closed [] {}
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  export PATH=$PWD/root/usr/sbin:$PWD/root/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  ip link set lo up
  echo '{"storage-driver": "vfs"}' >daemon.json
  dockerd --config-file daemon.json --data-root "$PWD/data" -H "$DOCKER_HOST" >dockerd.log 2>&1 &
  trap 'docker rm -f open closed >/dev/null; kill $(jobs -p); wait' EXIT
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  tar -C root -c bin | docker import - busybox >/dev/null
  ports() {
    docker network create "--internal=$2" "$1" >/dev/null
    docker run -d --name "$1" --network "$1" --expose 80 busybox /bin/busybox sleep 60 >/dev/null
    echo "$1 [$(docker ps -f "name=$1" --format '{{.Ports}}')] $(docker inspect --type container -f '{{json .NetworkSettings.Ports}}' "$1")"
  }
  echo "$(docker version --format '{{.Server.Version}}' | cut -d+ -f1): $(ports open false), $(ports closed true)"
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
[ "$seen" = '20.10.24: open [80/tcp] {"80/tcp":null}, closed [] {}' ]
