"""Converts what a function has returned for a frame into a table, in the same way with and without output: merge.

A column is written in the type in which it was returned. The libraries have fewer types than Arrow, though. A column
that comes back in the dtype in which the function got it therefore has its original type, and its unchanged cells have
their original values.
"""

from __future__ import annotations

import io
import json
import operator
import pickle
from collections.abc import Mapping
from typing import Any

import pyarrow as pa
from pyarrow import types

from ._buffers import to_numpy
from ._codec import is_instance
from ._table_columns import (
    Column,
    UnusableResult,
    columns_of,
    fit,
    like,
    no_common_type,
    replace_cells,
    single_array,
    table_of,
)
from ._table_given import Given, is_row_count, items_of
from ._table_values import CONVERSION_ERRORS, from_python, snapshot

_SAME_ROWS = "with output: merge, it must return the same rows in the same order"


def to_table(result: Any, given: Given, copied: set[str] | None) -> pa.Table:
    """Return the columns of a result. With output: merge, copied names those that weir has already, if unchanged."""
    is_whole_frame = copied is None and is_instance(result, "pandas", "DataFrame")
    items, schema = _pandas_items(result, given) if is_whole_frame else (_checked(items_of(result)), None)
    lengths = {len(values.values if isinstance(values, Column) else values) for values in items.values()}
    if copied is not None and (others := lengths - {len(given.frame)}):
        raise UnusableResult(f"the function returned {min(others)} rows for {len(given.frame)}: {_SAME_ROWS}")
    if len(lengths) > 1:
        raise UnusableResult(f"the function returned columns of {min(lengths)} and of {max(lengths)} rows")
    changed = {
        name: values
        for name, values in items.items()
        if copied is None or name not in copied or not _is_unchanged(given, name, values)
    }
    if copied is not None:
        _check_indexes(given, items, changes_input=not copied.isdisjoint(changed))
    columns = [_convert(given, name, values) for name, values in changed.items()]
    if copied is not None:
        _check_order(given, [name for name in items if name in copied], columns)
    if isinstance(result, (pa.Table, pa.RecordBatch)):
        return table_of(columns, result.schema.metadata)
    retyped = {name: values for name, values in changed.items() if not _keeps_dtype(given, name, values)}
    index_names = list(items)[len(result.columns) :] if is_whole_frame else []
    schema = schema if is_whole_frame else _pandas_schema(retyped)
    return table_of(columns, None if schema is None else _pandas_metadata(schema, {*retyped, *index_names}))


def _checked(items: list[tuple[str, Any]]) -> dict[str, Any]:
    for name, values in items:
        if isinstance(values, (str, bytes, Mapping)) or not hasattr(values, "__len__"):
            raise UnusableResult(
                f"the function returned a {type(values).__name__} as the column {name!r}: return an array"
            )
    if len(by_name := dict(items)) < len(items):
        raise UnusableResult("the function returned two columns of the same name")
    return by_name


def _pandas_items(frame: Any, given: Given) -> tuple[dict[str, Any], pa.Schema]:
    """Return the columns of a DataFrame followed by its index, as to_parquet names and describes them."""
    columns, index = list(_checked(items_of(frame)).values()), frame.index
    keeps_index = given.labels is not None or not is_row_count(index)
    is_new = not is_row_count(index) or is_instance(index, "pandas", "RangeIndex")
    if given.labels is not None and not is_new and (positions := given.positions_of(index)) is not None:
        index = given.labels[positions]
    if keeps_index:
        columns += map(index.get_level_values, range(index.nlevels))
    schema = pa.Table.from_pandas(frame.iloc[:0], preserve_index=keeps_index, nthreads=1).schema
    return dict(zip(schema.names, columns)), schema


def _pandas_schema(items: dict[str, Any]) -> pa.Schema | None:
    """Return the schema that to_parquet would write for the columns that are arrays of pandas, if there are any."""
    dtypes = {name: values.dtype for name, values in items.items() if _is_of_pandas(values)}
    if not dtypes:
        return None
    import pandas

    empty = pandas.DataFrame({name: pandas.Series([], dtype=dtype) for name, dtype in dtypes.items()})
    return pa.Table.from_pandas(empty, preserve_index=False, nthreads=1).schema


