"""Passes a slice to a function as a table of pyarrow, pandas or polars, and takes any of those back."""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

import pyarrow as pa
from pyarrow import types

from ._codec import is_instance
from ._settings import TableSettings
from ._table_columns import UnusableResult, fit, replace_cells, single_array, with_columns
from ._table_results import Result
from ._table_slices import Slice, select_rows
from ._table_values import CONVERSION_ERRORS, as_list, from_python, is_list, snapshot

_RESULT_TYPES = "a table of pyarrow, a DataFrame of pandas or polars, a dict of arrays, or None"
_SAME_ROWS = "with output: merge, it must return the same rows in the same order"
_OTHER_INDEX = f"the function returned another pandas index than it got: {_SAME_ROWS}"


class FramePart:
    """An entire slice, for a function with the key input. See Part for the methods."""

    limits_bad_rows = True

    def __init__(self, source: Slice, settings: TableSettings) -> None:
        self._source = source
        self._settings = settings
        self._results: dict[int, Result] = {}  # By the first row of the call.
        self._frame: Any = None  # The slice in pandas or polars. The function gets only copies of it.
        self._given: Any = None  # Likewise, the rows of the current call. Calls for one slice never overlap.
        self._has_unconvertible_rows = False

    def calls(self) -> list[range]:
        return [range(self._source.row_count)]

    def prepare(self, calls: Sequence[range]) -> None:
        pass

    def argument(self, rows: range) -> object:
        if self._settings["input"] == "arrow":
            return select_rows(self._source.visible(), rows)
        if self._settings["input"] == "polars":
            self._given = self._read_polars().slice(rows.start, len(rows))
            return self._given.clone()
        return self._copy_pandas(rows)

    def _read_polars(self) -> Any:
        import polars

        if self._frame is not None:
            return self._frame
        picked = self._settings["picked"] or []
        names = sorted(self._source.column_names.intersection(each["column"] for each in picked))
        try:
            frame = polars.read_parquet(self._source.data, columns=names or None)
        except (polars.exceptions.PolarsError, polars.exceptions.PanicException) as error:
            raise UnusableResult(f"polars cannot read them: {error}: set columns on the tap") from None
        if picked:
            missing = polars.Series([None] * len(frame))
            frame = polars.DataFrame(
                {each["name"]: frame.get_column(each["column"], default=missing) for each in picked}
            )
        self._frame = frame
        return frame

    def _read_pandas(self, rows: range) -> Any:
        """Convert the entire slice if possible, so that the dtypes and the index do not depend on the call."""
        if self._frame is None and not self._has_unconvertible_rows:
            try:
                self._frame = self._convert_to_pandas(range(self._source.row_count))
            except CONVERSION_ERRORS:
                self._has_unconvertible_rows = True
        if self._frame is not None:
            return self._frame.iloc[rows.start : rows.stop]
        return self._convert_to_pandas(rows)

    def _convert_to_pandas(self, rows: range) -> Any:
        source, picked = self._source, self._settings["picked"]
        needed = [each["column"] for each in picked] + source.stored_index() if picked else source.column_names
        table = select_rows(source.read(needed), rows)
        frame = table.to_pandas(use_threads=False)
        for name, dtype in frame.dtypes.items():
            is_plain = str(dtype) in ("float64", "object") and name in source.column_names
            if is_plain and any(map(_has_rounded_integers, table[name].chunks)):
                _warn_of_rounding(name)
        if picked:
            return frame[[]].assign(**{each["name"]: _column_or_level(frame, each["column"]) for each in picked})
        return frame

    def _copy_pandas(self, rows: range) -> Any:
        self._given = self._read_pandas(rows)
        frame = self._given.copy()
        for name in frame.columns[frame.dtypes == "object"]:
            if (column := self._source_column(name)) is not None and types.is_nested(column.type):
                frame[name] = column.slice(rows.start, len(rows)).to_pandas().to_numpy()  # Its cells are mutable.
        return frame

    def _source_column(self, visible_name: object) -> pa.ChunkedArray | None:
        names = {each["name"]: each["column"] for each in self._settings["picked"] or []}
        name = names.get(str(visible_name), str(visible_name))
        return self._source.column(name) if name in self._source.column_names else None

    def capture(self, result: object) -> object:
        raise UnusableResult(f"the function returned an iterator: return {_RESULT_TYPES}")

    def accept_generated(self, rows: range, results: list[object]) -> None:
        self.capture(results)

    def accept(self, rows: range, result: Any) -> None:
        if is_instance(result, "polars", "LazyFrame"):
            result = result.collect()
        if type(result).__name__ == "WeirDrop":
            return
        if self._settings["merges"]:
            self._results[rows.start] = Result(self._merge(rows, {} if result is None else result), rows)
        elif result is not None and len(table := self._to_table(rows, result)):
            self._results[rows.start] = Result(table, None)

    def results(self, bad_rows: dict[int, BaseException]) -> list[Result]:
        return [self._results[start] for start in sorted(self._results)]

    def _to_table(self, rows: range, result: Any) -> pa.Table:
        if is_instance(result, "pandas", "DataFrame"):
            is_stored = bool(self._source.stored_index())
            is_row_count = result.index.names == [None] and result.index.dtype.kind in "iu" and not is_stored
            table = pa.Table.from_pandas(result, preserve_index=not is_row_count, nthreads=1)
            return self._restore_kept_columns(rows, result, table)
        if isinstance(result, pa.Table):
            return with_columns(result, {})
        columns = {name: _to_column(values) for name, values in _columns_of(result).items()}
        if len(lengths := set(map(len, columns.values()))) > 1:
            raise UnusableResult(f"the function returned columns of {min(lengths)} and of {max(lengths)} rows")
        return pa.table(columns)

    def _restore_kept_columns(self, rows: range, result: Any, table: pa.Table) -> pa.Table:
        """Give the input's exact values to the columns of a DataFrame that has only lost or reordered their rows."""
        if self._settings["input"] != "pandas" or not self._given.index.is_unique:
            return table
        if result.index.nlevels != self._given.index.nlevels or not len(result):
            return table
        positions = self._given.index.get_indexer(result.index)
        if positions.min() < 0:
            return table
        kept = {}
        for name in set(result.columns).intersection(self._given.columns):
            if (column := self._source_column(name)) is not None:
                given = self._given[name].iloc[positions]
                if _is_same_series(result[name].set_axis(given.index), given, column.type):
                    kept[name] = column.take(positions + rows.start)
        return with_columns(table, kept)

    def _merge(self, rows: range, result: object) -> pa.Table:
        columns, has_new_index = {}, False
        for name, values in _columns_of(result).items():
            if len(values) != len(rows):
                raise UnusableResult(f"the function returned {len(values)} rows for {len(rows)}: {_SAME_ROWS}")
            if is_instance(values, "pandas", "Series") and not values.index.equals(self._given_index(rows)):
                has_new_index = True
                if not self._may_count_from_zero(rows, values):
                    raise UnusableResult(_OTHER_INDEX)
            if name not in self._source.column_names:
                columns[name] = _to_column(values)
            elif not self._is_unchanged(rows, name, values):
                columns[name] = self._replace_column(rows, name, values)
        if has_new_index and not self._source.column_names.isdisjoint(columns):  # The rows may have been sorted.
            raise UnusableResult(_OTHER_INDEX)
        return pa.table(columns)

    def _given_index(self, rows: range) -> Any:
        import pandas

        return self._given.index if self._settings["input"] == "pandas" else pandas.RangeIndex(len(rows))

    def _may_count_from_zero(self, rows: range, series: Any) -> bool:
        """A new frame counts from 0, as the input would if it were the entire file and had no index of its own."""
        import pandas

        is_count = isinstance(self._given_index(rows), pandas.RangeIndex)
        return is_count and bool(series.index.equals(pandas.RangeIndex(len(rows))))

    def _given_column(self, rows: range, name: str) -> Any:
        """Return an input column as the function has got it, or None if it has not got it under that name."""
        picked = self._settings["picked"]
        if picked and {"name": name, "column": name} not in picked:
            return None
        if self._settings["input"] == "arrow":
            return select_rows(self._source.column(name), rows)
        return self._given[name] if name in self._given.columns else None

    def _is_unchanged(self, rows: range, name: str, values: Any) -> bool:
        """Compare in the function's library, whose conversions lose types, and in pandas also values."""
        given = self._given_column(rows, name)
        if is_instance(given, "pandas", "Series"):
            series = _as_series(values, given)
            return series is not None and _is_same_series(series, given, self._source.schema.field(name).type)
        if is_instance(given, "polars", "Series"):
            return is_instance(values, "polars", "Series") and bool(values.equals(given, check_dtypes=True))
        # Arrow's comparison overlooks the sign of zero, and a float loses nothing on its way back.
        is_comparable = given is not None and isinstance(values, pa.ChunkedArray) and not types.is_floating(given.type)
        return is_comparable and bool(values.equals(given))

    def _replace_column(self, rows: range, name: str, values: Any) -> pa.Array | pa.ChunkedArray:
        old, given = select_rows(self._source.column(name), rows), self._given_column(rows, name)
        series = _as_series(values, given) if is_instance(given, "pandas", "Series") else None
        if series is not None and (is_changed := _find_changed_floats(given, series)) is not None:
            column = replace_cells(old, is_changed.tolist(), pa.array(series.to_numpy()[is_changed], from_pandas=True))
            if column is not None:
                return column
        return fit(_to_column(values, old.type), old.type)


