"""Converts between Arrow arrays and Python's own values.

pyarrow's conversions are used only for values of one simple type. For a mixture they change values silently, as when a
datetime among dates loses its time, and for dates and decimals they are several times slower.
"""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from importlib.util import find_spec
from itertools import accumulate, chain, repeat
from typing import Any
from uuid import UUID

import pyarrow as pa
from pyarrow import types

from ._buffers import to_numpy
from ._codec import frame_hint, is_instance

_EPOCH = datetime(1970, 1, 1)
_MICROSECONDS_PER_UNIT = {"s": 1_000_000, "ms": 1000, "us": 1}
# Values of these types are immutable, and every one of them has a form in Arrow.
SIMPLE_TYPES = frozenset({type(None), bool, int, float, str, bytes, date, datetime, timedelta, UUID})
_ARROW_TYPES = {bool: pa.bool_(), float: pa.float64(), str: pa.string(), bytes: pa.binary(), date: pa.date32()}
# What pyarrow raises for a value that it cannot convert.
CONVERSION_ERRORS = (ValueError, TypeError, OverflowError, NotImplementedError)


class NanosecondsError(ValueError):
    """No type at hand holds the nanoseconds of a column. The message follows the column's name."""


def is_list(arrow_type: pa.DataType) -> bool:
    """Report whether a type is a list of any layout."""
    return bool(types.is_list(arrow_type) or types.is_large_list(arrow_type) or types.is_fixed_size_list(arrow_type))


def as_list(array: pa.Array) -> pa.Array:
    """Return a map as a list of its entries, and a list unchanged."""
    if not types.is_map(array.type):
        return array
    return array.view(pa.list_(array.type.field(0)))


def to_python(array: pa.Array | pa.ChunkedArray) -> list[Any]:
    """Return the values of an array. A map is a dict, and a column with nanoseconds has the values of pandas."""
    if isinstance(array, pa.ChunkedArray):
        return list(chain.from_iterable(map(to_python, array.chunks)))
    arrow_type = array.type
    if types.is_dictionary(arrow_type):
        return to_python(array.dictionary_decode())
    if types.is_struct(arrow_type):
        names = [field.name for field in arrow_type]
        return _with_nulls(array, to_dicts(names, list(map(to_python, array.flatten()))))
    if is_list(arrow_type) or types.is_map(arrow_type):
        return _with_nulls(array, _lists_to_python(array))
    if types.is_decimal(arrow_type) or types.is_temporal(arrow_type):
        values = _scalars_to_python(array.drop_null() if array.null_count else array)
        if not array.null_count:
            return values
        remaining = iter(values)
        return [next(remaining) if is_valid else None for is_valid in array.is_valid().to_pylist()]
    if types.is_float16(arrow_type):
        array = array.cast(pa.float32())
    return list(array.to_pylist())


def to_matrix(column: pa.Array | pa.ChunkedArray) -> Any:
    """Return numbers, or lists of them with a fixed size, as a numpy array. Return None for other types or nulls."""
    array, shape = column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column, [len(column)]
    if isinstance(array.type, pa.FixedShapeTensorType) and len(array) and not array.null_count:
        return array.to_numpy_ndarray()
    while types.is_fixed_size_list(array.type) and not array.null_count:
        shape.append(array.type.list_size)
        array = array.flatten()
    is_number = types.is_integer(array.type) or types.is_floating(array.type) or types.is_boolean(array.type)
    if not is_number or array.null_count or not find_spec("numpy"):
        return None
    return array.to_numpy(zero_copy_only=False).reshape(shape)


def to_dicts(names: Sequence[str], columns: Sequence[Sequence[object]]) -> list[dict[str, object]]:
    """Return a dict for each row of the columns."""
    # A copy of a dict that has all the keys never grows, which makes this a third faster than dict(zip(...)).
    rows = list(map(dict.copy, repeat(dict.fromkeys(names), len(columns[0]))))
    for name, column in zip(names, columns):
        for row, value in zip(rows, column):
            row[name] = value
    return rows


def _with_nulls(array: pa.Array, values: list[Any]) -> list[Any]:
    if not array.null_count:
        return values
    return [value if is_valid else None for value, is_valid in zip(values, array.is_valid().to_pylist())]


def _lists_to_python(array: pa.Array) -> list[Any]:
    is_map, lists = types.is_map(array.type), as_list(array)
    items = list(zip(*map(to_python, lists.flatten().flatten()))) if is_map else to_python(lists.flatten())
    ends = list(accumulate(length or 0 for length in lists.value_lengths().to_pylist()))
    values = [items[start:end] for start, end in zip(chain([0], ends), ends)]
    return list(map(dict, values)) if is_map else values


