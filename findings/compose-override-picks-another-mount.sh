#!/bin/bash
# Docker Compose 5.5.1: of two mounts for /data/ and /data, the last wins, unless an earlier file mounts /data too.
#
# Then the first wins. So one override file gives the container another volume, depending on the file
# before it, and Compose prints no warning. Needs micromamba.
#
# Output seen:
#   alone: /second
#   after a base file: /first
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null
compose=$(find tools -name docker-compose -type f -print -quit)
echo 'services: {web: {image: web, volumes: ["/base:/data"]}}' >base.yaml
echo 'services: {web: {image: web, volumes: ["/first:/data/", "/second:/data"]}}' >override.yaml
source_of() { "$compose" -p project "$@" config | sed -n 's/^ *source: //p'; }
seen=$(
  echo "alone: $(source_of -f override.yaml)"
  echo "after a base file: $(source_of -f base.yaml -f override.yaml)"
)
echo "$seen"
[ "$(cut -d: -f2 <<<"$seen" | xargs)" = '/second /first' ]
