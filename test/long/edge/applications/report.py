"""Reports a request as WSGI shows it. `servers.ts` describes the format and the values of X-Reply."""
from hashlib import sha1

STATUSES = {
    "reason": "404 No Such Page",
    "redirect": "302 Found",
    "empty": "204 No Content",
    "not modified": "304 Not Modified",
}
FIELDS = {
    "names": [("ETag", '"1"'), ("x-lower_case", "1"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")],
    "redirect": [("Location", "/elsewhere")],
}


def application(environ, start_response):
    reply = environ.get("HTTP_X_REPLY", "")
    # Like Django, it reads only as much as Content-Length declares.
    body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    environ["wsgi.input"].read()
    lines = [
        f"method {environ['REQUEST_METHOD']}",
        f"target {environ['RAW_URI']}",
        f"body {len(body)} {sha1(body).hexdigest()}",
    ]
    for key, value in environ.items():
        if key.startswith(("HTTP_", "CONTENT_")):
            lines.append(f"{key.removeprefix('HTTP_').replace('_', '-').title()}: {value}")
    if reply == "large":
        lines.append("x" * 200000)
    parts = [f"{line}\n".encode("latin1") for line in lines]
    fields = [("Content-Type", "text/plain"), *FIELDS.get(reply, [])]
    if reply in ("empty", "not modified") or environ["REQUEST_METHOD"] == "HEAD":
        parts = []
    elif reply != "stream":
        fields.append(("Content-Length", str(sum(map(len, parts)))))
    start_response(STATUSES.get(reply, "200 OK"), fields)
    return parts