def _scalars_to_python(array: pa.Array) -> list[Any]:
    """Convert decimals, dates or times, none of which is null."""
    arrow_type = array.type
    if types.is_decimal(arrow_type):
        return list(map(Decimal, array.cast(pa.string()).to_pylist()))
    if types.is_date(arrow_type):
        days = array.cast(pa.date32()).view(pa.int32()).to_pylist()
        return list(map(date.fromordinal, map(_EPOCH.toordinal().__add__, days)))
    numpy = sys.modules.get("numpy")  # It makes these values several times faster, but is not worth an import.
    if numpy and types.is_timestamp(arrow_type) and arrow_type.tz is None and arrow_type.unit != "ns":
        ticks = numpy.frombuffer(
            array.buffers()[1] or b"", f"datetime64[{arrow_type.unit}]", len(array), 8 * array.offset
        )
        if set(map(type, values := ticks.tolist())) == {datetime}:  # numpy gives a number for a year beyond 9999.
            return list(values)
    counts = array.view(pa.int64() if arrow_type.bit_width == 64 else pa.int32()).to_pylist()
    if arrow_type.unit == "ns":
        if any(count % 1000 for count in counts):
            return _nanoseconds_to_python(array)
        counts = [count // 1000 for count in counts]
    elif (factor := _MICROSECONDS_PER_UNIT[arrow_type.unit]) > 1:
        counts = [count * factor for count in counts]
    durations = map(timedelta(microseconds=1).__mul__, counts)
    if types.is_duration(arrow_type):
        return list(durations)
    if types.is_time(arrow_type):
        return [(_EPOCH + duration).time() for duration in durations]
    if arrow_type.tz is None:
        return list(map(_EPOCH.__add__, durations))
    instants = map(_EPOCH.replace(tzinfo=timezone.utc).__add__, durations)
    if arrow_type.tz == "UTC":
        return list(instants)
    return list(map(datetime.astimezone, instants, repeat(pa.lib.string_to_tzinfo(arrow_type.tz))))


def _nanoseconds_to_python(array: pa.Array) -> list[Any]:
    """pandas' Timestamp and Timedelta are subclasses of Python's types."""
    if types.is_time(array.type):
        raise NanosecondsError("has nanoseconds, which Python's time lacks: set input: arrow")
    if not find_spec("pandas"):
        raise NanosecondsError("has nanoseconds, which Python's values lack: install pandas, set input: arrow")
    return list(array.to_pylist())


def snapshot(value: Any, path: str = "") -> Any:
    """Return a copy of value that from_python accepts, and that the user's code cannot change later.

    Raise a TypeError that names the field which a table cannot hold.
    """
    if type(value) in SIMPLE_TYPES:
        return value
    if isinstance(value, (dict, Mapping)):
        if type(value) is dict and SIMPLE_TYPES.issuperset(map(type, value.values())):
            return value.copy()
        return {key: snapshot(item, f"{path}.{key}") for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        if SIMPLE_TYPES.issuperset(map(type, value)):
            return list(value)
        return [snapshot(item, f"{path}[{index}]") for index, item in enumerate(value)]
    if isinstance(value, Decimal) and value.is_finite() or isinstance(value, time) and value.tzinfo is None:
        return value
    if is_instance(value, "pandas", "Timestamp", "Timedelta"):  # These may have nanoseconds.
        return value
    if is_instance(value, "numpy", "ndarray") and value.ndim == 1 and value.dtype.kind in "biuf":
        return value.copy()
    return snapshot(_simplify(value, path), path)


def _simplify(value: Any, path: str) -> object:
    """Return a value that is one step closer to those that snapshot knows."""
    if isinstance(value, Enum):
        return value.value
    if is_instance(value, "torch", "Tensor"):
        return to_numpy(value)
    if is_instance(value, "numpy", "datetime64", "timedelta64") and value.dtype.name.endswith("[ns]"):
        return pa.array([value], from_pandas=True)[0].as_py()  # tolist would give a bare number.
    if is_instance(value, "numpy", "ndarray") and value.ndim > 0:
        return list(value)
    if is_instance(value, "numpy", "longdouble"):
        return float(value)
    if is_instance(value, "numpy", "ndarray", "generic") or is_instance(value, "array", "array"):
        return value.tolist()
    if type(value).__name__ in ("NaTType", "NAType"):  # pandas' missing values
        return None
    if is_instance(value, "pydantic", "BaseModel"):
        return value.model_dump() if hasattr(value, "model_dump") else value.dict()
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, str):
        return "".join(value)
    if isinstance(value, (int, float)):
        return int(value) if isinstance(value, int) else float(value)
    if isinstance(value, datetime):
        return datetime.combine(value.date(), value.timetz())
    what = repr(value) if isinstance(value, (Decimal, time)) else type(value).__name__
    raise TypeError(f"a table has no {what}{frame_hint(value)}, at {path or '.'}")


def from_python(values: Sequence[Any], hint: pa.DataType | None = None) -> pa.Array:
    """Return an array with exactly the values, which come from snapshot, or raise one of CONVERSION_ERRORS.

    hint is the type that the column has had. It only decides whether dicts are structs or maps.
    """
    classes = set(map(type, values)) - {type(None)}
    if not classes:
        return pa.nulls(len(values))
    if len(classes) == 1 and (arrow_type := _ARROW_TYPES.get(next(iter(classes)))):
        return pa.array(values, arrow_type)
    for family, convert in _CONVERTERS:
        if all(issubclass(each, family) and each is not bool for each in classes):
            return convert(values, hint)
    if all(each is list or each.__name__ == "ndarray" for each in classes):
        return _lists_from_python(values, hint)
    raise TypeError("it has values of the types " + " and ".join(sorted(each.__name__ for each in classes)))


def _integers_from_python(values: Sequence[Any], _hint: object) -> pa.Array:
    for arrow_type in pa.int64(), pa.uint64():
        try:
            return pa.array(values, arrow_type)
        except CONVERSION_ERRORS:
            continue
    return _decimals_from_python(values, None)


def _decimals_from_python(values: Sequence[Any], _hint: object) -> pa.Array:
    return pa.array([Decimal(value) if type(value) is int else value for value in values])


def _have_nanoseconds(values: Sequence[Any]) -> bool:
    """Only pandas' values can. Their unit decides, and not their digits, so that all slices get the same type."""
    return any(hasattr(value, "asm8") and value.asm8.dtype.name.endswith("[ns]") for value in values)


def _datetimes_from_python(values: Sequence[Any], _hint: object) -> pa.Array:
    present = [value for value in values if value is not None]
    if len({value.tzinfo is None for value in present}) > 1:
        raise TypeError("it has datetimes with and without a time zone")
    array = pa.array(values)
    if set(map(type, present)) != {datetime} and _have_nanoseconds(present):
        return pa.array(values, pa.timestamp("ns", array.type.tz))
    return array


def _durations_from_python(values: Sequence[Any], _hint: object) -> pa.Array:
    return pa.array(values, pa.duration("ns" if _have_nanoseconds(values) else "us"))


def _uuids_from_python(values: Sequence[Any], _hint: object) -> pa.Array:
    return pa.array([value and value.bytes for value in values], pa.binary(16)).cast(pa.uuid())


def _offsets_of(values: Sequence[Any]) -> pa.Array:
    """Return the offsets of a list array. A null offset makes its list null."""
    starts = list(accumulate((0 if value is None else len(value) for value in values), initial=0))
    return pa.array([None if value is None else start for value, start in zip(chain(values, [()]), starts)], pa.int32())


def _lists_from_python(values: Sequence[Any], hint: pa.DataType | None) -> pa.Array:
    present = [value for value in values if value is not None]
    dtypes = {getattr(value, "dtype", None) for value in present}
    if len(dtypes) == 1 and None not in dtypes:  # numpy's arrays keep their type, such as float32.
        return pa.array(values, pa.list_(pa.from_numpy_dtype(dtypes.pop())))
    items = list(chain.from_iterable(value if type(value) is list else value.tolist() for value in present))
    item_hint = hint.value_type if hint is not None and is_list(hint) else None
    return pa.ListArray.from_arrays(_offsets_of(values), from_python(items, item_hint))


def _dicts_from_python(values: Sequence[Any], hint: pa.DataType | None) -> pa.Array:
    present = [value for value in values if value is not None]
    names = list(dict.fromkeys(chain.from_iterable(present)))
    map_hint = hint if hint is not None and types.is_map(hint) else None
    if map_hint is not None or not all(isinstance(name, str) for name in names):
        keys = from_python(snapshot(list(chain.from_iterable(present))))
        items = from_python([item for value in present for item in value.values()], map_hint and map_hint.item_type)
        if map_hint is not None and not names:
            keys = pa.array([], map_hint.key_type)
        if keys.null_count:
            raise TypeError("a key is None")
        return pa.MapArray.from_arrays(_offsets_of(values), keys, items)
    hints = {field.name: field.type for field in hint} if hint is not None and types.is_struct(hint) else {}
    if not names:  # Parquet has no struct without fields, so an empty dict is null, also among others.
        return pa.nulls(len(values))
    fields = [from_python([value.get(name) if value else None for value in values], hints.get(name)) for name in names]
    return pa.StructArray.from_arrays(fields, names, mask=pa.array([not value for value in values], pa.bool_()))


# The first family that has all classes of a column's values decides its type.
_CONVERTERS: list[tuple[type | tuple[type, ...], Callable[[Sequence[Any], Any], pa.Array]]] = [
    (int, _integers_from_python),
    ((int, float), lambda values, _hint: pa.array(values, pa.float64())),  # Rejects an int that it would round.
    ((int, Decimal), _decimals_from_python),
    (datetime, _datetimes_from_python),
    (timedelta, _durations_from_python),
    (time, lambda values, _hint: pa.array(values, pa.time64("us"))),
    (UUID, _uuids_from_python),
    (dict, _dicts_from_python),
]
