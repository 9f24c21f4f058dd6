#!/usr/bin/env bash
# Provides the amd64 kernel of a Debian suite, and prints the directory that holds `vmlinuz`, `initrd`
# and `lib/modules`: unpack-kernel.sh bookworm
#
# It is unpacked into a cache directory of 500 MB and not installed. Delete that to get a newer one.
set -euo pipefail
# shellcheck source=../docker/debian-suite.sh
. "$(dirname "$0")/../docker/debian-suite.sh"

suite=$1
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/kernels/$suite
root=$cache/root

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9

if [ ! -e "$cache/installed" ]; then
  rm -rf "${cache:?}"/{work,root}
  download "$suite" "$cache/work/meta" linux-image-amd64
  package=$(dpkg-deb --field "$cache"/work/meta/*.deb Depends | grep -o 'linux-image-[0-9][^ ,]*')
  download "$suite" "$cache/work" "$package"
  dpkg-deb --extract "$cache"/work/*.deb "$root"
  [ -e "$root/lib" ] || ln -s usr/lib "$root/lib"
  release=$(ls "$root/lib/modules")
  ln -s "boot/vmlinuz-$release" "$root/vmlinuz"
  depmod --basedir "$root" "$release"

  # The initial RAM disk has the drivers of the root file system, numbered in the order to load them.
  mkdir -p "$cache"/work/initrd/{bin,dev,modules,host,disk,new}
  cd "$cache/work/initrd"
  cp "$(command -v busybox)" bin/
  modprobe -d "$root" -S "$release" -C /dev/null --all --show-depends \
    virtio_pci virtio_blk 9pnet_virtio 9p ext4 overlay |
    awk '$1 == "insmod" && !seen[$2]++ { print NR + 100, $2 }' |
    while read -r order file; do xz -dcf "$file" >"modules/$order.ko"; done
  cat >init <<'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
set -e
mount -t 9p -o ro,trans=virtio,msize=512000,cache=loose host /host
mount -t ext4 -o nobarrier /dev/vda /disk
mkdir /disk/upper /disk/work
mkdir -m 1777 /disk/tmp
mount -t overlay -o lowerdir=/host,upperdir=/disk/upper,workdir=/disk/work root /new
mkdir -p /new/vm/tmp /new/vm/job
mount -o bind /disk/tmp /new/vm/tmp
mount -t 9p -o trans=virtio,msize=512000 job /new/vm/job
mount -o move /dev /new/dev
exec switch_root /new /bin/bash /vm/job/init
INIT
  chmod +x init
  find . | busybox cpio -o -H newc >"$root/initrd" 2>/dev/null
  cd /
  rm -rf "$cache/work"
  touch "$cache/installed"
fi
echo "$root"
