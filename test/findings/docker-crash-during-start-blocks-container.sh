#!/bin/bash
# Docker Engine 20.10.24 with containerd 1.6.20: if both are killed while they start a container, the
# restarted engine refuses each further start of that container.
#
# A new container works, so `docker compose up` needs `--force-recreate`. test/support/soak/actions.ts
# allows for this. A wrapper around runc chooses the moment of the kill.
# Needs root and Debian 12.
#
# Output seen (in another run, the error was `already exists`):
#   start 1: id already in use
#   start 2: id already in use
#   start 3: id already in use
#   a new container: site
set -euo pipefail
if [ "${1:-}" != isolated ]; then
  dir=$(mktemp -d)
  trap 'rm -rf "$dir"' EXIT
  env -C "$dir" apt-get -qq -o APT::Sandbox::User=root download \
    docker.io=20.10.24+dfsg1-1+deb12u1+b6 containerd=1.6.20~ds1-1+deb12u3 \
    runc=1.1.5+ds1-1+deb12u1 busybox-static=1:1.35.0-4+deb12u1+b1
  unshare --net --pid --kill-child --mount-proc bash "$0" isolated "$dir"
  exit
fi
cd "$2"
for package in docker.io containerd runc; do dpkg -x "$package"_*.deb programs; done
dpkg -x busybox-static_*.deb image
export PATH=$PWD:$PWD/programs/usr/sbin:$PWD/programs/usr/bin:$PATH DOCKER_HOST=unix://$PWD/docker.sock
mount -t tmpfs tmpfs /run
echo '{}' >daemon.json
cat >runc <<END
#!/bin/bash
$PWD/programs/usr/sbin/runc "\$@" || exit
if [[ " \$* " = *' create '* ]] && mkdir $PWD/killed 2>/dev/null; then
  kill -KILL \$(cat /run/docker/containerd/containerd.pid) \$(cat /run/docker.pid)
fi
END
chmod +x runc

start_engine() {
  dockerd --config-file daemon.json --data-root "$PWD/data" --storage-driver vfs -H "$DOCKER_HOST" \
    --bridge none --iptables=false >>dockerd.log 2>&1 &
  for _ in $(seq 120); do docker version >/dev/null 2>&1 && break || sleep 0.5; done
}
create() { docker create --name site --network none busybox /bin/busybox sleep 600 >/dev/null; }
start() { docker start site 2>&1 | sed -n '1s/.*: //;1p' || true; }

start_engine
tar -C image -c bin | docker import - busybox >/dev/null
create
{ start; wait; } >/dev/null 2>&1
start_engine
for attempt in 1 2 3; do echo "start $attempt: $(start)"; done >seen
docker rm -f site >/dev/null
create
echo "a new container: $(start)" >>seen
docker rm -f site >/dev/null
cat seen
[ "$(grep -cE ': (id already in use|already exists)$' seen)" = 3 ] && grep -qx 'a new container: site' seen
