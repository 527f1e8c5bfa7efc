"""Passes the rows of a slice to a function as dicts, and builds a table of its results."""

from __future__ import annotations

import gc
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, compress
from operator import length_hint
from typing import Any

import pyarrow as pa
from pyarrow import types

from ._calls import batch_items, changes_of
from ._settings import TableSettings
from ._table_columns import Column, UnusableResult, no_common_type, replace_cells, table_of
from ._table_results import LARGE_RESULT_BYTES, Result
from ._table_slices import Slice, select_rows
from ._table_values import CONVERSION_ERRORS, SIMPLE_TYPES, NanosecondsError, from_python, snapshot, to_dicts, to_python
from .worker import BadDocument

# Python's values take many times the memory of Arrow's, so only a part of a slice is converted at a time. A part
# is still large enough that few of its calls wait for the slowest, and that its fixed costs do not matter.
_MAX_PART_ROWS = 8192
_MIN_PART_ROWS = 512
_PART_BYTES = 2 << 20

_ABSENT: Any = object()  # Stands for a column that a result lacks, and for a document that has been used.

Row = dict[str, Any]


def row_parts(source: Slice, settings: TableSettings, first_row: int) -> Iterable[RowPart]:
    """Divide a slice from a row on into parts, each of which has whole batches."""
    table, batch = source.visible(), max(settings["batch"], 1)
    rows = _PART_BYTES * len(table) // max(table.nbytes, 1)
    rows = max(min(rows, _MAX_PART_ROWS), _MIN_PART_ROWS, 4 * settings["concurrency"])
    rows = max(rows // batch, 1) * batch
    for start in range(first_row, len(table), rows):
        yield RowPart(source, table, range(start, min(start + rows, len(table))), settings)


class RowPart:
    """The rows of a slice that are Python values at the same time. See Part for the methods."""

    limits_bad_rows = False

    def __init__(self, source: Slice, visible: pa.Table, rows: range, settings: TableSettings) -> None:
        self._source = source
        self._visible = select_rows(visible, rows)
        self._rows = rows
        self._settings = settings
        self._start, self._is_batched, self._under = rows.start, settings["batch"] > 0, settings["under"]
        # The argument for each row, or the error of its conversion. A function may change it, so it is used only once.
        self._documents: list[Any] = [_ABSENT] * len(rows)
        # The arguments after their use, and as they were before it, which only a merge of their changes needs.
        self._arguments: list[Any] = [_ABSENT] * len(rows)
        self._originals: list[Any] = []
        # For each row: None if it has no output, or else a Row, or a list of them.
        self._outputs: list[Any] = [None] * len(rows)
        self._held_bytes = 0  # Of the outputs.
        self._untaken = rows  # The rows whose outputs are not in a result yet.
        self.is_full = False

    def calls(self) -> list[range]:
        start, stop, size = self._rows.start, self._rows.stop, max(self._settings["batch"], 1)
        return list(map(range, range(start, stop, size), chain(range(start + size, stop, size), [stop])))

    def prepare(self, calls: Sequence[range]) -> None:
        if sum(map(len, calls)) == len(self._rows):
            with _without_collections():
                self._documents = self._convert(self._visible)
            self._arguments = self._documents.copy()
            return
        indexes = [row - self._start for rows in calls for row in rows]
        for index, document in zip(indexes, self._convert(select_rows(self._visible, indexes))):
            self._documents[index] = self._arguments[index] = document

    def _convert(self, table: pa.Table) -> list[Any]:
        columns = []
        for name, column in zip(table.column_names, table.columns):
            try:
                columns.append(to_python(column))
            except NanosecondsError as error:
                raise UnusableResult(f"the column {name!r} {error}, or omit it with body") from None
            except CONVERSION_ERRORS as error:
                if len(table) == 1:
                    return [BadDocument(f"Python cannot hold the value of {name!r} ({error}): omit it with body")]
                half = len(table) // 2
                return self._convert(table.slice(0, half)) + self._convert(table.slice(half))
        return columns[0] if self._settings["picks_value"] else to_dicts(table.column_names, columns)

    def argument(self, rows: range) -> object:
        index = rows.start - self._start
        document = self._documents[index]
        if type(document) is dict and not self._is_batched:  # The most frequent case needs no further call.
            self._documents[index] = _ABSENT
            return document
        if document is _ABSENT:  # The rows were in a batch that has failed.
            self.prepare([rows])
        if self._is_batched:
            return [self._take_document(row - self._start) for row in rows]
        return self._take_document(index)

    def _take_document(self, index: int) -> object:
        document, self._documents[index] = self._documents[index], _ABSENT
        if type(document) is BadDocument:
            raise document
        return document

    def capture(self, result: object) -> object:
        if result is None or type(result).__name__ == "WeirDrop":
            return result
        try:
            row = snapshot({self._under: result} if self._under else result)
        except (*CONVERSION_ERRORS, RecursionError) as error:
            raise BadDocument(f"the result cannot be encoded: {error}") from None
        if type(row) is not dict:
            raise BadDocument(f"with records: table, a result must be a dict, not {type(result).__name__}")
        return row

    def accept(self, rows: range, result: object) -> None:
        if self._is_batched:
            self.accept_generated(rows, list(map(self.capture, batch_items(result))))
        elif type(result) is dict and not self._under and SIMPLE_TYPES.issuperset(map(type, result.values())):
            self._outputs[rows.start - self._start] = result.copy()  # What the next case does, without its calls.
            self._hold(sum(map(length_hint, result.values())))
        else:
            self._store(rows, [self._outputs_of(self.capture(result), rows.start - self._start)])

    def _store(self, rows: range, outputs: list[Any]) -> None:
        self._outputs[rows.start - self._start : rows.stop - self._start] = outputs
        self._hold(sum(map(_size_of, outputs)))

    def _hold(self, size: int) -> None:
        self._held_bytes += size
        self.is_full = self._held_bytes >= LARGE_RESULT_BYTES

    def accept_generated(self, rows: range, results: list[object]) -> None:
        index = rows.start - self._start
        if self._is_batched:
            if len(results) != len(rows):
                raise ValueError(f"the function returned {len(results)} results for a batch of {len(rows)}")
            self._store(rows, list(map(self._outputs_of, results, range(index, index + len(rows)))))
        elif outputs := [result for result in results if type(result) is dict]:
            self._store(rows, [outputs])
        elif all(result is None for result in results):
            self._store(rows, [self._outputs_of(None, index)])

    def _outputs_of(self, result: object, index: int) -> Row | None:
        if result is None and self._settings["merges"]:
            self._originals = self._originals or self._convert(self._visible)
            result = self.capture(changes_of(self._arguments[index], self._originals[index])) or {}
        return result if type(result) is dict else None

    def take_results(self, stop: int | None, bad_rows: dict[int, BaseException]) -> list[Result]:
        """A result ends at a row that depends only on the outputs, so a repeated slice gives the same records."""
        results, size = [], 0
        for row in range(self._untaken.start, self._rows.stop if stop is None else stop) if self.is_full else ():
            if (size := size + _size_of(self._outputs[row - self._start])) >= LARGE_RESULT_BYTES:
                results += self._take(range(self._untaken.start, row + 1), bad_rows)
                self._hold(-size)
                size = 0
        return results + self._take(self._untaken, bad_rows) if stop is None else results

    def _take(self, rows: range, bad_rows: dict[int, BaseException]) -> list[Result]:
        results, indexes = self._results_of(rows, bad_rows), slice(rows.start - self._start, rows.stop - self._start)
        self._outputs[indexes] = self._arguments[indexes] = [None] * len(rows)
        self._untaken = range(rows.stop, self._rows.stop)
        return results

    def _results_of(self, rows: range, bad_rows: dict[int, BaseException]) -> list[Result]:
        sources, outputs = self._flatten_outputs(rows)
        if not outputs:
            return []
        columns = []
        for name in dict.fromkeys(chain.from_iterable(outputs)):
            values = [output.get(name, _ABSENT) for output in outputs]
            try:
                if (column := self._build_column(name, values, sources)) is not None:
                    columns.append(Column(self._field_for(name, column.type), column))
            except CONVERSION_ERRORS as error:
                if not self._reject_unencodable(name, sources, values, bad_rows):
                    raise no_common_type(name, error) from None
                return self._results_of(rows, bad_rows)
        if not columns and not self._settings["merges"]:
            raise UnusableResult("the results have no columns: return None for a row that has no output")
        return [Result(table_of(columns, None), sources)]

    def _field_for(self, name: str, arrow_type: pa.DataType) -> pa.Field:
        return self._source.schema.field(name) if name in self._source.column_names else pa.field(name, arrow_type)

    def _flatten_outputs(self, rows: range) -> tuple[Sequence[int], list[Row]]:
        """Return the outputs of some rows, and the index of the row from which each one comes."""
        by_row = self._outputs[rows.start - self._start : rows.stop - self._start]
        if set(map(type, by_row)) == {dict}:
            return rows, by_row
        sources, outputs = [], []
        for index, output in enumerate(by_row, rows.start):
            for row in output if type(output) is list else [] if output is None else [output]:
                sources.append(index)
                outputs.append(row)
        return sources, outputs

    def _build_column(self, name: object, values: list[Any], sources: Sequence[int]) -> Any:
        """Return None for a column that weir copies. An unchanged cell keeps its exact value from Arrow."""
        if not isinstance(name, str):
            raise TypeError("its name is not a str")
        merges = self._settings["merges"]
        if name not in self._source.column_names:
            return from_python(_fill_absent(values))
        old = select_rows(self._source.column(name), sources)
        try:
            old_values = to_python(old)
        except CONVERSION_ERRORS:  # The function cannot have seen this column.
            old_values = [_ABSENT] * len(old)
        if not merges:
            values = _fill_absent(values)
        is_changed = _find_changes(values, old_values, old.type)
        if merges and not any(is_changed):
            return None
        changed = from_python(list(compress(values, is_changed)), old.type)
        if _has_zone(old.type) and _has_zone(changed.type) and set(compress(is_changed, old_values)) == {True}:
            old = old.cast(pa.timestamp(old.type.unit, changed.type.tz))  # Each value in the old zone was replaced.
        is_retyped = types.is_floating(changed.type) and types.is_integer(old.type)  # even if the floats are whole
        if not is_retyped and (column := replace_cells(old, is_changed, changed)) is not None:
            return column
        return from_python([was if value is _ABSENT else value for value, was in zip(values, old_values)], old.type)

    def _reject_unencodable(
        self, name: object, sources: Sequence[int], values: list[Any], bad_rows: dict[int, BaseException]
    ) -> bool:
        """Fail the rows whose value no column can hold, and report whether there were any."""
        count_before = len(bad_rows)
        for row, value in zip(sources, values):
            try:
                if value is not _ABSENT:
                    pa.field(name, from_python([value]).type)
            except CONVERSION_ERRORS as error:
                self._outputs[row - self._start] = None
                bad_rows[row] = BadDocument(f"the result cannot be encoded: {error}, at .{name}")
        return len(bad_rows) > count_before


@contextmanager
def _without_collections() -> Iterator[None]:
    """New rows are no garbage, and searching them for some would take a fifth of the time of their conversion."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _size_of(value: Any) -> int:
    """Return roughly how many bytes the texts, bytes and arrays in a snapshot have."""
    if type(value) is dict:
        value = value.values()
    elif type(value) is not list:
        return int(getattr(value, "nbytes", 0)) or length_hint(value)
    elif value and type(value[0]) in (int, float):
        return 8 * len(value)
    return sum(map(length_hint if SIMPLE_TYPES.issuperset(map(type, value)) else _size_of, value))


def _fill_absent(values: list[Any]) -> list[Any]:
    return [None if value is _ABSENT else value for value in values]


def _find_changes(values: list[Any], old_values: list[Any], arrow_type: pa.DataType) -> list[bool]:
    if types.is_floating(arrow_type):  # == overlooks the sign of zero, and a float loses nothing on its way back.
        return [value is not _ABSENT for value in values]
    is_same = _is_same_instant if _has_zone(arrow_type) else _is_same
    return [value is not _ABSENT and not is_same(value, old) for value, old in zip(values, old_values)]


def _has_zone(arrow_type: pa.DataType) -> bool:
    return bool(types.is_timestamp(arrow_type) and arrow_type.tz)


def _is_same_instant(value: Any, old: Any) -> bool:
    """== overlooks the time zone, and within one zone which of two equal times of a repeated hour is meant."""
    if value is old or not _is_same(value, old):
        return value is old
    is_same_zone = value.tzinfo is old.tzinfo or str(value.tzinfo) == str(old.tzinfo)
    return is_same_zone and value.utcoffset() == old.utcoffset()


def _is_same(value: object, old: object) -> bool:
    try:
        return type(value) is type(old) and value == old
    except ValueError:  # A list has an array of numpy, whose comparison is no bool.
        return False
