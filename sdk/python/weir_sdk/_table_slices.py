"""Reads and writes slices: small Parquet files with a range of a table's rows."""

from __future__ import annotations

import base64
import zlib
from array import array
from collections.abc import Sequence
from itertools import accumulate, chain
from operator import sub

import pyarrow as pa
import pyarrow.parquet as pq

from ._settings import TableSettings

# weir knows the number of a slice's first row. If the others do not follow it one by one, the footer has their
# numbers under this key, so that a later role can name a bad row. The value is empty if they are unknown.
_ROW_NUMBERS_KEY = b"weir.rows"


class Slice:
    """The rows that a request carries."""

    def __init__(self, data: bytes, first_row: int) -> None:
        self.data = data
        file = pq.ParquetFile(pa.BufferReader(data), pre_buffer=False)
        table = file.read(use_threads=False)  # Each core has a process.
        metadata = {key: value for key, value in (table.schema.metadata or {}).items() if key != _ROW_NUMBERS_KEY}
        self.table = table.replace_schema_metadata(metadata)
        # The index of each row in the tap's file, or None after a function that has returned frames of its own.
        self.row_numbers: Sequence[int] | None = range(first_row, first_row + len(table))
        if (encoded := (file.metadata.metadata or {}).get(_ROW_NUMBERS_KEY)) is not None:
            self.row_numbers = _decode_row_numbers(encoded)

    def numbers_of(self, indexes: Sequence[int] | None) -> Sequence[int] | None:
        """Return the numbers that some of the rows have in the tap's file."""
        numbers = self.row_numbers
        if numbers is None or indexes is None:
            return None
        if isinstance(indexes, range):
            return numbers[indexes.start : indexes.stop]
        return [numbers[index] for index in indexes]


def visible_columns(table: pa.Table, settings: TableSettings) -> pa.Table:
    """Return the columns that the role's body picks. As in jq, a missing one is null."""
    if not settings["picked"]:
        return table
    present = set(table.column_names)
    return pa.table(
        {
            each["name"]: table[each["column"]] if each["column"] in present else pa.nulls(len(table))
            for each in settings["picked"]
        }
    )


def select_rows(table: pa.Table, indexes: Sequence[int]) -> pa.Table:
    """Return some rows of a table."""
    if isinstance(indexes, range):
        return table.slice(indexes.start, len(indexes))
    return table.take(pa.array(indexes, pa.int64()))


def write_slice(table: pa.Table, row_numbers: Sequence[int] | None) -> pa.Buffer:
    """Return a table as a Parquet file. A sink copies its pages, so they are compressed as the output should be."""
    output, has_many_rows = pa.BufferOutputStream(), len(table) > 1
    with pq.ParquetWriter(
        output, table.schema, compression="zstd" if has_many_rows else "none", write_statistics=has_many_rows
    ) as writer:
        writer.write_table(table, row_group_size=len(table))
        if row_numbers is None:
            writer.add_key_value_metadata({_ROW_NUMBERS_KEY: b""})
        elif not _are_consecutive(row_numbers):
            writer.add_key_value_metadata({_ROW_NUMBERS_KEY: _encode_row_numbers(row_numbers)})
    return output.getvalue()


def _are_consecutive(numbers: Sequence[int]) -> bool:
    return isinstance(numbers, range) or list(numbers) == list(range(numbers[0], numbers[0] + len(numbers)))


def _encode_row_numbers(numbers: Sequence[int]) -> bytes:
    steps = array("q", map(sub, numbers, chain([0], numbers)))
    return base64.b64encode(zlib.compress(steps, 1))


def _decode_row_numbers(encoded: bytes) -> list[int] | None:
    return list(accumulate(array("q", zlib.decompress(base64.b64decode(encoded))))) if encoded else None
