"""Puts a function's columns into a table, without changing any value or, where possible, any type."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from itertools import count
from typing import NamedTuple

import pyarrow as pa
from pyarrow import types

from ._table_values import CONVERSION_ERRORS, as_list, is_list

_TEXT_TYPES = ("string", "large_string", "string_view")
_BINARY_TYPES = ("binary", "large_binary", "binary_view", "fixed_size_binary")


class UnusableResult(Exception):
    """The function returns what no table can hold, and no single row is at fault. This stops the run."""


def no_common_type(name: object, error: Exception) -> UnusableResult:
    """Return the error for a column whose values a table could hold only separately."""
    return UnusableResult(
        f"no type fits the column {name!r} of the results: {error}: "
        "make the function return one type, such as str, which columns on the sink can then convert"
    )


class Column(NamedTuple):
    """A column with its field, whose metadata can be a part of its type, as the categories of polars' Enum are."""

    field: pa.Field
    values: pa.Array | pa.ChunkedArray


def columns_of(table: pa.Table | pa.RecordBatch) -> list[Column]:
    """Return the columns of a table."""
    return list(map(Column, table.schema, table.columns))


def table_of(columns: Iterable[Column], metadata: dict[bytes, bytes] | None) -> pa.Table:
    """Return a table of columns. Each field takes the type of its values, and is nullable if they need that."""
    fields, arrays = [], []
    for field, values in columns:
        field = field if field.type == values.type else pa.field(field.name, values.type)
        fields.append(field.with_nullable(field.nullable or values.null_count > 0))
        arrays.append(values)
    return pa.Table.from_arrays(arrays, schema=pa.schema(fields, metadata))


def single_array(column: pa.Array | pa.ChunkedArray) -> pa.Array:
    """Return a column in one piece."""
    if not isinstance(column, pa.ChunkedArray):
        return column
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def fit(column: pa.Array | pa.ChunkedArray, wanted: pa.DataType) -> pa.Array | pa.ChunkedArray:
    """Return the column with the wanted type if that holds all its values exactly, and otherwise unchanged."""
    if column.type == wanted:
        return column
    if column.null_count == len(column):
        return pa.nulls(len(column), wanted)
    try:
        return _convert(single_array(column), wanted)
    except CONVERSION_ERRORS:
        return column


def _convert(array: pa.Array, wanted: pa.DataType) -> pa.Array:
    """Raise one of CONVERSION_ERRORS unless the values are of the wanted kind, and stay exact."""
    if array.type == wanted:
        return array
    if array.null_count == len(array):
        return pa.nulls(len(array), wanted)
    if isinstance(wanted, pa.BaseExtensionType):
        storage = _convert(array, wanted.storage_type)
        if wanted.extension_name == "arrow.json":
            for text in storage.drop_null().to_pylist():
                json.loads(text)
        return pa.ExtensionArray.from_storage(wanted, storage)
    if types.is_dictionary(wanted):
        if wanted.ordered and not types.is_dictionary(array.type):
            raise TypeError("the values have no order")
        encoded = array if types.is_dictionary(array.type) else array.dictionary_encode()
        indexes, values = encoded.indices.cast(wanted.index_type), _convert(encoded.dictionary, wanted.value_type)
        return pa.DictionaryArray.from_arrays(indexes, values, ordered=wanted.ordered)
    if types.is_dictionary(array.type):
        return _convert(array.dictionary_decode(), wanted)
    if types.is_nested(wanted):
        _check_children(array, wanted)
        return array.cast(wanted)
    return _convert_scalars(array, wanted)


def _check_children(array: pa.Array, wanted: pa.DataType) -> None:
    """Arrow's cast of a nested type would drop fields, round floats, and turn numbers into text."""
    fields = [wanted.field(index) for index in range(wanted.num_fields)]
    if types.is_struct(wanted) and types.is_struct(array.type):
        if [field.name for field in array.type] != [field.name for field in fields]:
            raise TypeError("the fields differ")
        children = array.drop_null().flatten()
    elif is_list(wanted) and is_list(array.type):
        children = [array.flatten()]
    elif types.is_map(wanted) and types.is_map(array.type):
        children, fields = as_list(array).flatten().flatten(), [wanted.key_field, wanted.item_field]
    else:
        raise TypeError("the kinds differ")
    for child, field in zip(children, fields):
        if child.null_count and not field.nullable:
            raise TypeError("a required field is null")
        _convert(child, field.type)


