#!/bin/bash
# restic calls fsync for each file of a local repository, and for none on an SFTP server, although OpenSSH
# offers fsync@openssh.com. `rclone serve restic` calls it for neither, and writes under the final name.
#
# So a prune deletes the old packs while the new ones are only in the server's page cache, and a power cut
# then destroys backups that were stored long before. restic 0.14.0 and rclone 1.60.1.
# Needs root and Debian 12 with openssh-server and strace.
#
# Output seen:
#   restic local: flushes, renames
#   restic sftp: no flush, renames
#   rclone local: no flush, no rename
#   rclone sftp: no flush, no rename
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download rclone=1.60.1+dfsg-2+b5 restic=0.14.0-1+b5
for package in *.deb; do dpkg -x "$package" .; done
for key in host user; do ssh-keygen -q -t ed25519 -N '' -f $key; done
mkdir -p /run/sshd
cat >run <<'END'
ip link set lo up
export RESTIC_PASSWORD=x RCLONE_CONFIG=/dev/null
trace="strace -f -qq -A -o $PWD/calls -e trace=fsync,fdatasync,syncfs,rename,renameat,renameat2"
/usr/sbin/sshd -D -f /dev/null -h "$PWD/host" -oAuthorizedKeysFile="$PWD/user.pub" -oStrictModes=no -oPidFile=none \
  -oUsePAM=yes -oSubsystem="sftp $trace /usr/lib/openssh/sftp-server" &
trap "kill $!" EXIT
until ssh-keyscan 127.0.0.1 >known 2>/dev/null; do sleep 0.2; done
observe() {
  : >calls
  for command in init "backup run"; do "${@:2}" --no-cache $command >/dev/null 2>&1; done
  echo "$1: $(grep -q 'sync' calls && echo flushes || echo no flush), $(grep -q rename calls && echo renames || echo no rename)"
}
observe "restic local" $trace restic -r a
observe "restic sftp" restic -r "sftp:host:$PWD/b" -o sftp.command="ssh -i user -oUserKnownHostsFile=known 127.0.0.1 -s sftp"
observe "rclone local" $trace restic -r "rclone:$PWD/c"
observe "rclone sftp" env RCLONE_SFTP_HOST=127.0.0.1 RCLONE_SFTP_USER=root RCLONE_SFTP_KEY_FILE=user restic -r "rclone::sftp:$PWD/d"
END
seen=$(PATH=$dir/usr/bin:$PATH unshare --net bash -eu run)
echo "$seen"
[ "$seen" = "restic local: flushes, renames
restic sftp: no flush, renames
rclone local: no flush, no rename
rclone sftp: no flush, no rename" ]
