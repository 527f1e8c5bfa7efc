"""tables.py ACTION [SEED FORM]: has another program write the input of a scenario, or checks its output."""

import io
import random
import subprocess
import sys
from datetime import date, datetime, timedelta
from decimal import Decimal

import pyarrow.parquet as pq

INPUT, OUTPUT, ROWS = "in/a.parquet", "out.parquet", 400
rng = random.Random(" ".join(sys.argv[2:]))


def some(*values):
    """Return a column of these values and of nulls. Nulls come in runs, so some slices have none, or nothing else."""
    column = []
    while len(column) < ROWS:
        column += rng.choices(rng.choice([values, values, [*values, None], [None]]), k=rng.randrange(80))
    return [values[0], *column[1:ROWS]]


def write_with_pandas():
    import pandas as pd

    frame = pd.DataFrame({"id": range(ROWS), "score": some(0.5, -0.0), "price": some(Decimal("1.10"), Decimal(-3))})
    frame["big"] = pd.array(some(2**62 + 1, -1), "Int64")
    frame["flag"] = pd.array(some(True, False), "boolean")
    frame["size"] = pd.Categorical(some("l", "s"), ["s", "m", "l"], ordered=True)
    frame["text"] = some("é", "")
    frame["moment"] = pd.to_datetime(pd.array(some(1_700_000_000_123_456_789), "Int64"), utc=True)
    frame["moment"] = frame["moment"].dt.tz_convert("Asia/Tokyo")
    frame["waited"] = pd.to_timedelta(some("1h", "1ns"))
    frame["month"] = pd.PeriodIndex(some("2030-01", "1969-12"), freq="M")
    frame["tags"] = some([1, 2], [])
    frame.index = rng.choice([frame.index, pd.Index([f"k{number}" for number in range(ROWS)], name="label")])
    frame.to_parquet(INPUT)


def write_with_polars():
    import polars as pl

    columns = {
        "score": (some(float("nan"), 1.5), pl.Float32),
        "big": (some(2**64 - 1, 0), pl.UInt64),
        "size": (some("l", "s"), pl.Enum(["s", "m", "l"])),
        "town": (some("Porto", "Quito"), pl.Categorical),
        "blob": (some(b"\xff", b""), pl.Binary),
        "waited": (some(timedelta(hours=1)), pl.Duration("ms")),
        "moment": (some(datetime(2030, 1, 1, 1)), pl.Datetime("ns", "Europe/Berlin")),
        "price": (some(Decimal("1.10")), pl.Decimal(9, 2)),
        "tags": (some(["a"], []), pl.List(pl.String)),
        "point": (some({"x": 1, "day": date(2030, 1, 1)}), pl.Struct({"x": pl.Int8, "day": pl.Date})),
        "vector": ([[number, 0.5] for number in range(ROWS)], pl.Array(pl.Float32, 2)),
    }
    series = [pl.Series(name, values, dtype) for name, (values, dtype) in columns.items()]
    pl.DataFrame([pl.Series("id", range(ROWS)), *series]).write_parquet(INPUT, row_group_size=150)


def write_with_duckdb():
    columns = {
        "span": "to_months(n) + to_seconds(n)",
        "clock": "'01:02:03+02'::timetz",
        "mood": "['sad', 'ok'][n % 2 + 1]::enum('sad', 'ok')",
        "token": "md5(n::text)::uuid",
        "doc": "json_object('n', n)",
        "price": "(n / 10)::decimal(4, 1)",
        "huge": "n::decimal(38, 18)",
        "small": "n::utinyint",
        "counts": "map {'a': n, 'b': null}",
        "nested": "[{'at': make_timestamp_ns(n), 'tags': [n]}]",
    }
    if "polars" in sys.argv:  # It cannot read an interval.
        del columns["span"]
    step = rng.randrange(3, 9)
    select = ", ".join(f"if(id % {step} > 0, {value}, null) as {name}" for name, value in columns.items())
    version = rng.choice(["v1", "v2"])
    numbers = f"select range as id, range % 200 as n from range({ROWS})"
    query(f"copy (select id, {select} from ({numbers})) to '{INPUT}' (parquet_version {version})")


