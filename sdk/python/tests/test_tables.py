"""Tests the runner with the slices of `records: table`. Needs pyarrow, pandas and polars.

Each test plays weir's part of the protocol. The runner imports its function from this file.
"""

import array
import asyncio
import dataclasses
import importlib.util
import io
import itertools
import json
import os
import subprocess
import sys
import threading
import unittest
import uuid
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq

from weir_sdk import DROP, BadDocument, Retry

FORMS = ("", "arrow", "pandas", "polars")
NAN = float("nan")


def hard_table():
    """Return three rows of values that some library changes."""
    return pa.table(
        {
            "id": pa.array([0, 1, 2], pa.int32()),
            "big": [2**62 + 1, None, 3],
            "unsigned": pa.array([2**64 - 1, None, 0], pa.uint64()),
            "float": pa.array([NAN, None, -0.0], pa.float32()),
            "bytes": [b"\xff\x00", None, b""],
            "price": pa.array([Decimal("1.234567890123456789"), None, 0], pa.decimal128(38, 18)),
            "at": pa.array([1_700_000_000_123_456_789, None, -1], pa.timestamp("ns", "Europe/Berlin")),
            "local": pa.array([1, None, -1], pa.timestamp("ms")),
            "day": [date(1, 1, 1), None, date(9999, 12, 31)],
            "clock": pa.array([1, None, 86_399_999_999_999], pa.time64("ns")).cast(pa.time64("us"), safe=False),
            "waited": pa.array([3600 * 10**9 + 1, None, 0], pa.duration("ns")),
            "size": pa.DictionaryArray.from_arrays(pa.array([1, None, 0], pa.int8()), ["s", "m", "l"], ordered=True),
            "flag": [True, None, False],
            "uuid": pa.array([uuid.UUID(int=1).bytes, None, bytes(16)], pa.binary(16)).cast(pa.uuid()),
            "tags": pa.array([[2**62 + 1, None], None, []], pa.large_list(pa.int64())),
            "vector": pa.array([[NAN, 1], [2, 3], [4, 5]], pa.list_(pa.float32(), 2)),
            "point": pa.array([{"x": 2**62 + 1, "ys": [1]}, None, {"x": None, "ys": None}]),
            "counts": pa.array([[("a", 1), ("b", None)], None, []], pa.map_(pa.string(), pa.int8())),
            "nothing": pa.nulls(3),
        }
    )


def numbers(count):
    return pa.table({"id": pa.array(range(count), pa.int32())})


def to_parquet(table):
    file = io.BytesIO()
    pq.write_table(table, file)
    return file.getvalue()


def from_parquet(data):
    return pq.ParquetFile(pa.BufferReader(data), pre_buffer=False).read(use_threads=False)


def canonical(column):
    """Return bytes that are equal for equal columns. Table.equals would find NaN different from itself."""
    file = io.BytesIO()
    pq.write_table(column.replace_schema_metadata(), file, use_dictionary=False, compression="none")
    return file.getvalue()


@dataclasses.dataclass
class Response:
    results: list = dataclasses.field(default_factory=list)  # tables, after their merge
    sent_columns: set = dataclasses.field(default_factory=set)
    bad: dict = dataclasses.field(default_factory=dict)  # the messages, by the number of their row
    unusable: str = ""
    stderr: str = ""
    final: dict = dataclasses.field(default_factory=dict)
    calls: list = dataclasses.field(default_factory=list)
    calls_before_results: list = dataclasses.field(default_factory=list)  # how many had been reported

    @property
    def table(self):
        if not self.final.get("done") or self.unusable:
            raise AssertionError(f"the slice has failed: {self.final} {self.unusable} {self.stderr}")
        return pa.concat_tables(self.results)


