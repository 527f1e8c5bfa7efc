#!/usr/bin/env python3
"""A worker for mode: frame that marks slow requests. weir_frames.py speaks the protocol."""
from weir_frames import BadDocument, serve


def score(doc):
    if "ms" not in doc:
        raise BadDocument("the field ms is missing")
    return {"id": doc["id"], "slow": doc["ms"] > 500}


serve(score)
