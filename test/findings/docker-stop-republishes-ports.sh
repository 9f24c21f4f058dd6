#!/bin/bash
# Docker Engine 20.10.24 publishes a container's ports again while it stops that container.
#
# The ended container leaves its networks one by one, and each remaining network gets the ports in turn.
# So a program that waits for such a port sees it free and taken several times. Needs Debian 12 and root.
#
# Output seen, for a container on four networks:
#   IPv4 proxies started during the stop: 3
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  export PATH=$PWD/root/usr/sbin:$PWD/root/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  ip link set lo up
  printf '#!/bin/sh\necho "$*" >>%s/proxies\nexec docker-proxy "$@"\n' "$PWD" >proxy
  chmod +x proxy
  echo '{"storage-driver": "vfs"}' >daemon.json
  dockerd --config-file daemon.json --data-root "$PWD/data" -H "$DOCKER_HOST" \
    --userland-proxy-path "$PWD/proxy" >dockerd.log 2>&1 &
  trap 'kill $(jobs -p); wait' EXIT
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  tar -C root -c bin | docker import - busybox >/dev/null

  for network in a b c d; do docker network create $network >/dev/null; done
  docker run -d --name web --network a -p 80:80 --stop-signal KILL busybox /bin/busybox sleep 600 >/dev/null
  for network in b c d; do docker network connect $network web; done
  : >proxies
  docker stop web >/dev/null
  docker rm web >/dev/null
  echo "IPv4 proxies started during the stop: $(grep -c 'host-ip 0.0.0.0' proxies)"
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
[ "$seen" = 'IPv4 proxies started during the stop: 3' ]