def _convert_scalars(array: pa.Array, wanted: pa.DataType) -> pa.Array:
    if types.is_integer(array.type) and types.is_decimal(wanted):
        array = array.cast(pa.decimal128(38, 0))  # A direct cast needs space for any integer of the type.
    if _kind_of(array.type) != _kind_of(wanted):
        raise TypeError("the kinds differ")
    converted = array.cast(wanted)  # Arrow rejects every loss, except for the rounding of a float.
    if types.is_floating(wanted):
        import pyarrow.compute as pc

        before, after = array.cast(pa.float64()), converted.cast(pa.float64())
        if not pc.all(pc.or_(pc.equal(before, after), pc.is_nan(before))).as_py():
            raise ValueError("a value would be rounded")
    return converted


def _kind_of(arrow_type: pa.DataType) -> str:
    """Return a name that is equal for types whose values mean the same."""
    if types.is_integer(arrow_type) or types.is_floating(arrow_type):
        return "number"
    if types.is_timestamp(arrow_type):
        return "instant" if arrow_type.tz else "local timestamp"
    name = str(arrow_type).partition("[")[0].partition("(")[0]
    return "text" if name in _TEXT_TYPES else "binary" if name in _BINARY_TYPES else name.rstrip("0123456789")


def like(values: pa.Array | pa.ChunkedArray, old: pa.ChunkedArray) -> pa.Array | None:
    """Return values with the type of old, and its categories if those have an order, or None if they do not fit."""
    values = single_array(values)
    if types.is_dictionary(old.type) and old.type.ordered and values.null_count < len(values):
        categories = single_array(old).dictionary
        if (indexes := _find_categories(values, categories)) is None:
            return None
        values = pa.DictionaryArray.from_arrays(indexes, categories, ordered=True)
    return fitted if (fitted := fit(values, old.type)).type == old.type else None


def replace_cells(old: pa.ChunkedArray, is_changed: Sequence[bool], changed: pa.Array) -> pa.ChunkedArray | None:
    """Return old with its changed cells replaced, in order, or None if the new values do not fit its type."""
    if not len(changed):
        return old
    if (changed := like(changed, old)) is None:
        return None
    if len(changed) == len(old):
        return pa.chunked_array([changed])
    new_indexes = count(len(old))
    sources = [next(new_indexes) if is_new else index for index, is_new in enumerate(is_changed)]
    try:
        return pa.chunked_array([*old.chunks, changed]).take(sources)
    except CONVERSION_ERRORS:  # A dictionary has outgrown its indexes.
        return None


def _find_categories(values: pa.Array, categories: pa.Array) -> pa.Array | None:
    index_of = {category: index for index, category in enumerate(categories.to_pylist())}
    try:
        return pa.array([None if value is None else index_of[value] for value in values.to_pylist()], pa.int32())
    except (KeyError, TypeError):
        return None


def concatenate(tables: list[pa.Table]) -> pa.Table | None:
    """Return the rows of all tables, or None if no schema holds them exactly. A missing column is null."""
    if all(table.schema.equals(tables[0].schema, check_metadata=True) for table in tables):
        return pa.concat_tables(tables)
    if any(map(_has_metadata, tables)):  # Only weir knows how to merge that.
        return None
    with_values = {field.name for table in tables for field, values in columns_of(table) if _has_values(values)}
    try:
        typed = [
            pa.schema(
                field for field, values in columns_of(table) if _has_values(values) or field.name not in with_values
            )
            for table in tables
        ]
        schema = pa.unify_schemas(typed, promote_options="permissive")
        return pa.concat_tables([_conform(table, schema) for table in tables], promote_options="default")
    except CONVERSION_ERRORS:
        return None


def _has_metadata(table: pa.Table) -> bool:
    return bool(table.schema.metadata) or any(field.metadata for field in table.schema)


def _has_values(values: pa.ChunkedArray) -> bool:
    return bool(values.null_count < len(values))


def _conform(table: pa.Table, schema: pa.Schema) -> pa.Table:
    fitted = [Column(field, fit(values, schema.field(field.name).type)) for field, values in columns_of(table)]
    return table_of(fitted, None)
