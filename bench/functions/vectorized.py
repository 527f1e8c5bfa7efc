"""The jobs whose function takes a table of pyarrow. Run as a program, this is the pool that they are compared with."""

import json
import multiprocessing
import sys
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

import tasks

_DIMENSIONS = 128
_WORDS = "oak pine blue grey round narrow folding desk stool bench mirror rug for with and hall porch"


def _orders(rows: int) -> dict[str, Any]:
    """Return 13 columns, among them a timestamp, a date, a decimal and a list."""
    numpy, arrow, compute = map(import_module, ("numpy", "pyarrow", "pyarrow.compute"))
    rng, ids, words = numpy.random.default_rng(0), numpy.arange(rows), arrow.array(_WORDS.split())

    def phrases(lengths: Any) -> Any:
        offsets = numpy.append(0, lengths.cumsum()).astype("int32")
        return arrow.ListArray.from_arrays(offsets, words.take(rng.integers(len(words), size=offsets[-1])))

    times = arrow.array(numpy.datetime64("2026-01-01", "us") + (7 * ids).astype("timedelta64[s]"))
    return {
        "id": ids,
        "ms": rng.integers(1000, size=rows),
        "text": compute.binary_join(phrases(rng.integers(3, 20, rows)), " "),
        "at": times,
        "day": times.cast("date32"),
        "price": arrow.array(rng.integers(1_000_000, size=rows) / 100).cast(arrow.decimal128(9, 2)),
        "weight": rng.random(rows),
        "paid": rng.random(rows) < 0.9,
        "town": arrow.array(["Malmö", "Porto", "Quito"]).take(ids % 3),
        "coupon": arrow.array(rng.integers(99, size=rows), mask=ids % 9 != 0),
        "tags": phrases(numpy.full(rows, 2)),
        "user": arrow.array(rng.integers(100_000, size=rows)).cast("string"),
        "stock": rng.integers(500, size=rows),
    }


def _vectors(rows: int) -> dict[str, Any]:
    """The floats have few digits, so that their sums do not depend on the order of the additions."""
    numpy, arrow = import_module("numpy"), import_module("pyarrow")
    floats = numpy.random.default_rng(0).integers(-(2**15), 2**15, rows * _DIMENSIONS).astype("float32") / 4096
    offsets = numpy.arange(0, len(floats) + 1, _DIMENSIONS, dtype="int32")
    return {"id": numpy.arange(rows), "vector": arrow.ListArray.from_arrays(offsets, floats)}


@dataclass(frozen=True)
class Job:
    """An input, and the function of tasks.py that adds the column result to it."""

    title: str
    make_columns: Callable[[int], dict[str, Any]]
    rows: int
    group_rows: int
    function: str
    target: float  # the wanted time, relative to the pool

    def write_input(self, path: Path, scale: float) -> None:
        """Write the same rows on every call."""
        table = import_module("pyarrow").table(self.make_columns(round(self.rows * scale)))
        import_module("pyarrow.parquet").write_table(table, path, row_group_size=self.group_rows)

    def pipeline(self, processes: int) -> str:
        """Return weir's pipeline file."""
        work = {"function": f"tasks.py:{self.function}", "input": "arrow", "output": "merge", "procs": processes}
        roles = {
            "read": {"tap": {"file": "in.parquet"}, "records": "table"},
            "work": {**work, "interpreter": [sys.executable]},
            "write": {"sink": {"file": "out/all.parquet"}},
        }
        return json.dumps({"pipeline": "bench", "graph": "read -> work -> write", "roles": roles})


JOBS = {
    "orders": Job("orders of 13 columns", _orders, 2_000_000, 100_000, "score_table", 1.15),
    "one-group": Job("orders in row groups of a million", _orders, 1_000_000, 1_000_000, "score_table", 1.0),
    "vectors": Job(f"vectors of {_DIMENSIONS} floats", _vectors, 200_000, 20_000, "project_table", 1.2),
}


def _convert_group(function: str, group: int) -> None:
    parquet = import_module("pyarrow.parquet")
    table = parquet.ParquetFile("in.parquet").read_row_group(group)
    table = table.append_column("result", getattr(tasks, function)(table)["result"])
    parquet.write_table(table, f"out/{group}.parquet", compression="zstd")


def _run_pool(processes: int, function: str, groups: int) -> None:
    """Each process reads a row group, and writes a file of its own."""
    Path("out").mkdir()
    with multiprocessing.Pool(processes) as pool:
        pool.starmap(_convert_group, [(function, group) for group in range(groups)], chunksize=1)


if __name__ == "__main__":
    _run_pool(int(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
