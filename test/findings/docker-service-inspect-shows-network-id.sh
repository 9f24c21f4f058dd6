#!/bin/bash
# Docker CLI 29.5.2: `docker service inspect --pretty` prints the id of a service's network. 28.3.1 prints the name.
#
# Both versions look the network up, and get its name. A Swarm of Engine 28.5.2 gives the same result; here a
# stand-in for the engine answers, so that the script needs no root. Needs micromamba and python3.
#
# Output seen:
#   28.3.1: Networks: backend
#   29.5.2: Networks: n1234
set -euo pipefail
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p v1.44/services v1.44/networks
echo '{"Id": "n1234", "Name": "backend", "Scope": "swarm"}' >v1.44/networks/n1234
echo '{"ID": "s1", "Spec": {"Name": "web", "Mode": {"Global": {}}, "EndpointSpec": {}, "TaskTemplate":
  {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "n1234"}]}}}' >v1.44/services/web
python3 -u -m http.server --bind 127.0.0.1 0 >port 2>requests &
for _ in $(seq 100); do [ -s port ] || sleep 0.1; done
port=$(grep -oE 'port [0-9]+' port | cut -d' ' -f2)

export DOCKER_HOST=tcp://127.0.0.1:$port DOCKER_API_VERSION=1.44 DOCKER_CONFIG=$dir no_proxy=127.0.0.1
for version in 28.3.1 29.5.2; do
  micromamba create --quiet -y -p "$dir/$version" -c conda-forge "docker-cli=$version" >/dev/null
  echo "$version:" $("$version/bin/docker" service inspect --pretty web | grep Networks) | tee -a seen
done
[ "$(grep -c 'networks/n1234.* 200' requests)" = 2 ]
grep -qx '28.3.1: Networks: backend' seen
grep -qx '29.5.2: Networks: n1234' seen
