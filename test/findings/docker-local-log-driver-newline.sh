#!/bin/bash
# Docker Engine 20.10.24: the `local` log driver drops the newline after a line longer than 16 KiB.
#
# A container prints a line of 20,000 characters and then a short line. With `json-file`,
# `docker logs` returns the two lines. With `local` it joins them into one, so a reader that splits
# at newlines loses a record. src/node/containers/docker/log-stream.ts allows for this.
# Needs root and Debian 12.
#
# Output seen (runs of x are squeezed, a newline is shown as |):
#   json-file: x|next|
#   local: xnext|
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
tar -C image -c bin | docker import - busybox >/dev/null
seen=$(for driver in json-file local; do
  docker run --name "$driver" --network none --log-driver "$driver" busybox \
    /bin/busybox sh -c 'printf "%020000d\nnext\n" 0 | /bin/busybox tr 0 x' >/dev/null
  echo "$driver: $(docker logs "$driver" | tr -s x | tr '\n' '|')"
done)
echo "$seen"
[ "$seen" = $'json-file: x|next|\nlocal: xnext|' ]
