#!/bin/bash
# Docker CLI 29.5.2: `docker service update` accepts --memory-swap and --memory-swappiness, and sends neither.
#
# It exits with 0 and prints no warning. `docker service create` sends both. The flags need API 1.52, so a
# stand-in for the engine records the requests. Needs micromamba and python3.
#
# Output seen:
#   create: {"Limits": {"MemoryBytes": 67108864}, "MemorySwappiness": 10, "SwapBytes": 33554432}
#   update: {"Limits": {"MemoryBytes": 67108864}}
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 >/dev/null
cat >engine.py <<'END'
import http.server, json, socketserver

spec = {'Name': 'web', 'TaskTemplate': {'ContainerSpec': {'Image': 'a'}}}

class Engine(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({'ID': 'web', 'Spec': spec}).encode())

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        resources = {name: value for name, value in body['TaskTemplate']['Resources'].items() if value}
        print(self.path.split('?')[0].split('/')[-1] + ':', json.dumps(resources, sort_keys=True), flush=True)
        self.do_GET()

    def log_message(self, *args):
        pass

socketserver.UnixStreamServer('engine.sock', Engine).serve_forever()
END
python3 engine.py >requests &
server=$!
for _ in $(seq 100); do [ -S engine.sock ] || sleep 0.1; done

export DOCKER_HOST=unix://$dir/engine.sock DOCKER_API_VERSION=1.52 DOCKER_CONFIG=$dir
flags=(--detach --no-resolve-image --limit-memory 64m --memory-swap 32m --memory-swappiness 10)
tools/bin/docker service create "${flags[@]}" a >/dev/null
[ "$(tools/bin/docker service update "${flags[@]}" web 2>&1)" = web ]
cat requests
grep -q '^create: .*"MemorySwappiness": 10, "SwapBytes": 33554432' requests
grep -qx 'update: {"Limits": {"MemoryBytes": 67108864}}' requests
