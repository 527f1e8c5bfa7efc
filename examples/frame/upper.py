#!/usr/bin/env python3
"""A worker for mode: frame that converts lines to upper case. Long lines also go to the port "big"."""
import json
import sys


def handle(record):
    """Yields the outputs for a record. Each is a dict with a body, and optional fields such as a port."""
    body = record["body"].upper()
    if not body:
        raise ValueError("an empty line")
    yield {"body": body}
    if len(body) > 20:
        yield {"body": body, "port": "big"}


def respond(id, **fields):
    print(json.dumps({"id": id, **fields}), flush=True)


for line in sys.stdin:
    record = json.loads(line)
    try:
        for output in handle(record):
            respond(record["id"], **output)
        respond(record["id"], done=True)
    except Exception as e:
        # An error uses up an attempt. retry=True retries without using one, and poison=True makes a dead letter.
        respond(record["id"], error=repr(e), poison=isinstance(e, ValueError))
