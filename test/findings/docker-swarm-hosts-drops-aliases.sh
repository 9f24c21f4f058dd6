#!/bin/bash
# Docker Engine 20.10.24 writes only the first name of an entry in a service's Hosts to /etc/hosts.
#
# The API describes an entry as an address, a host name and aliases, and accepts the aliases. Needs curl.
# Needs Debian 12 and root.
#
# Output seen:
#   192.0.2.7 db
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
  curl -fsS -o /dev/null --noproxy '*' --unix-socket docker.sock http://docker/services/create \
    -H 'Content-Type: application/json' -d '{"TaskTemplate": {"ContainerSpec": {"Image": "busybox",
      "Command": ["/bin/busybox", "sleep", "600"], "StopSignal": "KILL", "Hosts": ["192.0.2.7 db alias"]}}}'
  for _ in $(seq 120); do task=$(docker ps -q) && [ -n "$task" ] && break || sleep 0.5; done
  docker exec "$task" /bin/busybox grep 192.0.2.7 /etc/hosts | xargs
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
[ "$seen" = '192.0.2.7 db' ]
