#!/bin/bash
# restic 0.18.1: an S3 server that refuses the access key is asked again and again, where 0.14 fails at once.
#
# With a key that the server does not know, even `restic cat config` prints no
# verdict for minutes, so a caller with a time limit sees a server that does not respond.
# src/node/backup/restic.ts ends such a run at its second attempt.
# Needs Debian 12 and micromamba.
#
# Output seen (the exit code within 20 s, of which 124 is the time limit):
#   0.14.0: 1, no retry
#   0.18.1: 124, retried
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download restic=0.14.0-1+b5
dpkg -x restic_*.deb old
micromamba create --quiet -y -p "$dir/new" -c conda-forge restic=0.18.1 rclone=1.73.3 >&2
mkdir -p data/backups
new/bin/rclone serve s3 data --addr 127.0.0.1:0 --auth-key current,secret --config /dev/null 2>server.log &
server=$!
for _ in $(seq 120); do url=$(grep -om1 'http://[0-9.]*:[0-9]*' server.log) && break || sleep 0.5; done
export AWS_ACCESS_KEY_ID=replaced AWS_SECRET_ACCESS_KEY=secret RESTIC_PASSWORD=password no_proxy=127.0.0.1 NO_PROXY=127.0.0.1
seen=$(
  for restic in old/usr/bin/restic new/bin/restic; do
    code=0
    timeout 20 $restic --no-cache -r "s3:$url/backups" cat config 2>errors || code=$?
    head -2 errors >&2
    echo "$($restic version | cut -d' ' -f2): $code, $(grep -q 'retrying after' errors && echo retried || echo no retry)"
  done
)
echo "$seen"
[ "$seen" = $'0.14.0: 1, no retry\n0.18.1: 124, retried' ]
