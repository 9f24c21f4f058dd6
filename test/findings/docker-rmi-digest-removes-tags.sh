#!/bin/bash
# Docker Engine 28.5.2 with the containerd image store: `docker rmi NAME@DIGEST` also removes the tags of
# that repository, and with them the image. The classic store removes only the digest.
#
# So a program that pulled an image by its digest, and removes that reference, deletes a tag that a user
# has added. src/model/disk/cleanup.ts allows for this. Needs root, Debian 12 and iproute2. Engine 28 is
# from Debian's testing suite, which will drop this version.
#
# Output seen (the tags that remain of `mine` and `v1`):
#   classic: mine v1
#   containerd:
set -euo pipefail

if [ "${1:-}" = isolated ]; then
  cd "$2"
  export PATH=$PWD/new/usr/libexec/docker:$PWD/new/usr/sbin:$PWD/new/usr/bin:$PWD/old/usr/sbin:$PATH
  export DOCKER_HOST=unix://$PWD/docker.sock
  mount -t tmpfs tmpfs /run
  ip link set lo up
  echo "{\"features\": {\"containerd-snapshotter\": $([ "$3" = containerd ] && echo true || echo false)}}" >daemon.json
  echo "{version: 0.1, storage: {inmemory: {}}, http: {addr: '127.0.0.1:5000'}}" >registry.yml
  trap 'kill $(jobs -p); wait' EXIT
  old/usr/bin/docker-registry serve registry.yml >registry.log 2>&1 &
  dockerd --config-file daemon.json --data-root "$PWD/$3" -H "$DOCKER_HOST" --bridge none --iptables=false \
    --ip6tables=false >dockerd.log 2>&1 &
  docker() { old/usr/bin/docker "$@"; }
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
  name=127.0.0.1:5000/app
  tar -c registry.yml | docker import - $name:v1 >/dev/null
  digest=$(docker push $name:v1 | grep -o 'sha256:[0-9a-f]*')
  docker pull -q "$name@$digest" >/dev/null
  docker tag $name:v1 $name:mine
  docker rmi "$name@$digest" >/dev/null
  docker images --format '{{.Tag}}' $name | sort | xargs echo "$3:"
  exit
fi

script=$(readlink -f "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir/testing/lists/partial"
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
  docker.io=20.10.24+dfsg1-1+deb12u1+b6 runc=1.1.5+ds1-1+deb12u1 'docker-registry=2.8.2*'
for package in *.deb; do dpkg -x "$package" old; done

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
[ "$seen" = $'classic: mine v1\ncontainerd:' ]
