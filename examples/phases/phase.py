#!/usr/bin/env python3
"""Three phases of a job. Each receives the job's document, and its response is merged into that document."""
import hashlib
import json
import os
import sys
import uuid


def generate(size=None, **_):
    if size:
        path = os.path.abspath(os.environ["WEIR_HEADER_WEIR_JOB"] + ".txt")  # the same on each attempt
        with open(path, "w") as file:
            file.write("\n".join(str(uuid.uuid5(uuid.NAMESPACE_DNS, str(n))) for n in range(size)))
        return {"file_path": path, "bytes": os.path.getsize(path)}


def calculate_hash(file_path=None, **_):
    if file_path:
        with open(file_path, "rb") as file:
            return {"hash": hashlib.sha1(file.read()).hexdigest()}


def delete(file_path=None, **_):
    if not file_path or not os.path.exists(file_path):
        raise FileNotFoundError(f"file already deleted: {file_path}")
    os.remove(file_path)
    return {"deleted_path": file_path}


answer = globals()[sys.argv[1]](**json.load(sys.stdin))
if answer:
    print(json.dumps(answer))
