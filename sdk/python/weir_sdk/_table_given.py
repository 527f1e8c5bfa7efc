"""Remembers what a function has got as its frame, so that the result can be compared with it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import pyarrow as pa
from pyarrow import types

from ._codec import is_instance
from ._table_columns import Column, UnusableResult, columns_of
from ._table_values import as_list, is_list

RESULT_TYPES = "a table of pyarrow, a DataFrame of pandas or polars, a dict of arrays, or None"


class Given:
    """What a function has got in one call."""

    def __init__(self, frame: Any, original: Callable[[str], Column | None], labels: Any = None) -> None:
        self.frame = frame
        self.original = original  # Returns a column of the frame as the slice has it.
        self.labels = labels  # The file's unnamed index of integers, if the frame counts from 0 in its place.
        self.is_pandas = is_instance(frame, "pandas", "DataFrame")
        self.columns = dict(items_of(frame))
        if self.is_pandas:
            levels = {name: frame.index.get_level_values(name) for name in frame.index.names if isinstance(name, str)}
            self.columns = {name: level.to_series(frame.index) for name, level in levels.items()} | self.columns
        self._cells: dict[str, list[object]] = {}  # The objects in the function's copy of each nested column.
        self._positions: tuple[Any, Any] | None = (
            None  # The last index that positions_of has looked up, and its result.
        )

    def copy_of_pandas(self) -> Any:
        """Return a frame that the function may change, also within its cells."""
        frame = self.frame.copy()
        for label in frame.columns[frame.dtypes == "object"]:
            if (column := self.original(name := str(label))) is not None and types.is_nested(column.field.type):
                # The dtypes within cells depend on which rows are converted together, so both copies are new.
                self.columns[name] = to_exact_pandas(column.values).set_axis(frame.index)
                frame[label] = cells = to_exact_pandas(column.values).to_numpy()
                self._cells[name] = list(cells)
        return frame

    def positions_of(self, index: Any) -> Any:
        """Return the position in the frame of each label of a pandas index, or None if the frame lacks one."""
        import numpy

        if self._positions is None or not self._positions[0].equals(index):
            own, positions = self.frame.index, None
            if own.equals(index):
                positions = numpy.arange(len(own))
            elif own.is_unique and own.nlevels == index.nlevels and ((found := own.get_indexer(index)) >= 0).all():
                positions = found
            self._positions = index, positions
        return self._positions[1]

    def sources_of(self, name: str, series: Any) -> Any:
        """Return the row from which each cell of a Series may come, or None. Nested cells need no index for that."""
        if name in self._cells:
            rows = {id(cell): row for row, cell in enumerate(self._cells[name])}
            if None not in (sources := [rows.get(id(cell)) for cell in series]):
                return sources
        return self.positions_of(series.index)


def is_row_count(index: Any) -> bool:
    """Report whether a pandas index only numbers the rows."""
    return bool(index.names == [None] and index.dtype.kind in "iu")


def items_of(frame: Any) -> list[tuple[str, Any]]:
    """Return the named columns of any frame. Those of Arrow are Columns."""
    if isinstance(frame, (pa.Table, pa.RecordBatch)):
        return [(column.field.name, column) for column in columns_of(frame)]
    if is_instance(frame, "polars", "DataFrame"):
        return [(column.name, column) for column in frame.get_columns()]
    if isinstance(frame, Mapping) or is_instance(frame, "pandas", "DataFrame"):
        return [(str(name), values) for name, values in frame.items()]
    raise UnusableResult(f"the function returned a {type(frame).__name__}: return {RESULT_TYPES}")


def has_rounded_integers(array: pa.Array) -> bool:
    """Report whether pandas, which turns integers among nulls into floats, would change one of an array."""
    if types.is_struct(array.type):
        return any(map(has_rounded_integers, array.flatten()))
    if is_list(array.type) or types.is_map(array.type):
        return has_rounded_integers(as_list(array).flatten())
    if array.null_count and types.is_integer(array.type):
        try:
            array.cast(pa.float64())
        except pa.ArrowInvalid:
            return True
    return False


def to_exact_pandas(column: pa.ChunkedArray) -> Any:
    """Return a column as a Series. If floats would round its integers, it has nullable integers, or Python's."""
    import pandas

    if not any(map(has_rounded_integers, column.chunks)):
        return column.to_pandas()
    dtypes = {pa.int64(): pandas.Int64Dtype(), pa.uint64(): pandas.UInt64Dtype()}
    return column.to_pandas(types_mapper=dtypes.get, integer_object_nulls=True)
