#!/usr/bin/env python3
"""A processor: an HTTP server that registers itself with a weir node, and processes the items that the cluster posts.

Usage: WEIR_TOKEN=... processor.py double|inc http://127.0.0.1:8080
"""
import json
import os
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

name, node = sys.argv[1:]
work = {"double": lambda n: 2 * n, "inc": lambda n: n + 1}[name]
me = {"name": name, "id": str(os.getpid())}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):  # /meta
        self.respond({**me, "usage": {"cpu_seconds": time.process_time()}})

    def do_POST(self):  # /process
        item = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if isinstance(item["data"], (int, float)):
            self.respond({"data": work(item["data"])})
        else:
            self.respond("the data is no number", 422)

    def respond(self, value, status=200):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer.request_queue_size = 128  # a node posts up to 50 items concurrently
server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
serving = threading.Thread(target=server.serve_forever, daemon=True)
serving.start()  # the node requests /meta before it responds to /register
registration = json.dumps({**me, "url": f"http://127.0.0.1:{server.server_port}"}).encode()
urllib.request.urlopen(urllib.request.Request(f"{node}/register", registration, {"Authorization": f"Bearer {os.environ['WEIR_TOKEN']}"}))
serving.join()
