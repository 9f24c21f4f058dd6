#!/bin/bash
# Docker CLI 29.5.2: `docker stack` replaces an empty variable with the value in the user's shell.
#
# Only a name without a value is documented to come from the shell. `HTTP_PROXY: ""`, written to switch
# a proxy off, gives the containers the proxy of the machine that deploys. Compose 5.5.1 keeps it empty.
# src/clients/compose/project.ts warns of this.
# Needs micromamba.
#
# Output seen:
#   stack: [from-shell], Compose: [""]
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null
cat >compose.yaml <<'END'
services:
  a:
    image: a
    environment:
      SETTING: ""
END
export SETTING=from-shell
stack=$(tools/bin/docker stack config -c compose.yaml 2>&1)
compose=$(tools/bin/docker-compose config 2>&1)
value() { sed -n 's/^ *SETTING: //p' <<<"$1"; }
seen="stack: [$(value "$stack")], Compose: [$(value "$compose")]"
echo "$seen"
[ "$seen" = 'stack: [from-shell], Compose: [""]' ]
