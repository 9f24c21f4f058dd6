#!/bin/bash
# Docker Engine 28.5.2 queries the host's name server from the host, where 20.10.24 does it from the
# container, although the server is not on a loopback address.
#
# A container on a user-defined network looks up a name, and the server records the source address.
# So a firewall rule or a DNS view that depends on the container's address stops matching after an
# upgrade, unless `--dns` names the same server. src/node/containers/standalone/resolver-files.ts allows
# for this. Needs root, Debian 12, iproute2, iptables and socat. Engine 28 is from Debian's testing
# suite, which will drop this version.
#
# Output seen (the host is 192.0.2.1, and the container 172.30.0.2):
#   20.10.24: default 172.30.0.2, --dns 172.30.0.2
#   28.5.2: default 192.0.2.1, --dns 172.30.0.2
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  cd "$2"
  export PATH=$PWD/usr/libexec/docker:$PWD/usr/sbin:$PWD/usr/bin:$PWD/../old/usr/sbin:$PWD/../old/usr/bin:$PATH
  export DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  echo 'nameserver 192.0.2.1' >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  ip link set lo up
  ip address add 192.0.2.1/32 dev lo
  echo '{}' >daemon.json
  dockerd --config-file daemon.json --data-root "$PWD/data" --storage-driver vfs -H "$DOCKER_HOST" >dockerd.log 2>&1 &
  trap 'kill $(jobs -p); wait' EXIT
  socat -u UDP4-RECVFROM:53,fork SYSTEM:'echo $SOCAT_PEERADDR >>sources' 2>/dev/null &
  docker() { ../old/usr/bin/docker "$@"; }
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  tar -C ../image -c bin | docker import - busybox >/dev/null
  docker network create --subnet 172.30.0.0/24 example >/dev/null
  source_of() {
    : >sources
    docker run --rm --network example "$@" busybox /bin/busybox timeout 2 /bin/busybox nslookup a.example >/dev/null 2>&1 || true
    tail -1 sources
  }
  version=$(docker version --format '{{.Server.Version}}')
  echo "${version%%+*}: default $(source_of), --dns $(source_of --dns 192.0.2.1)"
  exit
fi

script=$(readlink -f "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir/testing/lists/partial"
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
  runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb old; done
dpkg -x busybox-static_*.deb image

cd testing
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror forky main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::Cache=$PWD"
  -o "Dir::State::Lists=$PWD/lists" -o Dir::State::status=/dev/null -o APT::Sandbox::User=root)
"${apt[@]}" update
"${apt[@]}" download 'docker.io=28.5.2*' 'containerd=2.*'
for package in *.deb; do dpkg -x "$package" ../new; done

seen=$(for engine in old new; do unshare --mount --net bash "$script" isolated "$dir/$engine"; done)
echo "$seen"
[ "$seen" = $'20.10.24: default 172.30.0.2, --dns 172.30.0.2\n28.5.2: default 192.0.2.1, --dns 172.30.0.2' ]
