"""Reads and writes slices: small Parquet files with a range of a table's rows."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

import pyarrow as pa
import pyarrow.parquet as pq

from ._settings import TableSettings
from ._table_columns import UnusableResult

# Larger values, such as vectors and images, rarely repeat, and trying a dictionary triples the time to write them.
_MAX_DICTIONARY_ROW_BYTES = 1024


class Slice:
    """The rows that a request carries. A column is decoded only if it is needed, since weir copies the others."""

    def __init__(self, data: bytes, settings: TableSettings) -> None:
        self.data = data
        self._picked = settings["picked"]
        try:
            self._file = pq.ParquetFile(pa.BufferReader(data), pre_buffer=False)
            self.schema: pa.Schema = self._file.schema_arrow
        except (OSError, ValueError, NotImplementedError) as error:
            raise UnusableResult(f"pyarrow cannot read them: {error}") from None
        self.row_count: int = self._file.metadata.num_rows
        self.column_names = set(self.schema.names)
        self.has_int96 = any(column.physical_type == "INT96" for column in self._file.schema)
        self._columns: dict[str, pa.ChunkedArray] = {}

    def read(self, names: Iterable[str]) -> pa.Table:
        """Return those of the named columns that exist, in the order of the file and with its metadata."""
        indexes = sorted(map(self.schema.get_field_index, self.column_names.intersection(names)))
        fields = list(map(self.schema.field, indexes))
        if missing := [field.name for field in fields if field.name not in self._columns]:
            try:
                table = self._decode(missing)
            except (OSError, ValueError, NotImplementedError) as error:
                raise UnusableResult(f"pyarrow cannot read them: {error}") from None
            self._columns.update((name, table[name]) for name in missing)
        columns = [self._columns[field.name] for field in fields]
        fields = [field.with_type(column.type) for field, column in zip(fields, columns)]
        return pa.Table.from_arrays(columns, schema=pa.schema(fields, self.schema.metadata))

    def _decode(self, names: list[str]) -> pa.Table:
        table = self._file.read(names, use_threads=False)  # Each core has a process.
        if not self.has_int96:
            return table
        # pyarrow reads such timestamps as nanoseconds, which overflow silently beyond the years 1678 to 2261.
        file = pq.ParquetFile(pa.BufferReader(self.data), pre_buffer=False, coerce_int96_timestamp_unit="us")
        columns = map(_choose_unit, table.column_names, table.columns, file.read(names, use_threads=False).columns)
        return pa.table(list(columns), names=table.column_names)

    def column(self, name: str) -> pa.ChunkedArray:
        """Return a column that exists."""
        if name not in self._columns:
            self.read([name])
        return self._columns[name]

    def visible(self) -> pa.Table:
        """Return the columns that the role's body picks. As in jq, a missing one is null."""
        if not self._picked:
            return self.read(self.column_names)
        table, missing = self.read(each["column"] for each in self._picked), pa.nulls(self.row_count)
        names = [each["column"] for each in self._picked]
        columns = [table[name] if name in self.column_names else missing for name in names]
        return pa.table(columns, names=[each["name"] for each in self._picked])

    def stored_index(self) -> list[str]:
        """Return the columns that pandas reads as its index."""
        described = json.loads((self.schema.metadata or {}).get(b"pandas", "{}"))
        return [name for name in described.get("index_columns", []) if isinstance(name, str)]


def _choose_unit(name: str, nanoseconds: pa.ChunkedArray, microseconds: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the reading of a column that has its exact values."""
    try:
        microseconds.cast(nanoseconds.type)
        return nanoseconds
    except pa.ArrowInvalid:  # Without its check, the cast overflows as the reader does.
        if pa.types.is_timestamp(nanoseconds.type) and microseconds.cast(nanoseconds.type, safe=False) != nanoseconds:
            raise UnusableResult(
                f"Arrow cannot hold the column {name!r}, which has both nanoseconds and years beyond 1678 to 2261: "
                "omit it with body"
            ) from None
        return microseconds


def select_rows(table: pa.Table | pa.ChunkedArray, indexes: Sequence[int]) -> pa.Table | pa.ChunkedArray:
    """Return some rows of a table or a column."""
    if isinstance(indexes, range):
        return table.slice(indexes.start, len(indexes))
    return table.take(pa.array(indexes, pa.int64()))


def _dictionaries_of(table: pa.Table) -> bool | list[str]:
    """Return the columns that may have a dictionary, or True for all."""
    narrow = [name for name in table.column_names if table[name].nbytes <= _MAX_DICTIONARY_ROW_BYTES * len(table)]
    return len(narrow) == table.num_columns or narrow


def write_slice(table: pa.Table) -> pa.Buffer:
    """Return a table as a Parquet file. A sink copies its pages, so they are compressed as the output should be."""
    output = pa.BufferOutputStream()
    try:
        pq.write_table(
            table, output, row_group_size=max(len(table), 1), compression="zstd", use_dictionary=_dictionaries_of(table)
        )
    except (ValueError, NotImplementedError) as error:
        raise UnusableResult(f"Parquet cannot hold the results: {error}") from None
    return output.getvalue()
