#!/bin/bash
# Traefik 3.7.1 forwards the Trailer field of a chunked request, but not the trailer that it announces.
#
# So a server that expects a checksum after the body gets none, and nothing reports that.
# Needs micromamba, python3 and curl.
#
# Output seen:
#   direct: announced True, received True
#   through Traefik: announced True, received False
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
        request = b""
        while request.count(b"\r\n\r\n") < (2 if b"chunked" in request else 1):
            request += client.recv(65536)
        text = f"announced {b'Trailer: X-Sum' in request}, received {b'X-Sum: 1' in request}"
        client.sendall(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
END
for _ in $(seq 100); do curl -sf http://127.0.83.1:8080/ >/dev/null && break || sleep 0.2; done
send() {
  exec 3<>"/dev/tcp/$1/8080"
  printf '%s\r\n' 'POST / HTTP/1.1' 'Host: a.test' 'Connection: close' 'Transfer-Encoding: chunked' \
    'Trailer: X-Sum' '' 2 ok 0 'X-Sum: 1' '' >&3
  tail -1 <&3
}
seen="direct: $(send 127.0.83.2)
through Traefik: $(send 127.0.83.1)"
echo "$seen"
[ "$seen" = $'direct: announced True, received True\nthrough Traefik: announced True, received False' ]