def _find_changed_floats(given: Any, series: Any) -> Any:
    """Return a mask of the cells that differ, or None unless given has floats, and series numbers of numpy.

    pandas' floats may be rounded integers, or stand for null, so the other cells must keep their value from Arrow.
    """
    if not str(given.dtype).startswith("float"):
        return None
    before, after = given.to_numpy(), series.to_numpy()
    if series.dtype == given.dtype:
        return before.view(f"i{before.itemsize}") != after.view(f"i{after.itemsize}")
    if str(series.dtype).startswith(("int", "uint")):
        return before.astype(object) != after.astype(object)  # numpy would round the integers too.
    return None


def _has_rounded_integers(array: pa.Array) -> bool:
    """Report whether pandas, which turns integers among nulls into floats, cannot hold all those of an array."""
    if types.is_struct(array.type):
        return any(map(_has_rounded_integers, array.flatten()))
    if is_list(array.type) or types.is_map(array.type):
        return _has_rounded_integers(as_list(array).flatten())
    if array.null_count and types.is_integer(array.type):
        try:
            array.cast(pa.float64())
        except pa.ArrowInvalid:
            return True
    return False


@cache
def _warn_of_rounding(name: str) -> None:
    print(
        f"pandas rounds the large integers of the column {name!r}, because it has nulls: "
        "to compute with them, set input: arrow or polars",
        file=sys.stderr,
    )


