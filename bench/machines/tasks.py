"""The functions of the benchmark. They sleep, so that a few cores can stand in for many machines."""

import os
import time
from pathlib import Path
from typing import Any

_MAX_GATE_SECONDS = 30
_HOST = int(os.environ["BENCH_HOST"])
_SLOWDOWN = float(os.environ["BENCH_SLOWDOWN"]) if _HOST == 0 else 1.0


def _await_all_processes() -> None:
    """Block the import until all processes have loaded, so that their start is not measured."""
    gate = Path(os.environ["BENCH_GATE"])
    (gate / str(os.getpid())).touch()
    deadline = time.monotonic() + _MAX_GATE_SECONDS
    while len(os.listdir(gate)) < int(os.environ["BENCH_PROCESSES"]) and time.monotonic() < deadline:
        time.sleep(0.05)


_await_all_processes()
_calls = os.open(os.environ["BENCH_CALLS"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def _call(seconds: float, lines: int) -> None:
    start = time.time()
    time.sleep(seconds * _SLOWDOWN)
    os.write(_calls, f"{start} {time.time()} {lines}\n".encode())


def single(document: dict[str, Any]) -> dict[str, Any]:
    """Sleep for the seconds in a document."""
    _call(document["s"], 1)
    return document


def batch(documents: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Sleep once for all documents, as a GPU would."""
    _call(documents[0]["s"], len(documents))
    return documents
