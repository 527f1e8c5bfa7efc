"""Passes a slice to a function as a table of pyarrow, pandas or polars, or as a dict of numpy's arrays."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ._buffers import is_same
from ._codec import is_instance
from ._settings import TableSettings
from ._table_columns import Column, UnusableResult
from ._table_given import RESULT_TYPES, Given, has_rounded_integers, is_row_count, to_exact_pandas
from ._table_results import Result
from ._table_returned import to_table
from ._table_slices import Slice, select_rows
from ._table_values import CONVERSION_ERRORS, to_matrix, to_python


class FramePart:
    """An entire slice, for a function with the key input. See Part for the methods."""

    limits_bad_rows = True
    is_full = False  # One call makes all results.

    def __init__(self, source: Slice, settings: TableSettings) -> None:
        self._source = source
        self._settings = settings
        self._picked = {each["name"]: each["column"] for each in settings["picked"] or []}
        self._results: dict[int, Result] = {}  # By the first row of the call.
        self._frame: Any = None  # The slice in pandas or polars. The function gets only copies of it.
        self._given: Given  # Describes the current call. Calls for one slice never overlap.
        self._argument: Any = None  # The copy that the current call has got, unless its table cannot be changed.
        self._has_unconvertible_rows = False

    def calls(self) -> list[range]:
        return [range(self._source.row_count)]

    def prepare(self, calls: Sequence[range]) -> None:
        pass

    def argument(self, rows: range) -> object:
        def original(visible_name: str) -> Column | None:
            name = self._picked.get(visible_name, visible_name)
            if name not in self._source.column_names:
                return None
            field = self._source.schema.field(name).with_name(visible_name)
            return Column(field, select_rows(self._source.column(name), rows))

        if self._settings["input"] in ("arrow", "numpy"):
            frame = select_rows(self._source.visible(), rows)
            self._given = Given(frame, original)
            if self._settings["input"] == "arrow":
                return frame
            self._argument = {name: _to_numpy(frame[name]) for name in frame.column_names}
            return self._argument
        if self._settings["input"] == "polars":
            frame = self._read_polars().slice(rows.start, len(rows))
            self._given = Given(frame, original)
            self._argument = frame.clone()
            return self._argument
        frame = self._read_pandas(rows)
        labels = frame.index if self._source.stored_index() and is_row_count(frame.index) else None
        if is_row_count(frame.index):  # A new Series counts from 0, and pandas aligns it by its index.
            frame = frame.reset_index(drop=True)
        if labels is not None:  # A RangeIndex in the result then shows that the function has discarded the labels.
            frame = frame.set_axis(frame.index.to_numpy())
        self._given = Given(frame, original, labels)
        self._argument = self._given.copy_of_pandas()
        return self._argument

    def _read_polars(self) -> Any:
        import polars

        if self._frame is not None:
            return self._frame
        names = sorted(self._source.column_names.intersection(self._picked.values()))
        try:
            frame = polars.read_parquet(self._source.data, columns=names or None)
            if self._source.has_int96:  # polars reads those as nanoseconds, even if they overflow.
                table, schema = self._source.read(frame.columns), self._source.schema
                coarse = [field.name for field in table.schema if field.type != schema.field(field.name).type]
                frame = frame.with_columns(polars.Series(name, table[name]) for name in coarse)
        except (polars.exceptions.PolarsError, polars.exceptions.PanicException) as error:
            raise UnusableResult(f"polars cannot read them: {error}: set columns on the tap") from None
        if self._picked:
            missing = polars.Series([None] * len(frame))
            frame = polars.DataFrame(
                {name: frame.get_column(column, default=missing) for name, column in self._picked.items()}
            )
        self._frame = frame
        return frame

    def _read_pandas(self, rows: range) -> Any:
        """Convert the entire slice if possible, so that the dtypes do not depend on the call."""
        if self._frame is None and not self._has_unconvertible_rows:
            try:
                self._frame = self._convert_to_pandas(range(self._source.row_count))
            except CONVERSION_ERRORS:
                self._has_unconvertible_rows = True
        if self._frame is not None:
            return self._frame.iloc[rows.start : rows.stop]
        return self._convert_to_pandas(rows)

    def _convert_to_pandas(self, rows: range) -> Any:
        import pandas

        source, picked = self._source, self._picked
        table = select_rows(
            source.read([*picked.values(), *source.stored_index()] if picked else source.column_names), rows
        )
        frame = table.to_pandas(use_threads=False)
        for label, dtype in frame.dtypes.items():
            is_float = dtype == "float64" and str(label) in source.column_names  # Given converts nested columns again.
            if is_float and any(map(has_rounded_integers, table[str(label)].chunks)):
                frame[label] = to_exact_pandas(table[str(label)]).array
        for level, name in enumerate(source.stored_index()):
            if name in source.column_names and any(map(has_rounded_integers, table[name].chunks)):
                levels = list(map(frame.index.get_level_values, range(frame.index.nlevels)))
                levels[level] = pandas.Index(to_exact_pandas(table[name]), name=levels[level].name)
                frame = frame.set_index(levels)
        if picked:
            return pandas.DataFrame(
                {name: _column_or_level(frame, column) for name, column in picked.items()}, frame.index
            )
        return frame

    def capture(self, result: object) -> object:
        raise UnusableResult(f"the function returned an iterator: return {RESULT_TYPES}")

    def accept_generated(self, rows: range, results: list[object]) -> None:
        self.capture(results)

    def accept(self, rows: range, result: Any) -> None:
        if is_instance(result, "polars", "LazyFrame"):
            result = result.collect()
        if type(result).__name__ == "WeirDrop":
            return
        if self._settings["input"] == "numpy" and isinstance(result, Mapping):
            result = self._with_unchanged_from_slice(result)
        if self._settings["merges"] and result is None and self._argument is not None:
            self._results[rows.start] = Result(self._changes_in_place(), rows)
        elif self._settings["merges"]:
            # weir copies a column that is unchanged, but only under its own name.
            renamed = {name for name, column in self._picked.items() if name != column}
            table = to_table({} if result is None else result, self._given, self._source.column_names - renamed)
            self._results[rows.start] = Result(table, rows)
        elif result is not None and (table := to_table(result, self._given, None)).num_columns:
            self._results[rows.start] = Result(table, None)

    def _with_unchanged_from_slice(self, arrays: Mapping[str, Any]) -> dict[str, Any]:
        """numpy has fewer types than Arrow, so a column that comes back unchanged is taken from the slice."""
        columns = self._given.columns

        def is_unchanged(name: str, array: Any) -> bool:
            if name not in columns or not is_instance(array, "numpy", "ndarray"):
                return False
            given = _to_numpy(columns[name].values)
            return is_same(list(array), list(given)) if given.dtype == object else is_same(array, given)

        return {name: columns[name] if is_unchanged(name, array) else array for name, array in arrays.items()}

    def _changes_in_place(self) -> Any:
        """Return the columns that the function has changed in its argument."""
        before, after = self._given.frame, self._argument
        if isinstance(after, dict):
            removed = [name for name in before.column_names if name not in after]
            after = self._with_unchanged_from_slice(after)
        else:
            removed = [name for name in before.columns if name not in after.columns]
        if removed:
            advice = "use output: replace, and return the frame"
            raise UnusableResult(f"output: merge cannot remove the column {removed[0]!r}: {advice}")
        return to_table(after, self._given, self._source.column_names.union(self._picked))

    def take_results(self, stop: int | None, bad_rows: dict[int, BaseException]) -> list[Result]:
        results = [self._results[start] for start in sorted(self._results)]
        return [result for result in results if result.sources or len(result.table)] or results[:1]


def _to_numpy(column: Any) -> Any:
    from ._batch_frames import stack

    return stack(to_python(column)) if (matrix := to_matrix(column)) is None else matrix.copy()


def _column_or_level(frame: Any, name: str) -> object:
    return frame.index.get_level_values(name).array if name in frame.index.names else frame.get(name)
