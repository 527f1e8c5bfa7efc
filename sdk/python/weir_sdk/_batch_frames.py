"""Passes a batch to a function as columns, and splits the columns that it returns into a result for each document.

The libraries change some values, as when pandas turns integers among nulls into floats. A cell that comes back as the
function got it therefore gets the value of its document again, and stays absent if the document lacked the field.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any

from ._batch_order import SAME_ROWS
from ._buffers import is_same, rows_of, to_numpy
from ._codec import is_instance, to_list
from .worker import BadDocument

_MAX_EXACT_INTEGER = 1 << 53  # In a float.
_ABSENT = object()

Document = dict[str, Any]


def to_frame(library: str, documents: Sequence[Document]) -> Any:
    """Return the documents in the form that the key input names. A missing field is None."""
    names = dict.fromkeys(chain.from_iterable(documents))
    columns = {name: _to_column(library, name, [document.get(name) for document in documents]) for name in names}
    if library == "numpy":
        return columns
    if library == "pandas":
        import pandas

        return pandas.DataFrame(columns, pandas.RangeIndex(len(documents)))
    if library == "polars":
        import polars

        return polars.DataFrame(columns)
    import pyarrow

    return pyarrow.table(columns)


def _to_column(library: str, name: str, values: list[Any]) -> Any:
    if library == "numpy":
        return stack(values)
    if library == "pandas":
        import pandas

        is_inferred = not any(isinstance(value, (list, dict)) or hasattr(value, "shape") for value in values)
        if is_inferred and not _rounds_integers(values):
            return pandas.Series(values)
        return pandas.Series(_objects(values), dtype=object)
    from ._table_returned import to_array

    has_arrays = all(hasattr(value, "shape") for value in values)
    array = to_array(name, stack(values) if has_arrays else values, None)
    if library == "arrow":
        return array
    import polars

    return polars.Series(name, array)


def _rounds_integers(values: Sequence[object]) -> bool:
    """Report whether the values need floats, which would change one of them."""
    is_large = any(type(value) is int and abs(value) > _MAX_EXACT_INTEGER for value in values)
    return is_large and set(map(type, values)) != {int}


def stack(values: list[Any]) -> Any:
    """Return a numpy array with a row for each value. It holds objects unless all have one shape and kind of number."""
    import numpy

    if all(hasattr(value, "shape") for value in values):
        values = list(map(to_numpy, values))
        if len({(value.dtype, value.shape) for value in values}) == 1:
            return numpy.stack(values)
        return _objects(values)
    items, shape = values, [len(values)]
    while (classes := set(map(type, items))) == {list} and len(set(map(len, items))) == 1:
        shape.append(len(items[0]))
        items = list(chain.from_iterable(items))
    is_floats = all(each is int or issubclass(each, float) for each in classes)
    if classes == {bool}:
        return numpy.array(items, bool).reshape(shape)
    if classes == {int} and min(items) >= -(1 << 63) and max(items) < 1 << 63:
        return numpy.array(items, "int64").reshape(shape)
    if is_floats and classes != {int} and not (int in classes and _rounds_integers(items)):
        return numpy.array(items, "float64").reshape(shape)
    return _objects(values)


def _objects(values: list[Any]) -> Any:
    import numpy

    array = numpy.empty(len(values), object)
    for index, value in enumerate(values):  # An assignment of all would broadcast arrays and lists.
        array[index] = value
    return array


def is_frame(value: object) -> bool:
    """Report whether a result has columns, and is not a list with an item for each document."""
    libraries = ("pandas", "polars", "pyarrow")
    table_classes = ("DataFrame", "LazyFrame", "Table", "RecordBatch")
    return isinstance(value, Mapping) or any(is_instance(value, library, *table_classes) for library in libraries)


def to_documents(library: str, frame: Any, originals: Sequence[Document]) -> list[Document]:
    """Return a document for each row of a result, given those from which the function's argument was made."""
    if is_instance(frame, "polars", "LazyFrame"):
        frame = frame.collect()
    if is_instance(frame, "polars", "DataFrame"):
        frame = frame.to_arrow()
    is_arrow = is_instance(frame, "pyarrow", "Table", "RecordBatch")
    documents: list[Document] = [{} for _ in originals]
    given_names = set(chain.from_iterable(originals))
    for name, column in zip(frame.column_names, frame.columns) if is_arrow else frame.items():
        cells = _cells_of(name, column)
        if len(cells) != len(originals):
            raise BadDocument(f"the function returned {len(cells)} rows for {len(originals)}: {SAME_ROWS}")
        if name in given_names:
            given = _cells_of(name, _to_column(library, name, [original.get(name) for original in originals]))
            cells = [
                original.get(name, _ABSENT) if is_same(cell, before) else cell
                for cell, before, original in zip(cells, given, originals)
            ]
        for document, cell in zip(documents, cells):
            if cell is not _ABSENT:
                document[name] = cell
    return documents


def _cells_of(name: object, column: Any) -> list[Any]:
    if is_instance(column, "pandas", "Series"):
        if list(column.index) != list(range(len(column))):
            raise BadDocument(f"the function returned another pandas index than it got: {SAME_ROWS}")
        return [None if is_null else cell for cell, is_null in zip(column.tolist(), column.isna().tolist())]
    if is_instance(column, "polars", "Series"):
        column = column.to_arrow()
    if is_instance(column, "pyarrow", "Array", "ChunkedArray"):
        from ._table_values import to_matrix, to_python

        matrix = to_matrix(column)
        return to_python(column) if matrix is None or matrix.ndim == 1 else list(matrix)
    if (cells := rows_of(column) or to_list(column)) is None:
        raise BadDocument(f"the function returned a {type(column).__name__} as the column {name!r}: return an array")
    return cells
