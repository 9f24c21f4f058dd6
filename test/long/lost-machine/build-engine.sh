#!/usr/bin/env bash
# Runs the engine of a user's own machine until standard input ends: build-engine.sh FOLDER…
# It builds the Dockerfile of each folder, and then prints the path of its socket.
#
# The engine adds no firewall rules, so these builds use the host's network. A later build of the
# same folder needs no network, because it finds every step in the cache. Tests have no public registry,
# so mmdebstrap makes the base image. Delete the cache directory to get the current packages.
set -euo pipefail
# shellcheck source=../../support/docker/debian-suite.sh
. "$(dirname "$0")/../../support/docker/debian-suite.sh"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/build-engine
base=debian:13-slim
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

run=$(mktemp -d)
export DOCKER_HOST=unix://$run/docker.sock
echo '{}' >"$run/daemon.json"
# With `--bridge none`, dockerd would delete the docker0 of the machine's own engine.
bridge=meshd-build
[ -e /sys/class/net/$bridge ] || ip link add $bridge type bridge
ip address replace 198.19.255.253/30 dev $bridge
unshare --mount dockerd --config-file "$run/daemon.json" --host "$DOCKER_HOST" --pidfile "$run/pid" \
  --data-root "$cache/data" --exec-root "$run/exec" \
  --bridge $bridge --iptables=false --ip-forward=false &>"$cache/dockerd.log" &
engine=$!
trap 'kill $engine; wait; ip link delete $bridge; rm -rf "$run"' EXIT
timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 0.5; done'

if ! docker image inspect $base &>/dev/null; then
  # The system's mirror may be a snapshot, whose index has expired, so its setting applies.
  check_expiry=true
  eval "$(apt-config shell check_expiry Acquire::Check-Valid-Until/b)"
  unshare --mount mmdebstrap --quiet --mode=root --variant=minbase \
    --aptopt="Acquire::Check-Valid-Until $check_expiry" --dpkgopt=force-unsafe-io \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    trixie "$run/base.tar" "$(mirror)" >&2
  docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' "$run/base.tar" $base >&2
fi
for folder; do DOCKER_BUILDKIT=0 docker build --network host "$folder" >&2; done

echo "$run/docker.sock"
cat >/dev/null
