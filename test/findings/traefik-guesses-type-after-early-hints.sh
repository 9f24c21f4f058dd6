#!/bin/bash
# Traefik 3.7.1 guesses a Content-Type for a response that has none, but only after an interim response.
#
# Since version 3 it guesses only with the contentType middleware. After 103 Early Hints it does so
# without one, so the same response reaches the client with or without a type.
# Needs micromamba, python3 and curl.
#
# Output seen:
#   alone: []
#   after 103: [text/plain; charset=utf-8]
set -euo pipefail
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; rm -rf "$dir"' EXIT
micromamba create --quiet -y -p "$dir/env" -c conda-forge traefik=3.7.1 >/dev/null
cat >"$dir/routes.yml" <<'END'
http:
  routers:
    app: { rule: 'PathPrefix(`/`)', service: app }
  services:
    app: { loadBalancer: { servers: [url: 'http://127.0.83.2:8080'] } }
END
"$dir/env/bin/traefik" --entryPoints.web.address=127.0.83.1:8080 --global.checkNewVersion=false \
  --providers.file.filename="$dir/routes.yml" >/dev/null 2>&1 &
python3 - <<'END' &
import socket
server = socket.create_server(("127.0.83.2", 8080))
while True:
    with server.accept()[0] as client:
        if b"/hints" in client.recv(65536):
            client.sendall(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n")
        client.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")
END
for _ in $(seq 100); do curl -sf http://127.0.83.1:8080/ >/dev/null && break || sleep 0.2; done
type_of() { curl -sf -o /dev/null -w '[%{content_type}]' "http://127.0.83.1:8080$1"; }
seen="alone: $(type_of /)
after 103: $(type_of /hints)"
echo "$seen"
[ "$seen" = $'alone: []\nafter 103: [text/plain; charset=utf-8]' ]
