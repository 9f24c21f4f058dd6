#!/bin/bash
# An S3 server refuses an upload with the code InvalidRequest, and says why in its message. rclone 1.60.1 prints
# that message. rclone 1.73.3 prints only the code, although it prints the message of another code.
#
# So with the later version, nothing tells that a bucket wants Content-MD5.
# Needs Debian 12, python3 and micromamba.
#
# Output seen:
#   1.60.1 InvalidRequest: message shown
#   1.60.1 InvalidArgument: message shown
#   1.73.3 InvalidRequest: message lost
#   1.73.3 InvalidArgument: message shown
set -euo pipefail
dir=$(mktemp -d)
trap 'kill ${server:-} 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download rclone=1.60.1+dfsg-2+b5
dpkg -x rclone_*.deb old
micromamba create -q -y -p "$dir/new" -c conda-forge rclone=1.73.3 >/dev/null
cat >server.py <<'END'
from http.server import BaseHTTPRequestHandler, HTTPServer
class Refusing(BaseHTTPRequestHandler):
    def do_PUT(self):  # The name of the object selects the code.
        self.rfile.read(int(self.headers['Content-Length']))
        code = self.path.split('?')[0].split('/')[-1]
        self.send_response(400)
        self.end_headers()
        self.wfile.write(f'<Error><Code>{code}</Code><Message>the reason</Message></Error>'.encode())
server = HTTPServer(('127.0.0.1', 0), Refusing)
print(server.server_port, flush=True)
server.serve_forever()
END
python3 server.py >port 2>/dev/null &
server=$!
until [ -s port ]; do sleep 0.1; done
observe() {
  for code in InvalidRequest InvalidArgument; do
    errors=$(env -i "$2" copyto server.py ":s3:bucket/$code" --config=/dev/null --retries=1 --no-check-dest --s3-no-check-bucket \
      --s3-provider=Other --s3-endpoint="http://127.0.0.1:$(cat port)" --s3-access-key-id=a --s3-secret-access-key=b 2>&1) || true
    echo "$1 $(grep -om1 "$code:" <<<"$errors" | head -1) message $(grep -q 'the reason' <<<"$errors" && echo shown || echo lost)"
  done
}
seen=$(observe 1.60.1 old/usr/bin/rclone; observe 1.73.3 new/bin/rclone)
echo "$seen"
[ "$seen" = "1.60.1 InvalidRequest: message shown
1.60.1 InvalidArgument: message shown
1.73.3 InvalidRequest: message lost
1.73.3 InvalidArgument: message shown" ]
