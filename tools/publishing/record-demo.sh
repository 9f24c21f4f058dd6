#!/bin/bash
# Records the README's terminal, docs/demo.svg, on the cluster of `npm start`: a deploy, a broken
# release, and what the visitors get meanwhile. It needs termtosvg, tmux and curl.
set -euo pipefail

self=$(readlink -f "$0")
root=${self%/*/*/*}
site=https://app.localhost:8443
rolled_back_code=7

say() { printf '\e[33m# %s\e[0m\n' "$1"; }

# Shows a command, leaves time to read it, and runs it.
run() {
  printf '\e[1m$ %s\e[0m\n' "$1"
  sleep 2
  eval "$1"
}

# The upper pane. It creates the file `passed` if the broken release was rolled back.
operator() {
  trap 'tmux kill-server' EXIT
  say 'A Compose file becomes an HTTPS site on three nodes.'
  run 'cat compose.yaml'
  run 'meshctl stack deploy app'
  touch statuses
  sleep 5

  clear
  say 'Now a broken release, which answers every request with 500.'
  local code=0
  run 'WHOAMI_STATUS=500 meshctl stack deploy app' || code=$?
  sleep 7
  [ "$code" = "$rolled_back_code" ] && touch passed
}

# The lower pane. It requests the site through each node, and counts the statuses.
visitors() {
  until [ -e statuses ]; do sleep 0.2; done
  while sleep 0.5; do
    for address in 127.0.0.{1,2,3}; do
      # A request without a response counts too, with the status 000.
      curl --silent --insecure --max-time 10 --output /dev/null --write-out '%{http_code}\n' \
        --connect-to "::$address:" "$site" >>statuses || true
    done
    printf '\rVisitors of %s: \e[32m%s got 200 OK\e[0m, %s failed' \
      "$site" "$(grep -c 200 statuses)" "$(grep -vc 200 statuses)"
  done
}

start_cluster() {
  TMPDIR=$work meshd dev >cluster.log &
  cluster=$!
  trap 'kill "$cluster" && wait "$cluster" || true; rm -rf "$work"' EXIT

  # `meshd dev` exits if its start takes too long.
  until MESH_HOST=$(grep -om1 'unix://[^ ]*' cluster.log); do
    kill -0 "$cluster"
    sleep 1
  done
  export MESH_HOST
}

record() {
  hash termtosvg tmux curl
  export PATH=$root/bin:$PATH LC_ALL=C.UTF-8 TERM=linux
  work=$(mktemp -d)
  cd "$work"
  start_cluster

  cat >compose.yaml <<'YAML'
services:
  web:
    image: meshd/whoami
    environment: [WHOAMI_STATUS]
    deploy:
      labels: [mesh.route=app.localhost:80, mesh.update.deadline=10s]
YAML
  local panes="new-session '$self' operator ; set status off ; split-window -d -l 1 '$self' visitors"
  termtosvg record demo.cast --screen-geometry 100x20 --command "tmux -S $work/socket -f /dev/null $panes"

  if [ ! -e passed ] || [ "$(sort -u statuses)" != 200 ]; then
    echo 'error: the release was not rolled back, or a request failed; docs/demo.svg is unchanged' >&2
    exit 1
  fi
  # tmux clears the screen as it exits, so end with the last count of visitors.
  tac demo.cast | sed -n '/Visitors/,$p' | tac >cut.cast
  termtosvg render cut.cast "$root/docs/demo.svg" --template window_frame --min-frame-duration 300
}

"${1:-record}"
