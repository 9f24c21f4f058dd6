#!/usr/bin/env bash
# Runs the tests that send Swarm commands with the docker CLI, using another CLI than the system's.
#
#   cli-suite.sh                                  with the CLI that conda-program.sh pins
#   MESH_TEST_DOCKER=/opt/docker cli-suite.sh     with that program
#   cli-suite.sh FILE…                            only these test files
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
program=$(realpath -e "${MESH_TEST_DOCKER:-$("$root/test/support/conda-program.sh" docker-cli)}")

# The tests take `docker` from the PATH. A folder of its own replaces no other program.
bin=$(mktemp -d)
trap 'rm -r "$bin"' EXIT
ln -s "$program" "$bin/docker"
export PATH=$bin:$PATH
docker --version

cd "$root"
if [ $# = 0 ]; then
  set -- test/integration/docker/{docker-cli,cli-flag-parity}.test.ts \
    test/e2e/{access,authorization,update,stacks,networks,lifecycle/standby,edge/swarm-move}.test.ts \
    test/long/{engines,suites/stacks,suites/networks,lifecycle/external-ca,traffic/scaling}.test.ts \
    test/long/{clients/clients,releases/releaser,swarm/beside}.test.ts
fi

ci=() long=()
for file in "$@"; do
  if [[ $file == test/long/* ]]; then long+=("$file"); else ci+=("$file"); fi
done

status=0
[ "${#ci[@]}" = 0 ] || npm test -- --ci "${ci[@]}" || status=1
[ "${#long[@]}" = 0 ] || npm run test:long -- "${long[@]}" || status=1
exit "$status"
