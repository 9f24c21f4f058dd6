#!/bin/bash
# Docker Engine 20.10.24: a bridge network that was created with only `--subnet` lists no gateway.
#
# The engine gives the bridge an address all the same: the first of `--ip-range`, or else of the subnet.
# A network without `--subnet` does list its gateway. So a program that looks for the host's addresses
# in `network inspect` misses some bridges. src/model/task-addresses.ts allows for this.
# Needs root and Debian 12.
#
# Output seen:
#   --driver=bridge: listed '172.17.0.1', the bridge has 172.17.0.1/16
#   --subnet=10.71.0.0/16: listed '', the bridge has 10.71.0.1/16
#   --subnet=10.72.0.0/16 --ip-range=10.72.5.0/24: listed '', the bridge has 10.72.5.0/16
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --mount bash "$0" isolated
dir=$(mktemp -d)
engine=
trap '[ -z "$engine" ] || { kill "$engine"; wait "$engine"; }; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
export PATH=$dir/programs/usr/sbin:$dir/programs/usr/bin:$PATH DOCKER_HOST=unix://$dir/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
unshare --net dockerd --config-file daemon.json --data-root "$dir/data" --storage-driver vfs -H "$DOCKER_HOST" \
  --bridge none --iptables=false >dockerd.log 2>&1 &
engine=$!
for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
seen=$(for flags in --driver=bridge --subnet=10.71.0.0/16 '--subnet=10.72.0.0/16 --ip-range=10.72.5.0/24'; do
  # shellcheck disable=SC2086
  id=$(docker network create $flags example)
  listed=$(docker network inspect --format '{{(index .IPAM.Config 0).Gateway}}' example)
  actual=$(nsenter --net --target "$engine" ip -4 -brief address show "br-${id:0:12}" | awk '{print $3}')
  echo "$flags: listed '$listed', the bridge has $actual"
  docker network rm example >/dev/null
done)
echo "$seen"
[ "$seen" = "--driver=bridge: listed '172.17.0.1', the bridge has 172.17.0.1/16
--subnet=10.71.0.0/16: listed '', the bridge has 10.71.0.1/16
--subnet=10.72.0.0/16 --ip-range=10.72.5.0/24: listed '', the bridge has 10.72.5.0/16" ]
