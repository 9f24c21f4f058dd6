#!/usr/bin/env bash
# Checks for, or fetches, the Raft cases of etcd that this folder's tests read from beside the checkout.
#
#   etcd-cases.sh check
#   etcd-cases.sh fetch [REPOSITORY]
set -euo pipefail

commit=cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
repository=${2:-https://github.com/etcd-io/raft}
cases=$(cd -P "$(dirname "$0")/../../.." && pwd)/shared/etcd-raft-testdata

check() {
  for folder in quorum confchange interaction; do
    if compgen -G "$cases/$folder/*.txt" >/dev/null; then continue; fi
    echo "error: etcd's Raft cases are missing in $cases/$folder" >&2
    echo "why: CI compares our Raft with these cases, which are not part of this repository" >&2
    echo "try: test/conformance/etcd-cases.sh fetch" >&2
    exit 1
  done
}

# Copies the folder $1 of etcd's repository to the folder $2 of the cases, without the cases for
# features that meshd leaves out.
extract() {
  mkdir -p "$cases/$2"
  git -C "$clone" archive "$commit:$1" |
    tar -x -C "$cases/$2" --exclude 'async_storage_*' --exclude 'forget_leader*'
}

fetch() {
  clone=$(mktemp -d)
  trap 'rm -rf "$clone"' EXIT
  git -C "$clone" init --quiet
  git -C "$clone" fetch --quiet --depth 1 "$repository" "$commit"

  extract quorum/testdata quorum
  extract confchange/testdata confchange
  extract testdata interaction
  echo "etcd's Raft cases are in $cases"
}

case ${1:-} in
  check | fetch) "$1" ;;
  *) echo "usage: $0 check | fetch [REPOSITORY]" >&2 && exit 2 ;;
esac
