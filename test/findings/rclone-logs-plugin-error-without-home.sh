#!/bin/bash
# rclone 1.53.3 logs an ERROR about the plugins of its web interface in every command, also in one that
# succeeds, if it cannot create a folder in $HOME. `--cache-dir` does not prevent that. 1.60.1 logs nothing.
#
# A caller that takes the first ERROR as the reason of a failure therefore never sees the real one.
# src/node/backup/target-session.ts skips that line.
# Needs Debian 12, whose mirror also has Debian 11.
#
# Output seen (the exit code, and the lines with that error):
#   1.53.3: 0 1
#   1.60.1: 0 0
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p lists/partial cache files
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bullseye main" >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$dir/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$dir/lists"
  -o Dir::State::status=/dev/null -o "Dir::Cache=$dir" -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" download rclone=1.53.3-1+b6
apt-get -qq -o "APT::Sandbox::User=$(id -un)" download rclone=1.60.1+dfsg-2+b5
seen=$(
  for version in 1.53.3 1.60.1; do
    dpkg -x rclone_"$version"*.deb "$version"
    code=0
    HOME=/proc/none "$version/usr/bin/rclone" --config /dev/null --cache-dir cache lsf files 2>errors || code=$?
    echo "$version: $code $(grep -c 'ERROR : error reading available plugins' errors)"
  done
)
echo "$seen"
[ "$seen" = $'1.53.3: 0 1\n1.60.1: 0 0' ]
