"""Serves the files below ROOT/HOST with Python's file server. The host is that in X-Forwarded-Host.

Usage: server.py PORT ROOT
"""

import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(SimpleHTTPRequestHandler):
    def do_GET(self):
        self.directory = str(Path(sys.argv[2], self.headers["X-Forwarded-Host"]))
        super().do_GET()

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
