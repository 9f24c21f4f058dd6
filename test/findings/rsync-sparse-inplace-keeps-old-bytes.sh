#!/bin/bash
# rsync 3.2.3: `--sparse --inplace` keeps the old bytes where the end of a file has become zeros, and exits with 0.
#
# The manual allows the two options together since 3.1.3. The receiver's checksum covers the data that it was
# sent, and not the file, so nothing notices. Either option alone gives an exact copy.
# src/node/copy/rsync.ts combines them only from 3.4.1 on.
# Needs Debian 12, whose mirror also has Debian 11.
#
# Output seen (the exit code, and the bytes that differ):
#   --sparse: 0 0
#   --inplace: 0 0
#   --sparse --inplace: 0 4096
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p lists/partial
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bullseye main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$dir/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$dir/lists"
  -o Dir::State::status=/dev/null -o "Dir::Cache=$dir" -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" download rsync=3.2.3-4+deb11u1 libssl1.1=1.1.1w-0+deb11u1
for package in *.deb; do dpkg -x "$package" .; done
libraries=$(echo "$dir"/usr/lib/*-linux-gnu)
truncate -s $((4 * 1024 * 1024 + 4096)) source
seen=$(
  for options in --sparse --inplace '--sparse --inplace'; do
    rm -f copy
    truncate -s 4M copy
    head -c 4096 /dev/zero | tr '\0' x >>copy
    code=0
    # shellcheck disable=SC2086
    LD_LIBRARY_PATH=$libraries usr/bin/rsync --ignore-times --no-whole-file --block-size=8192 $options source copy || code=$?
    echo "$options: $code $(cmp -l source copy | wc -l)"
  done
)
echo "$seen"
[ "$seen" = $'--sparse: 0 0\n--inplace: 0 0\n--sparse --inplace: 0 4096' ]
