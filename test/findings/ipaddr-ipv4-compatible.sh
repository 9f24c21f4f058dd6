#!/bin/bash
# ipaddr.js 2.5.0 parses the valid IPv6 text `::1.2.3.4` as a different address.
#
# RFC 4291 §2.2 makes the dotted quad another spelling of the last 32 bits, so `::1.2.3.4` is
# `::102:304`. The library returns the IPv4-mapped address `::ffff:102:304` instead, and so two
# spellings of one address do not match. mesh/base/ip-address.ts rewrites the quad before parsing.
#
# Output seen:
#   ::1.2.3.4 -> ::ffff:102:304
#   ::102:304 -> ::102:304
#   match: false
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --prefix . --ignore-scripts --no-audit --no-fund --silent ipaddr.js@2.5.0
seen=$(node -e '
const { parse } = require("ipaddr.js")
for (const text of ["::1.2.3.4", "::102:304"]) console.log(text, "->", parse(text).toString())
console.log("match:", String(parse("::1.2.3.4").match(parse("::102:304"), 128)))
')
echo "$seen"
[ "$seen" = $'::1.2.3.4 -> ::ffff:102:304\n::102:304 -> ::102:304\nmatch: false' ]
