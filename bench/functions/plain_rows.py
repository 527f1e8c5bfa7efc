"""The jobs that merge two fields into each row of JSON Lines or CSV. Run as a program, this is their pool."""

import csv
import io
import json
import multiprocessing
import random
import sys
from collections.abc import Iterator
from functools import partial
from importlib import import_module
from pathlib import Path

import tasks

ROWS = 1_000_000
_CHUNK_BYTES = 1 << 18
_WORDS = "oak pine blue grey round narrow folding desk stool bench mirror rug"


def _generate(rows: int) -> Iterator[tasks.Document]:
    rng, words = random.Random(0), _WORDS.split()
    for number in range(rows):
        yield {
            "id": number,
            "ms": rng.randrange(1000),
            "text": " ".join(rng.choices(words, k=rng.randint(1, 15))),
            "town": rng.choice(["Malmö", "Porto", "Quito"]),
            "weight": rng.randrange(10_000) / 100,
            "paid": rng.random() < 0.9,
            "user": f"user-{rng.randrange(100_000)}",
            "stock": rng.randrange(500),
        }


def write_input(path: Path, rows: int) -> None:
    """Write the same eight columns on every call, in the format that the path's suffix names."""
    with path.open("w", encoding="utf-8", newline="") as file:
        if path.suffix == ".csv":
            writer = csv.DictWriter(file, list(next(_generate(1))))
            writer.writeheader()
            writer.writerows(_generate(rows))
        else:
            file.writelines(
                json.dumps(row, ensure_ascii=False, separators=(",", ":")) + "\n" for row in _generate(rows)
            )


def pipeline(suffix: str) -> str:
    """Return the pipeline file, which has no key for speed."""
    roles = {
        "read": {"tap": {"file": f"in.{suffix}"}},
        "work": {"function": "tasks.py:measure", "output": "merge", "interpreter": [sys.executable]},
        "write": {"sink": {"file": f"out.{suffix}"}},
    }
    return json.dumps({"pipeline": "bench", "graph": "read -> work -> write", "roles": roles})


def digest(path: Path) -> int:
    """Return a hash of the rows in an output, which does not depend on their order."""
    with path.open(encoding="utf-8", newline="") as file:
        rows = csv.DictReader(file) if path.suffix == ".csv" else map(json.loads, file)
        return sum(hash(tuple(row.items())) for row in rows)


def _process_json(lines: list[str]) -> str:
    orjson = import_module("orjson")
    return b"".join(orjson.dumps(row | tasks.measure(row)) + b"\n" for row in map(orjson.loads, lines)).decode()


def _process_csv(names: list[str], lines: list[str]) -> str:
    output = io.StringIO()
    csv.writer(output).writerows((row | tasks.measure(row)).values() for row in csv.DictReader(lines, names))
    return output.getvalue()


def _run_pool(processes: int, suffix: str) -> None:
    with (
        multiprocessing.Pool(processes) as pool,
        open(f"in.{suffix}", encoding="utf-8") as source,
        open(f"out.{suffix}", "w", encoding="utf-8") as output,
    ):
        chunks = iter(partial(source.readlines, _CHUNK_BYTES), [])
        if suffix == "csv":
            names = source.readline().strip().split(",")
            print(*names, "words", "total", sep=",", file=output)
            output.writelines(pool.imap_unordered(partial(_process_csv, names), chunks))
        else:
            output.writelines(pool.imap_unordered(_process_json, chunks))


if __name__ == "__main__":
    _run_pool(int(sys.argv[1]), sys.argv[2])