def run(function, table, *, request=(), attempt=1, threads=0, stops_at_bug=False, **table_settings):
    """Pass a table, or a Parquet file, through a function of this module."""
    defaults = dict.fromkeys(["input", "under"], "") | dict.fromkeys(["batch", "min_backoff", "max_backoff"], 0)
    defaults |= {"merges": True, "picked": None, "picks_value": False, "concurrency": threads or 8, "attempts": 3}
    defaults |= {"deadline": 30, "detects_outages": True, "max_slice_bytes": 64 << 20}
    settings = dict.fromkeys(["project_dir", "missing_file_hint", "args"], "")
    settings |= dict.fromkeys(["stdout_pipe", "output_files", "reports_imports", "variable_args", "merges"], False)
    settings |= {"file": __file__, "name": function.__name__, "threads": threads, "record_max": 1024}
    settings |= {"stops_at_bug": stops_at_bug, "gives_back": False, "splits_files": False, "has_batch": False}
    settings["table"] = defaults | table_settings
    data = table if isinstance(table, bytes) else to_parquet(table)
    fields = {"bytes": len(data), "first_row": 0, "reports_calls": False, "crashes": None, "suspects": None}
    line = json.dumps({"id": 1, "attempt": attempt, "table": fields | dict(request)})
    script = "import json, sys; from weir_sdk._runner import main; main(json.loads(sys.argv[1]))"
    command = [sys.executable, "-c", script, json.dumps(settings)]
    process = subprocess.run(command, input=line.encode() + b"\n" + data, capture_output=True)
    output, response = io.BytesIO(process.stdout), Response(stderr=process.stderr.decode())
    for message in map(json.loads, iter(output.readline, b"")):
        event, body = message.get("runner"), output.read(message.get("bytes", 0))
        if event == "result":
            made, sources = from_parquet(body) if body else pa.table({}), output.read(4 * message["sources"])
            response.sent_columns.update(made.column_names)
            if settings["table"]["merges"]:
                made = merge(from_parquet(data).take(array.array("i", sources).tolist()), made)
            response.results.append(made)
            response.calls_before_results.append(len(response.calls))
        elif event == "bad":
            response.bad[message["row"]] = message
        elif event == "unusable":
            response.unusable = message["error"]
        elif event in ("calling", "called"):
            response.calls.append((event, *message["call"]))
        elif "done" in message or "error" in message:
            response.final = message
    return response


def merge(table, made):
    for field, column in zip(made.schema, made.columns):
        index = table.schema.get_field_index(field.name)
        table = table.set_column(index, field, column) if index >= 0 else table.append_column(field, column)
    return table.replace_schema_metadata(made.schema.metadata)


def same(value):
    return value


def describe(row):
    return {"text": repr(row)}


def change_first_row(row):
    if row["id"] == 0:
        row["tags"].append(7)
        return {"at": datetime(2030, 1, 1, tzinfo=timezone.utc), "size": "l", "counts": {"z": 2}, "tags": row["tags"]}


def retype(row):
    return {"id": row["id"] * 2.0, "big": str(row["big"]), "float": 0.1, "price": 7, "flag": 1}


def make_values(row):
    import numpy

    @dataclasses.dataclass
    class Point:
        x: Decimal

    return {
        "mixed": [1, 2.5][row["id"]],
        "huge": [2**63, 1][row["id"]],
        "vector": numpy.ones(2, "float32"),
        "scalar": numpy.int8(1),
        "point": Point(Decimal("0.10")),
        "by_number": {1: timedelta(hours=1)},
        "clock": time(1, 2),
    }


def make_unusable(row):
    return {"value": {1: object(), 2: [1, "a"], 3: Decimal("NaN"), 4: "\ud800"}.get(row["id"], 1)}


def mix_types(row):
    return {"when": [date(2030, 1, 1), datetime(2030, 1, 1, 12)][row["id"]]}


def repeat(row):
    reused = {"copies": []}
    for _ in range(row["id"]):
        reused["copies"].append(1)
        yield reused
    if row["id"] == 1:
        raise BadDocument("after an output")


def change_last(row):
    if row["id"] == 8999:
        return {"id": -1, "new": 1}
    return DROP if row["id"] % 2 else None


def fail_some(row, context):
    number = row.pop("id")  # A retry must get the row again.
    if number % 100 == 1 or number % 100 == 2 and context.attempt < 3:
        raise ValueError(number)
    if number % 100 == 3:
        raise BadDocument(number)
    return {"attempt": context.attempt}


async def fail_some_async(row, context):
    return fail_some(row, context)


def fail_in_batch(rows):
    if any(row.pop("id") == 5 for row in rows):
        raise ValueError("five")
    return [{"size": len(rows)}] * len(rows)


def fail_from_ten(row):
    return {"ratio": 1 / (row["id"] < 10)}


def misspell(row):
    return eval("flaot") if row["id"] == 1 else row


