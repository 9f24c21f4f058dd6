#!/bin/bash
# Docker Engine 20.10.24: `docker pause` marks a healthy container unhealthy, and `unpause` leaves it so.
#
# No check has failed. The status stays until the next check passes, a whole interval later, so a
# supervisor that replaces unhealthy containers kills one that was only paused.
# src/node/containers/docker/container-state.ts allows for this.
# Needs root and Debian 12.
#
# Output seen (the status, and the number of failed checks):
#   before: healthy 0
#   paused: unhealthy 0
#   unpaused: unhealthy 0
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --mount bash "$0" isolated
dir=$(mktemp -d)
engine=
trap '[ -z "$engine" ] || { kill "$engine"; wait "$engine"; }; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
dpkg -x busybox-static_*.deb image
export PATH=$dir/programs/usr/sbin:$dir/programs/usr/bin:$PATH DOCKER_HOST=unix://$dir/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
unshare --net dockerd --config-file daemon.json --data-root "$dir/data" --storage-driver vfs -H "$DOCKER_HOST" \
  --bridge none --iptables=false >dockerd.log 2>&1 &
engine=$!
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
ln -s busybox image/bin/sh
tar -C image -c bin | docker import - busybox >/dev/null
docker run -d --name web --network none --stop-signal KILL --health-cmd 'exit 0' --health-interval 20s \
  busybox /bin/busybox sleep 600 >/dev/null
health() { docker inspect -f '{{.State.Health.Status}} {{.State.Health.FailingStreak}}' web; }
for _ in $(seq 120); do [ "$(health)" = 'healthy 0' ] && break || sleep 0.5; done
seen=$(
  echo "before: $(health)"
  docker pause web >/dev/null
  echo "paused: $(health)"
  docker unpause web >/dev/null
  echo "unpaused: $(health)"
)
echo "$seen"
[ "$seen" = $'before: healthy 0\npaused: unhealthy 0\nunpaused: unhealthy 0' ]
