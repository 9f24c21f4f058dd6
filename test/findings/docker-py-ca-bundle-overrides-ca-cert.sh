#!/bin/bash
# The Docker SDK for Python 5.0.3 refuses a server that its `ca_cert` has issued, if REQUESTS_CA_BUNDLE is set.
#
# The SDK stores `ca_cert` in its session of requests 2.28.1, where the variable outranks it. The error names neither.
# Ansible's community.docker fails in the same way, so a machine that needs the variable for a proxy
# cannot reach a Docker API with a private CA. Needs Debian 12, openssl and python3.
#
# Output seen:
#   without the variable: True
#   with the variable: CERTIFICATE_VERIFY_FAILED
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download python3-docker=5.0.3-1 python3-requests=2.28.1+dfsg-1 \
  python3-{websocket,urllib3,six,certifi,chardet,charset-normalizer,idna,distutils}
for package in *.deb; do dpkg -x "$package" root; done
for name in server other; do
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes -subj "/CN=$name" \
    -addext subjectAltName=IP:127.0.0.1 -keyout $name.key -out $name.pem 2>/dev/null
done

env -i PYTHONPATH=root/usr/lib/python3/dist-packages /usr/bin/python3 -W ignore - <<'EOF' | tee seen
import docker, http.server, os, re, ssl, threading

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b'HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nOK')

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain('server.pem', 'server.key')
server = http.server.HTTPServer(('127.0.0.1', 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()

def ping():
    tls = docker.tls.TLSConfig(ca_cert='server.pem', verify=True)
    try:
        return docker.APIClient(f'tcp://127.0.0.1:{server.server_port}', version='1.41', tls=tls).ping()
    except Exception as error:
        return re.search('CERTIFICATE_VERIFY_FAILED|$', str(error))[0] or error

print('without the variable:', ping())
os.environ['REQUESTS_CA_BUNDLE'] = 'other.pem'
print('with the variable:', ping())
EOF
grep -qx 'without the variable: True' seen
grep -qx 'with the variable: CERTIFICATE_VERIFY_FAILED' seen
