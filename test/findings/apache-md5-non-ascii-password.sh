#!/bin/bash
# apache-md5 1.1.8 hashes a password with a non-ASCII letter differently from htpasswd and OpenSSL.
#
# They hash the UTF-8 bytes. The library takes the low byte of each UTF-16 unit, so a user whose
# password contains `ä` cannot log in against a file that htpasswd wrote. It agrees if the caller passes
# one character for each UTF-8 byte, as src/ingress/middleware/password-thread.ts does.
#
# Output seen:
#   ascii: same
#   non-ascii: different
#   non-ascii as bytes: same
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --prefix . --ignore-scripts --no-audit --no-fund --silent apache-md5@1.1.8
seen=$(node -e '
const md5 = require("apache-md5")
const { execFileSync } = require("node:child_process")
function compare(name, password, given = password) {
  const hash = String(execFileSync("openssl", ["passwd", "-apr1", "-salt", "saltsalt", password])).trim()
  console.log(`${name}: ${md5(given, hash) === hash ? "same" : "different"}`)
}
compare("ascii", "pass")
compare("non-ascii", "p\u00e4ss")
compare("non-ascii as bytes", "p\u00e4ss", Buffer.from("p\u00e4ss").toString("latin1"))
')
echo "$seen"
[ "$seen" = $'ascii: same\nnon-ascii: different\nnon-ascii as bytes: same' ]
