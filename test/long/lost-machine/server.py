"""A site that runs the statement in each POST, and responds with the rows after the commit. GET /visit adds a row."""
import json
import os
import sqlite3
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2


def connect():
    if 'DATABASE_URL' not in os.environ:
        return sqlite3.connect('/data/site.db')
    password = Path('/run/secrets/db_app_password').read_text().strip()
    return psycopg2.connect(os.environ['DATABASE_URL'], password=password)


class Handler(BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'
    disable_nagle_algorithm = True
    # Kept between requests, as in an application's pool.
    database = None

    def do_GET(self):
        if self.path == '/visit':
            return self.execute('insert into visits default values')
        self.respond(200, [])

    def do_POST(self):
        self.execute(self.rfile.read(int(self.headers['Content-Length'])).decode())

    def execute(self, statement):
        try:
            self.database = self.database or connect()
            cursor = self.database.cursor()
            cursor.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
            self.database.commit()
        except (psycopg2.Error, sqlite3.Error) as error:
            self.database = None
            return self.respond(500, str(error))
        self.respond(200, [str(row[0]) for row in rows])

    def respond(self, status, value):
        body = json.dumps(value).encode()
        self.send_response_only(status)
        self.send_header('Content-Length', len(body))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(('', 8000), Handler).serve_forever()
