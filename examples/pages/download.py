#!/usr/bin/env python3
"""Downloads the page at the url of a document, and responds with it."""
import json
import sys
import urllib.request

url = json.load(sys.stdin)["url"]
try:
    with urllib.request.urlopen(url) as page:
        print(json.dumps({"html": page.read().decode()}))
except OSError as error:
    sys.exit(f"{url}: {error}")
