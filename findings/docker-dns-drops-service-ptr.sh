#!/bin/bash
# The resolver of Docker Engine 20.10.24 neither forwards nor answers a PTR query for a name outside
# in-addr.arpa and ip6.arpa, as DNS-based service discovery sends it (RFC 6763 §4).
#
# A container on a user-defined network asks for the TXT and the PTR record of one name, and the
# upstream server records whether a query arrives. src/ingress/dns/dns-zone.ts otherwise forwards the same
# types as this resolver, and forwards this query too. Needs root, Debian 12, iproute2, iptables and socat.
#
# Output seen:
#   20.10.24: txt forwarded, ptr dropped
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  export PATH=$PWD/root/usr/sbin:$PWD/root/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  ip link set lo up
  ip address add 192.0.2.1/32 dev lo
  echo '{"dns": ["192.0.2.1"], "storage-driver": "vfs"}' >daemon.json
  dockerd --config-file daemon.json --data-root "$PWD/data" -H "$DOCKER_HOST" >dockerd.log 2>&1 &
  socat -u UDP4-RECV:53 OPEN:queries,creat,append &
  trap 'kill $(jobs -p); wait' EXIT
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  tar -C root -c bin | docker import - busybox >/dev/null
  docker network create example >/dev/null
  outcome() {
    : >queries
    docker run --rm --network example busybox /bin/busybox timeout 2 \
      /bin/busybox nslookup "-type=$1" _ipp._tcp.example.test. >output 2>&1 || true
    if [ -s queries ]; then echo forwarded; elif grep -q example.test output; then echo answered; else echo dropped; fi
  }
  echo "$(docker version --format '{{.Server.Version}}' | cut -d+ -f1): txt $(outcome txt), ptr $(outcome ptr)"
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
[ "$seen" = '20.10.24: txt forwarded, ptr dropped' ]