def fail_always(_):
    raise ValueError("always")


_retried = set()


def retry_once(row):
    if row["id"] % 2 and row["id"] not in _retried:
        _retried.add(row["id"])
        raise Retry
    return {"ok": True}


_barrier = threading.Barrier(4)
_waiting = []


def meet(_):
    return {"met": _barrier.wait(20) >= 0}


async def meet_async(row):
    _waiting.append(row)
    while len(_waiting) < 4:
        await asyncio.sleep(0)
    if row["id"] == 2:
        await asyncio.Event().wait()
    return {"met": True}


def exit_at_five(row):
    if row["id"] == 5:
        os._exit(1)


async def exhaust_memory(row):
    if row["id"] == 5:
        raise MemoryError


def ids_of(frame):
    import numpy

    return numpy.asarray(frame["id"])


def add_twice(frame):
    if 5 in ids_of(frame) or 77 in ids_of(frame):
        raise ValueError("five")
    return {"twice": ids_of(frame) * 2, "matrix": ids_of(frame).repeat(2).reshape(-1, 2)}


def edit_in_pandas(frame):
    frame["big"] = frame["big"].fillna(0).astype("int64")
    frame.loc[2, "float"] = 5
    frame["point"][0]["x"] = 1
    return frame


def reverse(frame):
    return frame[::-1]


def join_in_reverse(frame):
    ids = frame["id"].to_pylist() if isinstance(frame, pa.Table) else frame["id"].to_list()
    columns = {"id": ids[::-1], "price": ids[::-1]}
    return pa.table(columns) if isinstance(frame, pa.Table) else type(frame)(columns)


def swap_labels(frame):
    return frame.assign(label=1 - frame["label"])


def add_an_hour(row):
    import datetime

    later = row["at"].astimezone(datetime.timezone.utc) + datetime.timedelta(hours=1)
    return {"at": later.astimezone(row["at"].tzinfo)}


def sort_down(frame):
    return frame.sort_values("id", ascending=False, ignore_index=True)


def make_new_frame(frame):
    return type(frame)({"twice": frame["id"].to_numpy() * 2})


def download(row, context):
    if row["id"] == 3 and context.attempt == 1:
        raise OSError("once")
    if row["id"] == 20:
        raise BadDocument("gone")
    return {"data": bytes([row["id"]]) * (1 << 20)}


def scale_vectors(arrays):
    arrays["vector"] *= 2
    return {"vector": arrays["vector"], "type": [f"{arrays['vector'].dtype} {arrays['vector'].shape}"] * 2}


def make_tensor(row):
    import torch

    return {"vector": torch.ones(2, dtype=torch.bfloat16, requires_grad=True) * row["id"]}


def keep_even(frame):
    return frame[frame["id"] % 2 == 0]


def count_by_parity(frame):
    return frame.groupby((frame["id"] % 2).rename("parity")).count()


def renumber(frame):
    return keep_even(frame).reset_index(drop=True)


def keep_last(frame):
    return frame[-1:]


def keep_none(frame):
    return {"alert": ids_of(frame)[:0] > 0}


def assign_series(frame):
    import pandas

    if 5 in ids_of(frame):
        raise BadDocument("five")
    return frame.assign(twice=pandas.Series(ids_of(frame) * 2))


def retype_in_pandas(frame):
    import pandas

    return frame.assign(
        id=frame["id"].astype("category"),
        at=frame["at"].dt.tz_convert("Asia/Tokyo"),
        float=frame["float"].astype("float64"),
        parent=pandas.array([2**60 + 1, None, 1], "Int64"),
        next=frame["big"] + 1,
    )


def add_enum(frame):
    import polars

    return frame.with_columns(level=polars.lit("low", polars.Enum(["low", "high"])))


def take_year(frame):
    return {"year": frame["at"].dt.year()}


def mix_types_in_pandas(frame):
    return frame.assign(when=[mix_types({"id": number})["when"] for number in frame["id"]])


def to_tokyo(row):
    return {"at": row["at"] and row["at"].astimezone(timezone(timedelta(hours=9)))}


def add_in_place(rows):
    if isinstance(rows, dict):
        rows["twice"] = 2 * rows["id"]
    elif hasattr(rows, "insert_column"):
        rows.insert_column(0, (2 * rows["id"]).rename("twice"))
    else:
        rows["twice"] = 2 * rows["id"]


