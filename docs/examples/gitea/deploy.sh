#!/bin/sh
# A CI job that installs meshctl and deploys compose.yaml. ../../example.md lists its variables.
set -eu

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

curl -fsSL -o "$work/meshd.tar.gz" "$TARBALL_URL"
echo "$TARBALL_SHA256  $work/meshd.tar.gz" | sha256sum --check --quiet
tar -xf "$work/meshd.tar.gz" -C "$work" --strip-components 1

export MESH_TLS_DIR="$work/tls"
mkdir "$MESH_TLS_DIR"
printenv DEPLOY_CA >"$MESH_TLS_DIR/ca.pem"
printenv DEPLOY_CERT >"$MESH_TLS_DIR/cert.pem"
printenv DEPLOY_KEY >"$MESH_TLS_DIR/key.pem"

"$work/bin/meshctl" stack deploy -c compose.yaml git
