#!/usr/bin/env bash
# Fetches the Raft cases of etcd into the tests' cache, unless they are present: etcd-cases.sh [REPOSITORY]
#
# A machine without access to that repository can have them in ../shared/etcd-raft-testdata beside the
# checkout. etcd-raft.test.ts looks in both places. Delete the cached folder after a change of the commit.
set -euo pipefail

commit=cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
repository=${1:-https://github.com/etcd-io/raft}
provided=$(cd -P "$(dirname "$0")/../../.." && pwd)/shared/etcd-raft-testdata
cached=${XDG_CACHE_HOME:-$HOME/.cache}/meshd/etcd-raft-testdata
if [ -d "$provided" ] || [ -d "$cached" ]; then exit 0; fi

# Copies the folder $1 of etcd's repository to the folder $2 of the cases, without the cases for
# features that meshd leaves out.
extract() {
  mkdir -p "$clone/cases/$2"
  git -C "$clone" archive "$commit:$1" |
    tar -x -C "$clone/cases/$2" --exclude 'async_storage_*' --exclude 'forget_leader*'
}

mkdir -p "$(dirname "$cached")"
clone=$(mktemp -d "$cached.XXXXXX")
trap 'rm -rf "$clone"' EXIT
git -C "$clone" init --quiet
git -C "$clone" fetch --quiet --depth 1 "$repository" "$commit" || {
  echo "error: cannot fetch etcd's Raft cases, with which CI compares our Raft" >&2
  echo "try: test/conformance/etcd-cases.sh MIRROR" >&2
  exit 1
}

extract quorum/testdata quorum
extract confchange/testdata confchange
extract testdata interaction
mv -T "$clone/cases" "$cached"
