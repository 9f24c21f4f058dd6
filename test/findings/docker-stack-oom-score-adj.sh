#!/bin/bash
# Docker CLI 29.5.2: `docker stack` accepts `oom_score_adj` and drops it without a warning.
#
# The key is in its schema, and services have the field OomScoreAdj. `docker stack deploy` does not send
# it, and `docker stack config` does not print it. src/clients/compose/stack/service-spec.ts allows for this.
# Needs micromamba.
#
# Output seen:
#   stack: [], Compose: [500]
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null
cat >compose.yaml <<'END'
services:
  a:
    image: a
    oom_score_adj: 500
END
export LC_ALL=C
stack=$(tools/bin/docker stack config -c compose.yaml 2>&1)
compose=$(tools/bin/docker-compose config 2>&1)
value() { sed -n 's/^ *oom_score_adj: //p' <<<"$1"; }
seen="stack: [$(value "$stack")], Compose: [$(value "$compose")]"
echo "$seen"
[ "$seen" = 'stack: [], Compose: [500]' ]
grep -q 'image: a' <<<"$stack"