def remove_in_place(rows):
    del rows["id"]


def tag_some(frame):
    if 2 in ids_of(frame):
        raise BadDocument("two")
    return {"tag": pa.array([2**60 + 1] * len(frame)) if 0 in ids_of(frame) else pa.nulls(len(frame), pa.float64())}


class ValuesTest(unittest.TestCase):
    def assert_same_columns(self, got, want, names):
        want = from_parquet(to_parquet(want))
        for name in names:
            self.assertEqual(got.schema.field(name), want.schema.field(name))
            self.assertTrue(canonical(got.select([name])) == canonical(want.select([name])), (got[name], want[name]))

    def test_unchanged_columns_stay_exact(self):
        for form, merges in itertools.product([*FORMS, "numpy"], [True, False]):
            with self.subTest(form=form, merges=merges):
                response = run(same, hard_table(), input=form, merges=merges)
                got = response.table
                if merges:  # weir copies the others, whose Parquet types pyarrow may not know.
                    self.assertLessEqual(response.sent_columns, {"float", "vector"})
                self.assertEqual(got.column_names, hard_table().column_names)
                self.assert_same_columns(got, hard_table(), got.column_names)

    def test_rows_have_own_values_of_python(self):
        names = ["float", "bytes", "price", "local", "counts", "absent"]
        got = run(describe, hard_table(), picked=[{"name": name, "column": name} for name in names]).table
        values = [NAN, b"\xff\x00", Decimal("1.234567890123456789"), datetime(1970, 1, 1, 0, 0, 0, 1000)]
        values += [{"a": 1, "b": None}, None]
        self.assertEqual(got["text"].to_pylist()[:2], [repr(dict(zip(names, values))), repr(dict.fromkeys(names))])

    def test_conversion_agrees_with_pyarrow(self):
        from weir_sdk._table_values import to_python

        table = hard_table().drop_columns(["at", "waited", "counts"])
        for name in table.column_names:
            for column in table[name], table[name].slice(1):
                self.assertEqual(repr(to_python(column)), repr(column.to_pylist()))

    def test_other_cells_of_a_changed_column_stay_exact(self):
        got = run(change_first_row, hard_table()).table
        self.assert_same_columns(got.slice(1), hard_table().slice(1), got.column_names)
        first = got.select(["at", "size", "counts", "tags"]).to_pylist()[0]
        want = [datetime(2030, 1, 1, tzinfo=timezone.utc), "l", [("z", 2)], [2**62 + 1, None, 7]]
        self.assertEqual(list(first.values()), want)

    def test_replaced_column_keeps_its_type_only_if_all_values_fit(self):
        schema = run(retype, hard_table()).table.schema
        got = [str(schema.field(name).type) for name in ("id", "big", "float", "price", "flag")]
        self.assertEqual(got, ["double", "string", "double", "decimal128(38, 18)", "int64"])

    def test_changes_in_pandas_do_not_round_other_cells(self):
        got = run(edit_in_pandas, hard_table(), input="pandas").table
        self.assertEqual(got["big"].to_pylist(), [2**62 + 1, 0, 3])
        self.assertEqual(repr(got["float"].to_pylist()), "[nan, None, 5.0]")
        self.assertEqual(got["point"][0]["x"].as_py(), 1)
        self.assert_same_columns(got.slice(1), hard_table().slice(1), ["point"])

    def test_rows_keep_nanoseconds(self):
        picked = [{"name": "copy", "column": "at"}]
        self.assertEqual(run(same, hard_table(), picked=picked).table["copy"], hard_table()["at"])
        self.assertIn(
            "'clock' has nanoseconds", run(same, pa.table({"clock": pa.array([1], pa.time64("ns"))})).unusable
        )

    def test_returned_types_are_written(self):
        for merges in True, False:
            got = run(retype_in_pandas, hard_table(), input="pandas", merges=merges).results[0]
            self.assertEqual((got["at"].type.tz, got["float"].type), ("Asia/Tokyo", pa.float64()))
            self.assertEqual(got["next"].to_pylist(), [2**62 + 2, None, 4])
            self.assertEqual(got.select(["parent"]).to_pandas()["parent"].dtype, "Int64")
            level = run(add_enum, numbers(2), input="polars", merges=merges).table.schema.field("level")
            self.assertIn(b"high", b"".join(level.metadata.values()))
            self.assertEqual(run(to_tokyo, hard_table(), merges=merges).table["at"].type, pa.timestamp("ns", "+09:00"))

    def test_types_of_new_columns(self):
        got = run(make_values, numbers(2), merges=False).table
        want = ["double", "uint64", "list<element: float>", "int64", "struct<x: decimal128(2, 2)>"]
        self.assertEqual([str(each) for each in got.schema.types[:5]], want)
        self.assertEqual(got["by_number"].to_pylist()[0], [(1, timedelta(hours=1))])

    def test_value_that_no_column_holds_fails_alone(self):
        response = run(make_unusable, numbers(6))
        self.assertEqual(response.table["id"].to_pylist(), [0, 5])
        self.assertEqual([".value" in message["error"] for message in response.bad.values()], [True] * 4)

    def test_value_that_python_lacks_fails_alone(self):
        for form in "", "pandas":
            response = run(same, numbers(3).append_column("day", pa.array([0, 2**31 - 1, 0], pa.date32())), input=form)
            self.assertEqual((len(response.table), list(response.bad)), (2, [1]))

    def test_old_timestamps_do_not_overflow(self):
        file, late = io.BytesIO(), datetime(9999, 12, 31)
        pq.write_table(pa.table({"at": [late]}), file, use_deprecated_int96_timestamps=True, store_schema=False)
        self.assertEqual(run(describe, file.getvalue()).table["text"].to_pylist(), [repr({"at": late})])
        self.assertEqual(run(take_year, file.getvalue(), input="polars").table["year"].to_pylist(), [9999])

    def test_mixed_types_name_the_column(self):
        self.assertRegex(run(mix_types, numbers(2)).unusable, "'when'.*date and datetime: make the function return")
        for merges in True, False:
            self.assertIn("'when'", run(mix_types_in_pandas, numbers(2), input="pandas", merges=merges).unusable)

    def test_large_result_is_divided(self):
        response = run(same, numbers(20_000), max_slice_bytes=20_000)
        self.assertLessEqual(max(table.nbytes for table in response.results), 20_000)
        self.assertEqual(response.table, numbers(20_000))