def write_with_datasets():
    import datasets as hf

    columns = {
        "id": (list(range(ROWS)), hf.Value("int32")),
        "label": (some(0, 1), hf.ClassLabel(names=["no", "yes"])),
        "tokens": (some([1, 2], []), hf.List(hf.Value("int16"))),
        "vector": ([[number, 0.5] for number in range(ROWS)], hf.List(hf.Value("float32"), length=2)),
        "messages": (some([{"role": "user", "text": "é"}]), [{"role": hf.Value("string"), "text": hf.Value("string")}]),
        "text": (some("a", ""), hf.Value("large_string")),
    }
    features = hf.Features({name: feature for name, (_, feature) in columns.items()})
    hf.Dataset.from_dict({name: values for name, (values, _) in columns.items()}, features).to_parquet(INPUT)


def rewrite():
    """Replace the input by the same table with dictionaries, several row groups and decimals of the least width."""
    pq.write_table(pq.read_table(INPUT), INPUT, row_group_size=90, store_schema=False)


def canonical(column):
    """Return bytes that are equal for equal columns. Table.equals would find NaN different from itself."""
    file = io.BytesIO()
    pq.write_table(column, file, use_dictionary=False, compression="none", write_statistics=False, store_schema=False)
    return file.getvalue()


def compare_in_pyarrow():
    want, got = pq.read_table(INPUT).sort_by("id"), pq.read_table(OUTPUT).sort_by("id").drop_columns("twice")
    if got.schema != want.schema:
        sys.exit(f"pyarrow reads the types\n{got.schema}\nwant\n{want.schema}")
    for name in want.column_names:
        if canonical(got.select([name])) != canonical(want.select([name])):
            sys.exit(f"pyarrow reads\n{got.select([name])}\nwant\n{want.select([name])}")


def query(sql):
    command = ["duckdb", "-init", "/dev/null", "-csv", "-c", "set autoinstall_known_extensions = false; " + sql]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout.splitlines()


def compare_in_duckdb():
    # DuckDB reads a decimal of more than 38 digits as a double, and wrongly unless its width is a multiple of 8 bytes.
    names = ", ".join(field.name for field in pq.read_schema(INPUT) if "decimal256" not in str(field.type))
    for template in "select column_name, column_type from (describe {})", "{} order by id":
        want, got = (query(template.format(f"select {names} from '{path}'")) for path in (INPUT, OUTPUT))
        for got_line, want_line in zip(got, want, strict=True):
            if got_line != want_line:
                sys.exit(f"DuckDB reads\n{got_line}\nwant\n{want_line}")


def compare_frames():
    """pandas, polars and datasets keep further types in metadata of their own."""
    import pandas as pd
    import polars as pl

    metadata = pq.read_schema(INPUT).metadata or {}
    if b"pandas" in metadata:
        want, got = (pd.read_parquet(path).sort_values("id") for path in (INPUT, OUTPUT))
        got = got.drop(columns="twice").reset_index(drop=not want.index.name)
        pd.testing.assert_frame_equal(got, want.reset_index(drop=not want.index.name))
    if "Polars" in pq.read_metadata(INPUT).created_by:
        want, got = (pl.read_parquet(path).sort("id") for path in (INPUT, OUTPUT))
        if got.drop("twice").schema != want.schema:
            sys.exit(f"polars reads the types\n{got.schema}\nwant\n{want.schema}")
    if metadata.get(b"huggingface") != (pq.read_schema(OUTPUT).metadata or {}).get(b"huggingface"):
        sys.exit("the output lacks the features of datasets")


ACTIONS = {
    "rewrite": [rewrite],
    "pandas": [write_with_pandas],
    "polars": [write_with_polars],
    "duckdb": [write_with_duckdb],
    "datasets": [write_with_datasets],
    "compare": [compare_in_pyarrow, compare_in_duckdb],
    "compare-frames": [compare_frames],
}
for action in ACTIONS[sys.argv[1]]:
    action()
