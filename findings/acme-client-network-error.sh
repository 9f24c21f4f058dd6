#!/bin/bash
# acme-client 5.4.0 reports a CA that cannot be reached as a TypeError, without the cause.
#
# Once its retries are used up, the response interceptor in src/axios.js validates the response's
# status even if there is no response. A refused connection, an unknown host and an untrusted
# certificate all end that way. meshd does not use this library.
#
# Output seen:
#   TypeError: Cannot read properties of undefined (reading 'config')
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --prefix . --ignore-scripts --no-audit --no-fund --silent acme-client@5.4.0
seen=$(node -e '
const acme = require("acme-client")
// Only shortens the 75 s of retries.
acme.axios.defaults.acmeSettings.retryDefaultDelay = 0.01
acme.axios.defaults.proxy = false
acme.crypto.createPrivateEcdsaKey()
  .then((accountKey) => new acme.Client({ directoryUrl: "https://127.0.0.1:1/dir", accountKey }))
  .then((client) => client.createAccount({ termsOfServiceAgreed: true }))
  .catch((error) => console.log(String(error)))
')
echo "$seen"
[ "$seen" = "TypeError: Cannot read properties of undefined (reading 'config')" ]