class RowsTest(unittest.TestCase):
    def test_generator_may_reuse_its_objects(self):
        got = run(repeat, numbers(3)).table
        self.assertEqual(got.to_pydict(), {"id": [0, 2, 2], "copies": [None, [1], [1, 1]]})

    def test_each_row_has_its_own_attempts(self):
        for function, threads in (fail_some, 0), (fail_some, 4), (fail_some_async, 0):
            response = run(function, numbers(9000), threads=threads)
            good = [number for number in range(9000) if number % 100 not in (1, 3)]
            want = {"id": good, "attempt": [3 if number % 100 == 2 else 1 for number in good]}
            self.assertEqual(response.table.to_pydict(), want)
            attempts = {row: message["attempts"] for row, message in response.bad.items()}
            self.assertEqual(attempts, {row: 3 if row % 100 == 1 else 1 for row in set(range(9000)) - set(good)})

    def test_large_outputs_flow_on_in_the_same_results_however_calls_overlap(self):
        for threads in 0, 4:
            response = run(download, numbers(50), threads=threads, request={"first_row": 1, "reports_calls": True})
            self.assertEqual([len(table) for table in response.results], [16, 16, 16])
            good = [number for number in range(1, 50) if number != 20]
            self.assertEqual([(row["id"], row["data"][0]) for row in response.table.to_pylist()], [*zip(good, good)])
            self.assertEqual(list(response.bad), [20])
            self.assertLess(response.calls_before_results[0], response.calls.index(("calling", 49, 50)))

    @unittest.skipUnless(importlib.util.find_spec("torch"), "needs PyTorch")
    def test_tensor_is_a_list_of_its_type(self):
        column = run(make_tensor, numbers(2)).table["vector"]
        self.assertEqual((column.type.value_type, column.to_pylist()), (pa.float32(), [[0, 0], [1, 1]]))

    def test_column_that_only_some_parts_change(self):
        got = run(change_last, numbers(9000)).table
        self.assertEqual(got.to_pydict(), {"id": [*range(0, 8999, 2), -1], "new": [None] * 4500 + [1]})

    def test_failing_batch_is_bisected(self):
        response = run(fail_in_batch, numbers(10), batch=4)
        self.assertEqual(response.table["size"].to_pylist(), [4, 4, 4, 4, 1, 2, 2, 2, 2])
        self.assertEqual(list(response.bad), [5])

    def test_retry_uses_no_attempt(self):
        self.assertEqual(run(retry_once, numbers(30), attempts=1).table["ok"].to_pylist(), [True] * 30)

    def test_slice_without_a_success_goes_back_until_its_last_attempt(self):
        self.assertEqual(run(fail_always, numbers(5)).final["retry"], False)
        self.assertEqual(len(run(fail_always, numbers(5), attempt=3).bad), 5)

    def test_long_run_of_failures_is_an_outage(self):
        self.assertEqual(run(fail_from_ten, numbers(1010)).final["retry"], True)
        self.assertEqual(len(run(fail_from_ten, numbers(1009)).bad), 999)
        self.assertEqual(len(run(fail_from_ten, numbers(1010), detects_outages=False).bad), 1000)

    def test_calls_overlap_on_threads(self):
        self.assertEqual(run(meet, numbers(8), threads=4).table["met"].to_pylist(), [True] * 8)

    def test_overdue_async_call_fails_alone(self):
        response = run(meet_async, numbers(8), deadline=0.5, attempts=1)
        self.assertEqual(len(response.table), 7)
        self.assertIn("was cancelled", response.bad[2]["error"])

    def test_call_that_ends_the_process_is_reported_and_then_skipped(self):
        response = run(exit_at_five, numbers(8), request={"reports_calls": True, "suspects": [[4, 5], [5, 6]]})
        self.assertEqual(response.calls, [("calling", 4, 5), ("called", 4, 5), ("calling", 5, 6)])
        request = {"reports_calls": True, "crashes": [{"rows": [5, 6], "error": "exit 1"}]}
        response = run(exit_at_five, numbers(8), request=request)
        self.assertEqual((len(response.table), response.bad[5]["error"]), (7, "exit 1"))

    def test_error_that_ends_a_task_does_not_complete_the_slice(self):
        self.assertEqual(run(exhaust_memory, numbers(8), request={"reports_calls": True}).final, {})


