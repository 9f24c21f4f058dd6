#!/bin/bash
# Docker's CLI 20.10.24 reads the file of `swarm init --external-ca …,cacert=FILE`, and then does not
# send it.
#
# The CLI talks to a small server that prints the external CAs of the request. The daemon therefore
# cannot know which root the external CA signs with. src/api/cluster/ca.ts allows for this by asking
# the CA itself. Needs Debian 12, openssl and python3.
#
# Output seen:
#   [{"Protocol": "cfssl", "URL": "https://ca.example", "CACert": ""}]
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download docker.io=20.10.24+dfsg1-1+deb12u1+b6
dpkg -x docker.io_*.deb cli
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example \
  -keyout ca.key -out ca.pem 2>/dev/null

seen=$(python3 - <<'EOF'
import http.server, json, socketserver, subprocess, threading

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        print(json.dumps(request['Spec']['CAConfig']['ExternalCAs']))
        self.send_error(503)

    def log_message(self, *_):
        pass

server = socketserver.TCPServer(('127.0.0.1', 0), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
subprocess.run(
    ['cli/usr/bin/docker', '-H', f'tcp://127.0.0.1:{server.server_address[1]}', 'swarm', 'init',
     '--external-ca', 'protocol=cfssl,url=https://ca.example,cacert=ca.pem'],
    env={'DOCKER_CONFIG': 'config'}, stderr=subprocess.DEVNULL, timeout=30)
EOF
)
echo "$seen"
[ "$seen" = '[{"Protocol": "cfssl", "URL": "https://ca.example", "CACert": ""}]' ]