def _as_series(values: Any, given: Any) -> Any:
    """Return values with the index of a Series, or None if they are neither a Series nor a vector of numpy."""
    if is_instance(values, "pandas", "Series"):
        return values.set_axis(given.index)
    is_vector = is_instance(values, "numpy", "ndarray") and values.ndim == 1
    return type(given)(values, index=given.index) if is_vector else None


def _column_or_level(frame: Any, name: str) -> object:
    return frame.index.get_level_values(name) if name in frame.index.names else frame.get(name)


def _is_same_series(series: Any, given: Any, arrow_type: pa.DataType) -> bool:
    if series.dtype != given.dtype:
        return False
    if series.dtype != "object" or not types.is_nested(arrow_type):
        return bool(series.equals(given))
    try:  # pandas cannot compare cells that have arrays in them.
        return _pickled(series) == _pickled(given)
    except (pickle.PicklingError, AttributeError, *CONVERSION_ERRORS):
        return False


def _pickled(series: Any) -> bytes:
    file = io.BytesIO()
    pickler = pickle.Pickler(file, 5)
    pickler.fast = True  # Otherwise, the bytes depend on which objects are shared.
    pickler.dump(series.tolist())
    return file.getvalue()


def _columns_of(result: Any) -> dict[str, Any]:
    if isinstance(result, (pa.Table, pa.RecordBatch)):
        columns = list(zip(result.schema.names, result.columns))
    elif is_instance(result, "polars", "DataFrame"):
        columns = [(column.name, column) for column in result.get_columns()]
    elif isinstance(result, Mapping) or is_instance(result, "pandas", "DataFrame"):
        columns = [(str(name), values) for name, values in result.items()]
    else:
        raise UnusableResult(f"the function returned a {type(result).__name__}: return {_RESULT_TYPES}")
    for name, values in columns:
        if isinstance(values, (str, bytes, Mapping)) or not hasattr(values, "__len__"):
            raise UnusableResult(
                f"the function returned a {type(values).__name__} as the column {name!r}: return an array"
            )
    if len(by_name := dict(columns)) < len(columns):
        raise UnusableResult("the function returned two columns of the same name")
    return by_name


def _to_column(values: Any, hint: pa.DataType | None = None) -> pa.Array | pa.ChunkedArray:
    if isinstance(values, (pa.Array, pa.ChunkedArray)):
        return values
    if is_instance(values, "polars", "Series"):
        return values.to_arrow()
    if is_instance(values, "numpy", "ndarray") and values.ndim > 1:  # Each row of a matrix, such as an embedding.
        items = _to_column(values.reshape(-1, *values.shape[2:]))
        return pa.FixedSizeListArray.from_arrays(single_array(items), values.shape[1])
    is_pandas = is_instance(values, "pandas", "Series", "Index")
    if getattr(values, "dtype", "object") != "object":
        return pa.array(values, from_pandas=is_pandas)
    if is_pandas and hint is not None and types.is_map(hint):  # pandas has a map as a list of pairs.
        values = values.map(lambda cell: dict(cell) if isinstance(cell, list) else cell)
    cells = values.where(values.notna(), None).tolist() if is_pandas else list(values)
    return from_python(snapshot(cells), hint)
