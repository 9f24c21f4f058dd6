#!/bin/bash
# Docker CLI 29.5.2: `docker stack` drops the text after `$NAME-`.
#
# It reads the hyphen as the operator of `${NAME-default}` although there are no braces, so
# `$STAGE-db.internal` becomes the value of STAGE alone. Compose 5.5.1 and shells append the text.
# src/clients/compose/syntax/interpolate.ts warns of this.
# Needs micromamba.
#
# Output seen:
#   stack: [prod], Compose: [prod-db.internal]
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null
cat >compose.yaml <<'END'
services:
  a:
    image: a
    hostname: $STAGE-db.internal
END
export STAGE=prod
stack=$(tools/bin/docker stack config -c compose.yaml 2>&1)
compose=$(tools/bin/docker-compose config 2>&1)
value() { sed -n 's/^ *hostname: //p' <<<"$1"; }
seen="stack: [$(value "$stack")], Compose: [$(value "$compose")]"
echo "$seen"
[ "$seen" = 'stack: [prod], Compose: [prod-db.internal]' ]