def _is_of_pandas(values: object) -> bool:
    return is_instance(values, "pandas", "Series", "Index") or is_instance(
        values, "pandas.api.extensions", "ExtensionArray"
    )


def _pandas_metadata(schema: pa.Schema, names: set[str]) -> dict[bytes, bytes]:
    """Return what pandas needs to restore the dtypes of the named columns. The others keep the input's entries."""
    described = json.loads(schema.metadata[b"pandas"])
    described["columns"] = [
        entry | {"pandas_type": "object"} if entry["pandas_type"] == "empty" else entry  # It was made without rows.
        for entry in described["columns"]
        if entry["field_name"] in names
    ]
    return {b"pandas": json.dumps(described).encode()}


def _check_indexes(given: Given, items: dict[str, Any], changes_input: bool) -> None:
    """A merge goes by position. A new Series counts from 0, but so does a frame that was sorted with ignore_index."""
    for values in items.values():
        if is_instance(values, "pandas", "Series"):
            import pandas

            count = pandas.RangeIndex(len(given.frame))
            own = given.frame.index if given.is_pandas else count
            may_count = own.dtype.kind in "iu" and not changes_input
            if not values.index.equals(own) and not (may_count and values.index.equals(count)):
                raise UnusableResult(f"the function returned another pandas index than it got: {_SAME_ROWS}")


def _check_order(given: Given, names: list[str], changed: list[Column]) -> None:
    """Reject a result whose columns of the input have the same rows in another order, as after a sort or a join."""
    moved = {}
    for field, values in changed:
        original = given.original(field.name) if field.name in names else None
        if original and _is_sortable(original.field.type):
            before = _plain(original.values)
            after = _plain(fit(_plain(values), before.type))
            if before.type != after.type:
                return
            if not before.equals(after):
                moved[field.name] = after
                if not before.sort().equals(after.sort()):
                    return
    if not moved or all(types.is_boolean(values.type) for values in moved.values()):  # A flag may have been negated.
        return
    originals = {name: given.original(name) for name in names}
    rows = {name: _plain(old.values) for name, old in originals.items() if old and _is_sortable(old.field.type)}
    keys = [(str(index), "ascending") for index in range(len(rows))]  # A name with a dot would be taken for a path.
    old_rows, new_rows = (
        pa.table(list(columns.values()), [key for key, _ in keys]).sort_by(keys) for columns in (rows, rows | moved)
    )
    if old_rows.equals(new_rows):
        raise UnusableResult(f"the function returned the values of {min(moved)!r} in another order: {_SAME_ROWS}")


def _is_sortable(arrow_type: pa.DataType) -> bool:
    if types.is_dictionary(arrow_type):
        return _is_sortable(arrow_type.value_type)
    kinds = (types.is_integer, types.is_float32, types.is_float64, types.is_boolean, types.is_timestamp, types.is_date)
    return any(is_kind(arrow_type) for is_kind in (*kinds, types.is_string, types.is_large_string))


def _plain(values: pa.Array | pa.ChunkedArray) -> pa.ChunkedArray:
    if types.is_dictionary(values.type):
        values = values.cast(values.type.value_type)
    return values if isinstance(values, pa.ChunkedArray) else pa.chunked_array([values])


def _keeps_dtype(given: Given, name: str, values: Any) -> bool:
    """Report whether a column comes back under its name in the type of its library in which the function got it."""
    before = given.columns.get(name)
    if before is None:
        return False
    if isinstance(before, Column):
        return bool(getattr(values.values if isinstance(values, Column) else values, "type", None) == before.field.type)
    is_comparable = is_instance(values, "polars", "Series") != given.is_pandas and hasattr(values, "dtype")
    return is_comparable and bool(before.dtype == values.dtype)


def _is_unchanged(given: Given, name: str, values: Any) -> bool:
    """Compare in the function's library, whose conversions lose types, and in pandas also values."""
    if not _keeps_dtype(given, name, values):
        return False
    before = given.columns[name]
    if given.is_pandas:
        cells = values.array if is_instance(values, "pandas", "Series") else values
        return values.ndim == 1 and _is_same_series(type(before)(cells, before.index, before.dtype), before)
    if not isinstance(before, Column):
        return bool(values.equals(before))
    if isinstance(values, Column) and not values.field.equals(before.field, check_metadata=True):
        return False
    # Arrow's comparison overlooks the sign of zero, and a float loses nothing on its way back.
    after = values.values if isinstance(values, Column) else values
    return isinstance(after, pa.ChunkedArray) and not types.is_floating(after.type) and after.equals(before.values)


