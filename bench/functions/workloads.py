"""The jobs, their inputs, and the ways in which weir runs them."""

import json
import os
import random
import sys
from dataclasses import dataclass
from pathlib import Path

CORES = len(os.sched_getaffinity(0))
_WORDS = "a node reads each record from its source and sends the result to another machine that stores every line"


@dataclass(frozen=True)
class Variant:
    """One way to run a job in weir."""

    name: str
    target: float | None  # the wanted time, relative to the pool
    records: str = "line"
    uses_orjson: bool = False


@dataclass(frozen=True)
class Workload:
    """A function of tasks.py, and its input."""

    title: str
    function: str
    rows: int
    chunk_rows: int  # the other tools send this many rows to a process together
    variants: list[Variant]
    processes: int = CORES
    name: str = ""  # for --jobs; the default is the function's name

    def write_input(self, path: Path) -> None:
        """Write the same rows on every call. Of six values of ms, one is far above the others."""
        rng, words = random.Random(0), _WORDS.split()
        with path.open("w") as file:
            for number in range(self.rows):
                ms, text = rng.choice([50, 50, 100, 100, 200, 800]), " ".join(rng.choices(words, k=10))
                print(json.dumps({"id": number, "ms": ms, "text": text}), file=file)

    def pipeline(self) -> str:
        """Return weir's pipeline file."""
        work: dict[str, object] = {
            "function": f"tasks.py:{self.function}",
            "procs": self.processes,
            "interpreter": [sys.executable],
        }
        if self.function == "embed":
            work["batch"] = {"lines": self.chunk_rows}
        roles = {
            "read": {"tap": {"file": "in.jsonl"}},
            "work": work,
            "write": {"sink": {"file": "out.jsonl"}},
        }
        return json.dumps({"pipeline": "bench", "graph": "read -> work -> write", "roles": roles})


WORKLOADS = [
    Workload("500,000 cheap rows", "classify", rows=500_000, chunk_rows=2000, variants=[Variant("weir", 1.7)]),
    Workload("ten rows", "classify", rows=10, chunk_rows=2000, variants=[Variant("weir", 1.3)], name="ten"),
    Workload("5,000 calls of 1 ms", "compute", rows=5000, chunk_rows=100, variants=[Variant("weir", 1.2)]),
    Workload(
        "3,000 embeddings, 32 at a time",
        "embed",
        rows=3000,
        chunk_rows=32,
        variants=[Variant("weir", None), Variant("weir, orjson", 1.05, uses_orjson=True)],
    ),
    Workload("64 uneven slow calls", "wait", rows=64, chunk_rows=1, variants=[Variant("weir", 1.3)], processes=8),
]
