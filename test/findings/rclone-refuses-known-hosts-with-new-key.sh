#!/bin/bash
# rclone 1.60.1 refuses a whole `known_hosts` if one line has a type of key that it does not know, even
# if that line is for another host. OpenSSH 9.2, which does not know the type either, skips the line.
#
# `ssh-keyscan` of OpenSSH 10.6 lists such a key, `ssh-mldsa44-ed25519`, for Debian's sshd.
# src/node/backup/repository.ts therefore keeps only the classic types.
# Needs Debian 12, `ssh-keygen`, `sftp`, and a free port 20222 on 127.0.0.1.
#
# Output seen:
#   before: sftp=0 rclone=0
#   after: sftp=0 rclone=1 unknown key algorithm
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o "APT::Sandbox::User=$(id -un)" download rclone=1.60.1+dfsg-2+b5
dpkg -x rclone_*.deb .
rclone=(env "HOME=$dir" usr/bin/rclone --config /dev/null)

mkdir files
for name in host user; do ssh-keygen -q -t ed25519 -N '' -f $name; done
"${rclone[@]}" serve sftp files --addr 127.0.0.1:20222 --key host --authorized-keys user.pub 2>log &
server=$!
for _ in {1..100}; do grep -qs listening log && break || sleep 0.2; done

list() {
  local by_sftp=0 by_rclone=0
  sftp -F /dev/null -b - -P 20222 -i user -o UserKnownHostsFile=known_hosts -o StrictHostKeyChecking=yes \
    me@127.0.0.1 <<<ls >/dev/null 2>&1 || by_sftp=$?
  "${rclone[@]}" lsf :sftp,host=127.0.0.1,port=20222,user=me,key_file=user,known_hosts_file=known_hosts: \
    2>errors || by_rclone=$?
  echo "$1: sftp=$by_sftp rclone=$by_rclone$(grep -o ' unknown key algorithm' errors)"
}
seen=$(
  echo "[127.0.0.1]:20222 $(cat host.pub)" >known_hosts
  list before
  # The wire format of such a key: its type, and 1,344 bytes.
  key=$({ printf '\0\0\0\023ssh-mldsa44-ed25519\0\0\005\100' && head -c 1344 /dev/zero; } | base64 -w0)
  echo "other.example.com ssh-mldsa44-ed25519 $key" >>known_hosts
  list after
)
echo "$seen"
[ "$seen" = $'before: sftp=0 rclone=0\nafter: sftp=0 rclone=1 unknown key algorithm' ]