def _convert(given: Given, name: str, values: Any) -> Column:
    if isinstance(values, Column):
        return values
    original = given.original(name) if _keeps_dtype(given, name, values) else None
    is_series = is_instance(values, "pandas", "Series")
    if original and is_series and (restored := _restore_cells(given, name, values, original.values)) is not None:
        return Column(original.field, restored)
    if is_instance(values, "polars", "Series"):
        (column,) = columns_of(values.to_frame(name).to_arrow())
    else:
        array = to_array(name, values, original and original.field.type)
        column = Column(pa.field(name, array.type), array)
    if original and (fitted := like(column.values, original.values)) is not None:
        return Column(original.field, fitted)
    return column


def _restore_cells(given: Given, name: str, series: Any, original: pa.ChunkedArray) -> pa.ChunkedArray | None:
    """Return a Series with the original's values in its unchanged cells, or None if those are unknown."""
    if (sources := given.sources_of(name, series)) is None:
        return None
    before, original = given.columns[name].iloc[sources], original.take(pa.array(sources, pa.int64()))
    if _is_same_series(series.set_axis(before.index), before):
        return original
    if str(series.dtype).startswith("float"):  # pandas' floats may be integers, or stand for null.
        bits = f"i{series.dtype.itemsize}"
        is_changed = (before.to_numpy().view(bits) != series.to_numpy().view(bits)).tolist()
    elif types.is_nested(original.type):  # So may those within cells.
        is_changed = [not _is_same_object(cell, old) for cell, old in zip(series, before)]
    else:
        return None
    return replace_cells(original, is_changed, single_array(to_array(name, series.iloc[is_changed], original.type)))


def _is_same_series(series: Any, given: Any) -> bool:
    if series.dtype != "object":
        return bool(series.equals(given))
    cells, old_cells = series.tolist(), given.tolist()
    return all(map(operator.is_, cells, old_cells)) or _is_same_object(cells, old_cells)


def _is_same_object(value: object, old: object) -> bool:
    """pandas cannot compare cells that have arrays in them, and takes 1 for True."""
    try:
        return _pickled(value) == _pickled(old)
    except (pickle.PicklingError, AttributeError, *CONVERSION_ERRORS):
        return False


def _pickled(value: object) -> bytes:
    file = io.BytesIO()
    pickler = pickle.Pickler(file, 5)
    pickler.fast = True  # Otherwise, the bytes depend on which objects are shared.
    pickler.dump(value)
    return file.getvalue()


def to_array(name: str, values: Any, hint: pa.DataType | None) -> pa.Array | pa.ChunkedArray:
    """Return any column as an array of Arrow. hint is that of from_python."""
    if isinstance(values, (pa.Array, pa.ChunkedArray)):
        return values
    values = to_numpy(values)
    if is_instance(values, "numpy", "ndarray") and values.ndim > 1:  # Each row of a matrix, such as an embedding.
        items = to_array(name, values.reshape(len(values) * values.shape[1], *values.shape[2:]), None)
        return pa.FixedSizeListArray.from_arrays(single_array(items), values.shape[1])
    is_pandas = is_instance(values, "pandas", "Series", "Index")
    if getattr(values, "dtype", "object") != "object":
        return pa.array(values, from_pandas=is_pandas)
    if is_pandas and hint is not None and types.is_map(hint):  # pandas has a map as a list of pairs.
        values = values.map(lambda cell: dict(cell) if isinstance(cell, list) else cell)
    cells = snapshot(values.where(values.notna(), None).tolist() if is_pandas else list(values))
    try:
        return from_python(cells, hint)
    except CONVERSION_ERRORS as error:
        for cell in cells:  # A cell that no column holds fails the call, so that its row is found.
            from_python([cell], hint)
        raise no_common_type(name, error) from None
