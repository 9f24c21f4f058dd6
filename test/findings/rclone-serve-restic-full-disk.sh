#!/bin/bash
# On a full disk, `rclone serve restic --append-only` 1.60.1 keeps an empty file under the name of a failed
# upload, and then refuses to replace it, also after space was freed.
#
# rclone creates the file, fails to preallocate it, and does not remove it. restic repeats the request, so its
# last error is "403 Forbidden", and nothing on the client says that the disk is full.
# Needs root and Debian 12.
#
# Output seen:
#   first 500, size 0, after freeing space 403
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download rclone=1.60.1+dfsg-2+b5
dpkg -x rclone_*.deb .
head -c 4000000 /dev/urandom >pack
mkdir repository
seen=$(unshare --mount --net bash -euc '
ip link set lo up
mount -t tmpfs -o size=2m tmpfs repository
usr/bin/rclone serve restic --config /dev/null --append-only --addr 127.0.0.1:8000 repository >/dev/null 2>&1 &
trap "kill $!" EXIT
name=$(sha256sum pack | cut -c1-64)
request() { curl --silent --noproxy "*" --output /dev/null --write-out "%{http_code}" "$@"; }
request --retry 20 --retry-delay 1 --retry-connrefused http://127.0.0.1:8000/config >/dev/null
first=$(request --data-binary @pack "http://127.0.0.1:8000/data/$name")
size=$(stat -c %s repository/data/*/"$name")
mount -o remount,size=20m repository
echo "first $first, size $size, after freeing space $(request --data-binary @pack "http://127.0.0.1:8000/data/$name")"
')
echo "$seen"
[ "$seen" = "first 500, size 0, after freeing space 403" ]
