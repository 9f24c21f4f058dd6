#!/bin/sh
# Gives lego's certificates to the edge, as `meshctl cert add` does. The argument is the API's socket.
set -eu

# Prints a PEM file as the content of a JSON string.
escape() { awk '{ printf "%s\\n", $0 }' "$1"; }

for file in certificates/*.key; do
  key=$(escape "$file")
  chain=$(escape "${file%.key}.crt")
  printf '{"ChainPem":"%s","KeyPem":"%s"}' "$chain" "$key" |
    curl --silent --show-error --fail-with-body --noproxy '*' --unix-socket "$1" --json @- http://meshd/mesh/certificates
done