class FramesTest(unittest.TestCase):
    def test_bad_rows_are_found_by_bisection(self):
        for form in FORMS[1:]:
            response = run(add_twice, numbers(100), input=form)
            good = [number for number in range(100) if number not in (5, 77)]
            want = {"id": good, "twice": [2 * number for number in good], "matrix": [[number] * 2 for number in good]}
            self.assertEqual(response.table.to_pydict(), want)
            self.assertEqual(list(response.bad), [5, 77])

    def test_numpy_gets_a_writable_matrix(self):
        table = pa.table({"vector": pa.array([[1, 2], [3, 4]], pa.list_(pa.float32(), 2))})
        got = run(scale_vectors, table, input="numpy").table.to_pydict()
        self.assertEqual(got, {"vector": [[2, 4], [6, 8]], "type": ["float32 (2, 2)"] * 2})

    def test_undefined_name_stops_only_a_batch(self):
        self.assertRegex(run(misspell, numbers(3), stops_at_bug=True).unusable, "(?s)Traceback.*NameError")
        self.assertEqual(list(run(misspell, numbers(3)).bad), [1])

    def test_hundred_bad_rows_stop_the_run(self):
        self.assertEqual(len(run(fail_always, numbers(99), input="arrow", attempt=3).bad), 99)
        self.assertRegex(run(fail_always, numbers(5000), input="arrow", attempt=3).unusable, "(?s)100 rows.*always")

    def test_change_in_place_is_merged(self):
        for form in "", "numpy", "pandas", "polars":
            response = run(add_in_place, numbers(3), input=form)
            self.assertEqual((response.sent_columns, response.table["twice"].to_pylist()), ({"twice"}, [0, 2, 4]), form)
        self.assertIn("cannot remove the column 'id'", run(remove_in_place, numbers(3), input="pandas").unusable)

    def test_merge_needs_the_same_rows(self):
        self.assertIn("another pandas index", run(reverse, numbers(4), input="pandas").unusable)
        self.assertIn("2 rows for 4", run(keep_even, numbers(4), input="pandas").unusable)

    def test_merge_needs_the_same_order(self):
        for form in "arrow", "polars", "pandas":
            self.assertIn("same order", run(join_in_reverse, numbers(4), input=form).unusable, form)
        labelled = numbers(4).append_column("label", pa.array([0, 1, 0, 1]))
        self.assertEqual(run(swap_labels, labelled, input="pandas").table["label"].to_pylist(), [1, 0, 1, 0])

    def test_time_that_moves_within_the_repeated_hour_has_changed(self):
        first = 1_762_061_400  # 01:30 on 2 November 2025, before the clocks of New York go back
        table = pa.table({"at": pa.array([first * 1000], pa.timestamp("ms", "America/New_York"))})
        self.assertEqual(run(add_an_hour, table).table["at"][0].value, (first + 3600) * 1000)

    def test_new_index_is_accepted_only_without_changed_columns(self):
        named = pa.Table.from_pandas(numbers(8).to_pandas()[4:].rename_axis("key"), preserve_index=True)
        self.assertEqual(run(make_new_frame, named, input="pandas").table["twice"].to_pylist(), [8, 10, 12, 14])
        self.assertIn("another pandas index", run(sort_down, named, input="pandas").unusable)

    def test_each_index_counts_from_zero(self):
        for is_stored, merges in itertools.product([None, True], [True, False]):
            later = pa.Table.from_pandas(numbers(12).to_pandas()[4:], preserve_index=is_stored)
            got = run(assign_series, later, input="pandas", merges=merges).table.to_pydict()
            good = [4, *range(6, 12)]
            self.assertEqual(got["twice"], [2 * number for number in good])
            self.assertEqual(got.get("__index_level_0__"), good if is_stored else None)

    def test_unnamed_labels_follow_their_rows(self):
        table = pa.Table.from_pandas(numbers(4).to_pandas().set_axis([9, 7, 5, 1]), preserve_index=True)
        for function, want in (keep_even, [9, 5]), (renumber, [0, 1]):
            got = run(function, table, input="pandas", merges=False).table
            self.assertEqual(got["__index_level_0__"].to_pylist(), want)

    def test_filter_in_pandas_keeps_exact_values(self):
        for function, table in (keep_even, hard_table()), (renumber, hard_table().drop_columns("float")):
            got, want = run(function, table, input="pandas", merges=False).table, from_parquet(to_parquet(table))
            self.assertTrue(canonical(got) == canonical(want.take([0, 2])), got)

    def test_filter_in_polars_keeps_the_order_of_categories(self):
        got = run(keep_last, hard_table(), input="polars", merges=False).table
        self.assertTrue(canonical(got) == canonical(from_parquet(to_parquet(hard_table()))[2:]), got)
        self.assertEqual(got["size"].chunk(0).dictionary.to_pylist(), ["s", "m", "l"])

    def test_result_without_rows_states_its_columns(self):
        for form, rows in itertools.product(FORMS[1:], [3, 0]):
            got = run(keep_none, numbers(rows), input=form, merges=False).table
            self.assertEqual((len(got), got.schema.names, got.schema.types), (0, ["alert"], [pa.bool_()]))
        response = run(fail_always, numbers(0), input="arrow", merges=False)
        self.assertEqual((response.final["done"], response.results), (True, []))

    def test_half_without_values_has_no_type(self):
        got = run(tag_some, numbers(4), input="arrow").table
        self.assertEqual(got["tag"].to_pylist(), [2**60 + 1, 2**60 + 1, None])

    def test_only_a_named_index_becomes_a_column(self):
        got = run(keep_even, numbers(9).take([0, 2, 8, 1]), input="pandas", merges=False).table
        self.assertEqual(got.to_pydict(), {"id": [0, 2, 8]})
        got = run(count_by_parity, numbers(3), input="pandas", merges=False).table
        self.assertEqual(got.to_pydict(), {"id": [2, 1], "parity": [0, 1]})

    def test_body_picks_columns(self):
        for form in FORMS[1:]:
            picked = [{"name": "copy", "column": "id"}, {"name": "absent", "column": "absent"}]
            got = run(same, hard_table(), input=form, picked=picked, merges=False).table
            self.assertEqual(got.to_pydict(), {"copy": [0, 1, 2], "absent": [None] * 3})


if __name__ == "__main__":
    unittest.main()
