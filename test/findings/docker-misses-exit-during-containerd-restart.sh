#!/bin/bash
# Docker Engine 20.10.24 with containerd 1.6.20: a container whose process ends while containerd is
# stopped stays `running` after containerd has returned.
#
# An upgrade of the package restarts containerd in this way. `docker stop` corrects the state after
# about 10 s. src/node/task/task-machine.ts allows for this.
# Needs root and Debian 12.
#
# Output seen:
#   15 s after the restart: running, without a process
#   after docker stop: exited
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --mount bash "$0" isolated
dir=$(mktemp -d)
engine= runtime=
trap 'for pid in $engine $runtime; do kill "$pid"; wait "$pid"; done; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
dpkg -x busybox-static_*.deb image
export PATH=$dir/programs/usr/sbin:$dir/programs/usr/bin:$PATH DOCKER_HOST=unix://$dir/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
start_containerd() { containerd --root "$dir/containerd" >>containerd.log 2>&1 & runtime=$!; }
start_containerd
unshare --net dockerd --config-file daemon.json --data-root "$dir/data" --storage-driver vfs -H "$DOCKER_HOST" \
  --containerd /run/containerd/containerd.sock --bridge none --iptables=false >dockerd.log 2>&1 &
engine=$!
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
ln -s busybox image/bin/sh
tar -C image -c bin | docker import - busybox >/dev/null
docker run -d --name job --network none busybox /bin/busybox sleep 5 >/dev/null
pid=$(docker inspect -f '{{.State.Pid}}' job)
kill "$runtime"
wait "$runtime"
sleep 30
start_containerd
sleep 15
state() { docker inspect -f '{{.State.Status}}' job; }
seen=$(
  echo "15 s after the restart: $(state), $([ -e "/proc/$pid" ] && echo with || echo without) a process"
  docker stop -t 1 job >/dev/null
  echo "after docker stop: $(state)"
)
echo "$seen"
[ "$seen" = $'15 s after the restart: running, without a process\nafter docker stop: exited' ]
