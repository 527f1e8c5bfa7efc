"""Joins the results of the calls for a slice, and sends them to weir."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import NamedTuple

import pyarrow as pa

from ._frames import Channel, Frame
from ._settings import TableSettings
from ._table_columns import UnusableResult, columns_of, concatenate, table_of
from ._table_slices import Slice, select_rows, write_slice

# The index of the input row costs this much for each row of a result.
_SOURCE_BYTES = 4
# Outputs may be far larger than their rows, as downloads are. A result of this size waits for no other.
LARGE_RESULT_BYTES = 16 << 20


class Result(NamedTuple):
    """Rows that the function has made."""

    table: pa.Table  # With output: merge, only the columns that are new or have changed.
    sources: Sequence[int] | None  # For each, the index of the row in the slice from which it comes, if that is known.


class ResultSender:
    """Sends as few and as large results as their types and the size limit allow."""

    def __init__(self, channel: Channel, frame: Frame, source: Slice, settings: TableSettings) -> None:
        self._channel = channel
        self._frame = frame
        self._source = source
        self._merges = settings["merges"]
        self._max_bytes = settings["max_slice_bytes"]
        self._unsent: list[Result] = []
        self._unsent_bytes = 0

    def add(self, result: Result) -> None:
        """Queue a result. Results must come in the order of their sources."""
        size = result.table.nbytes + _SOURCE_BYTES * len(result.sources or ())
        if self._unsent_bytes + size > self._max_bytes:
            self.flush()
        self._unsent.append(result)
        self._unsent_bytes += size
        if size >= LARGE_RESULT_BYTES:
            self.flush()

    def flush(self) -> None:
        """Send all queued results."""
        results, self._unsent, self._unsent_bytes = self._unsent, [], 0
        if self._merges:
            names = list(dict.fromkeys(name for result in results for name in result.table.column_names))
            results = [self._with_fields_of_input(result, names) for result in results]
        if results:
            self._send_joined(results)

    def _with_fields_of_input(self, result: Result, names: list[str]) -> Result:
        """A column that only other results have changed is not null in this one, but has the input's values."""
        table, sources = result.table, result.sources or ()
        if replaced := self._source.column_names.intersection(names):
            original = select_rows(self._source.read(replaced), sources)
            columns = {column.field.name: column for column in columns_of(original) + columns_of(table)}
            table = table_of(columns.values(), table.schema.metadata)
        elif names and not table.num_columns:
            table = pa.table({names[0]: pa.nulls(len(sources))})
        return Result(table, sources)

    def _send_joined(self, results: list[Result]) -> None:
        table = concatenate([result.table for result in results])
        if table is None:  # The sink widens the types of different slices, or names the conflict.
            self._send_joined(results[: len(results) // 2])
            self._send_joined(results[len(results) // 2 :])
        else:
            self._send(table, list(chain.from_iterable(result.sources or () for result in results)))

    def _send(self, table: pa.Table, sources: list[int]) -> None:
        rows = len(sources) or len(table)
        if rows == 1 or table.nbytes + _SOURCE_BYTES * len(sources) <= self._max_bytes:
            file = write_slice(table) if table.num_columns else b""
            if len(file) <= self._max_bytes:
                return self._channel.send_result(self._frame, file, sources)
        if rows == 1:
            raise UnusableResult(f"a single row has more than {self._max_bytes >> 20} MiB")
        for half in slice(rows // 2), slice(rows // 2, None):
            self._send(table[half], sources[half])
