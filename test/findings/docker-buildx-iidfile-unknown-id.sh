#!/bin/bash
# buildx 0.34.1 on Docker Engine 28.5.2 with the containerd image store: with `--provenance=false`, `--iidfile`
# holds an id that the engine does not know, although the build has succeeded.
#
# The file has the digest of the config, and that store names an image by the digest of its manifest
# (docker/buildx pull request 3952). src/clients/meshctl/stack/build.ts therefore asks the engine for the id.
# Needs root, Debian 12, iproute2 and micromamba. Engine 28 is from Debian's testing suite, which will drop this version.
#
# Output seen (the image by its name, and by the id in the file):
#   classic: found, found
#   containerd: found, not found
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  cd "$2"
  export PATH=$PWD/new/usr/libexec/docker:$PWD/new/usr/sbin:$PWD/new/usr/bin:$PWD/old/usr/sbin:$PATH
  export DOCKER_HOST=unix://$PWD/docker.sock DOCKER_CONFIG=$PWD/client
  mount -t tmpfs tmpfs /run
  ip link set lo up
  echo "{\"features\": {\"containerd-snapshotter\": $([ "$3" = containerd ] && echo true || echo false)}}" >daemon.json
  trap 'kill $(jobs -p); wait' EXIT
  dockerd --config-file daemon.json --data-root "$PWD/$3" -H "$DOCKER_HOST" --bridge none --iptables=false \
    --ip6tables=false >dockerd.log 2>&1 &
  docker() { old/usr/bin/docker "$@"; }
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  mkdir -p context
  printf 'FROM scratch\nCOPY file /\n' >context/Dockerfile
  build() { echo "$1" >context/file; tools/bin/docker-buildx build -q -t app "${@:2}" context >/dev/null; }
  state_of() { docker image inspect "$1" >/dev/null 2>&1 && echo found || echo 'not found'; }
  build first --provenance=false --iidfile id
  echo "$3: $(state_of app), $(state_of "$(cat id)")"
  exit
fi

script=$(readlink -f "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir/testing/lists/partial"
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 runc=1.1.5+ds1-1+deb12u1
for package in *.deb; do dpkg -x "$package" old; done
micromamba create --quiet -y --no-deps -p "$dir/tools" -c conda-forge docker-buildx=0.34.1 >/dev/null

cd testing
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror forky main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::Cache=$PWD"
  -o "Dir::State::Lists=$PWD/lists" -o Dir::State::status=/dev/null -o APT::Sandbox::User=root)
"${apt[@]}" update
"${apt[@]}" download 'docker.io=28.5.2*' 'containerd=2.*'
for package in *.deb; do dpkg -x "$package" ../new; done

seen=$(for store in classic containerd; do unshare --mount --net bash "$script" isolated "$dir" $store; done)
echo "$seen"
[ "$seen" = $'classic: found, found\ncontainerd: found, not found' ]
