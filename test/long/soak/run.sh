#!/bin/sh
# `npm run soak`. In a PID and mount namespace of its own, an interrupted run leaves no process and no mount.
set -e
cd "$(dirname "$0")/../../.."
[ "$(id -u)" = 0 ] || { echo 'The soak test needs root.' >&2; exit 2; }
mkdir -p /run/netns
# The shell stays as process 1, and reaps orphans.
exec unshare --pid --kill-child --mount-proc sh -ec '
  mount -t tmpfs tmpfs /run/netns
  mount -t tmpfs tmpfs /dev/shm
  bin/node --disable-warning=ExperimentalWarning test/run.ts --soak cluster "$@"
  exit' sh "$@"
