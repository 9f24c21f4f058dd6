"""A forwardauth server that refuses the visitors whom CrowdSec has banned. See README.md."""
import ipaddress
import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

API_URL = os.environ.get("CROWDSEC_URL", "http://127.0.0.1:8080")
API_KEY = os.environ["CROWDSEC_KEY"]


def visitor_of(forwarded_for):
    """Returns the address before the tunnel's, or the only address of a direct visitor.

    The edge appends its peer, and the tunnel its visitor. A visitor can forge all earlier entries.
    """
    return ipaddress.ip_address(forwarded_for.split(",")[-2:][0].strip())


def is_banned(address):
    """Asks the local API, which answers with a list of decisions, or with null."""
    headers = {"X-Api-Key": API_KEY, "User-Agent": "meshd-bouncer/1"}
    request = Request(f"{API_URL}/v1/decisions?type=ban&ip={address}", headers=headers)
    with urlopen(request, timeout=2) as response:
        return bool(json.load(response))


class Bouncer(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        try:
            visitor = visitor_of(self.headers.get("X-Forwarded-For", ""))
            status = 403 if is_banned(visitor) else 200
        except (OSError, ValueError) as error:
            self.log_error("cannot check the visitor: %r", error)
            status = 503

        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    request_queue_size = 1024


Server(("127.0.0.1", 8099), Bouncer).serve_forever()
