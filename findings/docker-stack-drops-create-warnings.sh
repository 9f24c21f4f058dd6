#!/bin/bash
# Docker CLI 29.5.2: `docker stack deploy` drops the daemon's warnings about a service that it creates.
#
# The API returns `Warnings` for both a create and an update, and `docker service create` prints them.
# A stack's first deployment is silent, and only the second one shows them. docs/traffic/edge.md mentions this.
# The daemon is a stub here. Needs micromamba and python3.
#
# Output seen:
#   service create: 1, first deploy: 0, second deploy: 1
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${stub:-}" 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 >/dev/null
cat >stub.py <<'END'
import http.server, json, socketserver
services = []
class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, value):
        self.send_response(200)
        self.send_header('Api-Version', '1.47')
        self.send_header('Content-Type', 'application/json')
        self.end_headers()
        if self.command != 'HEAD':
            self.wfile.write(json.dumps(value).encode())
    def do_GET(self):
        if '/info' in self.path:
            self.reply({'Swarm': {'LocalNodeState': 'active', 'ControlAvailable': True}})
        else:
            self.reply(services if '/services' in self.path else [])
    do_HEAD = do_GET
    def do_POST(self):
        spec = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        if '/services/create' in self.path:
            services.append({'ID': spec['Name'], 'Version': {'Index': 1}, 'Spec': spec})
        self.reply({'ID': 'id', 'Warnings': ['from the daemon']})
    def log_message(self, *arguments):
        pass
socketserver.UnixStreamServer('docker.sock', Handler).serve_forever()
END
python3 stub.py &
stub=$!
for _ in $(seq 100); do [ -S docker.sock ] || sleep 0.1; done
echo 'services: { a: { image: a } }' >compose.yaml
warnings() {
  tools/bin/docker -H "unix://$dir/docker.sock" "$@" >output 2>&1 || cat output
  grep -c 'from the daemon' output || true
}
deploy() { warnings stack deploy --detach --resolve-image never -c compose.yaml s; }
seen="service create: $(warnings service create --detach --no-resolve-image --name b a)"
seen+=", first deploy: $(deploy), second deploy: $(deploy)"
echo "$seen"
[ "$seen" = 'service create: 1, first deploy: 0, second deploy: 1' ]
