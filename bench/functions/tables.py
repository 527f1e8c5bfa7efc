"""The jobs over Parquet files. Run as a program, this is the pool that adds two columns with pyarrow."""

import datetime
import decimal
import json
import multiprocessing
import random
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

import tasks

ROWS = 300_000
REQUESTS = 600_000
SUM_SQL = "copy (select url, count(*) as hits, sum(bytes)::bigint as bytes from 'in.parquet' group by 1) to 'out.jsonl'"
_GROUP_ROWS = 50_000
_CHUNK_ROWS = 2000
_WORDS = "oak pine blue grey round narrow folding desk stool bench mirror rug for with and hall porch"


def write_orders(path: Path, rows: int) -> None:
    """Write the same 13 columns on every call, among them a timestamp, a date, a decimal and a list."""
    arrow, rng, epoch = import_module("pyarrow"), random.Random(0), datetime.datetime(2026, 1, 1)
    words = _WORDS.split()

    def order(number: int) -> tasks.Document:
        return {
            "id": number,
            "ms": rng.randrange(1000),
            "text": " ".join(rng.choices(words, k=rng.randint(3, 19))),
            "at": epoch + datetime.timedelta(seconds=7 * number),
            "day": epoch.date() + datetime.timedelta(days=number % 300),
            "price": decimal.Decimal(rng.randrange(1_000_000)).scaleb(-2),
            "weight": rng.random(),
            "paid": rng.random() < 0.9,
            "town": rng.choice(["Malmö", "Porto", "Quito"]),
            "coupon": None if number % 9 else rng.randrange(99),
            "tags": rng.sample(words, 2),
            "user": f"user-{rng.randrange(100_000)}",
            "stock": rng.randrange(500),
        }

    groups = [range(first, min(first + _GROUP_ROWS, rows)) for first in range(0, rows, _GROUP_ROWS)]
    table = arrow.concat_tables(arrow.Table.from_pylist(list(map(order, group))) for group in groups)
    import_module("pyarrow.parquet").write_table(table, path, row_group_size=_GROUP_ROWS)


def write_requests(path: Path, rows: int) -> None:
    """Write the log of a web server with 1,000 URLs."""
    rng = random.Random(0)
    columns = {
        "id": range(rows),
        "url": [f"/api/v1/items/{rng.randrange(1000)}" for _ in range(rows)],
        "bytes": [rng.randrange(100_000) for _ in range(rows)],
    }
    table = import_module("pyarrow").table(columns)
    import_module("pyarrow.parquet").write_table(table, path, row_group_size=122_880, compression="zstd")


def score_pipeline(processes: int) -> str:
    """Return the pipeline file that adds two columns."""
    work = {"function": "tasks.py:score", "output": "merge", "procs": processes, "interpreter": [sys.executable]}
    roles = {"read": {"tap": {"file": "in.parquet"}}, "work": work, "write": {"sink": {"file": "out.parquet"}}}
    return json.dumps({"pipeline": "bench", "graph": "read -> work -> write", "roles": roles})


def slices_pipeline(processes: int, function: str) -> str:
    """Return the pipeline file that adds two columns, and differs from the plain one only by `records: table`."""
    pipeline = json.loads(score_pipeline(processes))
    pipeline["roles"]["read"]["records"] = "table"
    pipeline["roles"]["work"]["function"] = f"tasks.py:{function}"
    return json.dumps(pipeline)


def sum_pipeline() -> str:
    """Return the pipeline file that does what SUM_SQL does."""
    roles = {
        "read": {"tap": {"file": "in.parquet"}},
        "total": {"aggregate": {"by": {"url": ".url"}, "into": {"hits": "count", "bytes": "sum(.bytes)"}}},
        "write": {"sink": {"file": "out.jsonl"}},
    }
    return json.dumps({"pipeline": "bench", "graph": "read -> total -> write", "roles": roles})


def read_scored(path: Path) -> Any:
    """Return the table in an output, in the order of the input."""
    return import_module("pyarrow.parquet").read_table(path).sort_by("id")


def _run_pool(processes: int) -> None:
    arrow, parquet = import_module("pyarrow"), import_module("pyarrow.parquet")
    with multiprocessing.Pool(processes) as pool:
        table = parquet.read_table("in.parquet")
        scores = arrow.Table.from_pylist(pool.map(tasks.score, table.select(["text", "ms"]).to_pylist(), _CHUNK_ROWS))
    for name in scores.column_names:
        table = table.append_column(name, scores[name])
    parquet.write_table(table, "out.parquet", compression="zstd")


if __name__ == "__main__":
    _run_pool(int(sys.argv[1]))
