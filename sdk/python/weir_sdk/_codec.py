"""Converts between JSON and Python values.

The standard library defines the results. orjson is only a faster way to the same values, and whatever it would reject
or treat differently goes to the standard library.
"""

from __future__ import annotations

import json
import math
import sys
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import Any

try:
    import orjson

    # orjson's own formats for these types, and for numpy's, differ from those of convert.
    _ORJSON_OPTIONS = (
        orjson.OPT_PASSTHROUGH_DATETIME | orjson.OPT_PASSTHROUGH_DATACLASS | orjson.OPT_PASSTHROUGH_SUBCLASS
    )
    _HAS_ORJSON = True
except (ImportError, AttributeError):
    _HAS_ORJSON = False

Decoder = Callable[[str], Any]
Converter = Callable[[Any], Any]

# Turns each digit into 0, keeps the decimal point, and turns any other byte into a space.
NUMBER_SHAPES = bytes(
    ord("0") if byte in b"0123456789" else byte if byte == ord(".") else ord(" ") for byte in range(256)
)
# An integer of this length may exceed 64 bits, and orjson would round it. The digits after a point do not matter.
_LONG_INTEGER = b" " + b"0" * 19

_PLAIN_SCALARS = frozenset((str, int, bool, type(None)))
# The types that need no look inside: those of JSON, and those seen so far for which an encoder calls its converter.
_visible_types = {*_PLAIN_SCALARS, float}
_MAX_VISIBLE_TYPES = 256  # A function may define a class in each call.


class UnknownType(ValueError):
    """This process lacks what it needs to restore a typed value."""


class SpelledNumber:
    """A base of the numbers that are encoded as a string of their own choice."""

    def spell(self) -> str:
        """Return that string."""
        raise NotImplementedError


def decoder_for(data: bytes) -> Decoder:
    """Return the fastest function that decodes the documents in data exactly."""
    if _HAS_ORJSON and _LONG_INTEGER not in (b" " + data).translate(NUMBER_SHAPES):
        return _decode_with_orjson
    return decode_exactly


def _decode_with_orjson(text: str) -> object:
    try:
        return orjson.loads(text)
    except ValueError:
        return decode_exactly(text)


def bytes_decoder(decode: Decoder) -> Callable[[bytes], Any]:
    """Return the fastest form of decode for UTF-8 after a space. It may raise ValueError where decode does not."""
    return orjson.loads if decode is _decode_with_orjson else lambda line: decode(line[1:].decode())


def decode_if_reproducible(text: str) -> object:
    """Return the value of a document if orjson is installed and encodes it as the same text, and otherwise None."""
    try:
        return value if _HAS_ORJSON and orjson.dumps(value := orjson.loads(text)) == text.encode() else None
    except (TypeError, ValueError):
        return None


def decode_lines(text: str, decode: Decoder) -> list[object]:
    """Return the value of each line that is not blank, or raise ValueError."""
    lines = text.split("\n")
    if decode is _decode_with_orjson:
        try:
            return list(map(orjson.loads, lines))  # Saves a call of a Python function for each line.
        except ValueError:
            pass
    return [decode(line) for line in lines if line.strip(" \t\r\ufeff")]


_decoder = json.JSONDecoder()
_scan_value: Callable[[str, int], tuple[object, int]] = _decoder.scan_once  # type: ignore[attr-defined]


def decode_exactly(text: str) -> object:
    """Return the value of a JSON document, or raise ValueError. NaN and Infinity are valid, as in json.loads."""
    try:
        value, end = _scan_value(text, 0)  # Saves the two searches for white space.
        if end == len(text):
            return value
    except StopIteration:
        pass
    return _decoder.decode(text.lstrip("\ufeff"))


def make_encode(for_orjson: Converter, for_json: Converter, mark: Converter | None = None) -> Callable[[object], str]:
    """Return a function like encode, given what takes the place of convert with each library.

    The libraries encode some types by themselves. mark replaces those in a value that has any.
    """
    encode_chunks = make_encoder(for_json)

    def encode(value: object) -> str:
        if _HAS_ORJSON:
            try:
                if mark:
                    for item in value.values() if type(value) is dict else [value]:  # This loop saves a call.
                        if type(item) not in _visible_types and _hides_types(item, False):
                            value = mark(value)
                            break
                text = orjson.dumps(value, for_orjson, _ORJSON_OPTIONS).decode()
                if "null" not in text or _is_plain([value]):  # orjson writes NaN and infinity as null.
                    return text
                return orjson.dumps(_normalize(value, "", for_orjson), for_orjson, _ORJSON_OPTIONS).decode()
            except TypeError:
                pass
        if mark and _hides_types(value, True):
            value = mark(value)
        try:
            text = "".join(encode_chunks(value, 0))
        except (TypeError, ValueError):
            text = "".join(encode_chunks(_normalize(value, "", for_json), 0))
        return text if text.isascii() else escape_surrogates(text)

    return encode


def _hides_types(value: Any, checks_keys: bool) -> bool:
    """Report whether an encoder would drop a type without asking: that of an enum, of a UUID, or of a key."""
    if type(value) is dict or isinstance(value, dict) and not isinstance(value, Enum):
        for key in value if checks_keys else ():
            if type(key) is not str:
                return True
        items = value.values()
    elif type(value) is list or isinstance(value, (list, tuple)) and not isinstance(value, Enum):
        items = value
    elif isinstance(value, Enum) or is_instance(value, "uuid", "UUID"):
        return True
    else:
        if len(_visible_types) < _MAX_VISIBLE_TYPES:
            _visible_types.add(type(value))
        return False
    for item in items:
        if type(item) not in _visible_types and _hides_types(item, checks_keys):
            return True
    return False


def as_row(value: Any) -> object:
    """Return a named tuple as a dict, and anything else as it is."""
    is_named = isinstance(value, tuple) and hasattr(value, "_fields") and not isinstance(value, Enum)
    return dict(zip(value._fields, value)) if is_named else value


def _is_plain(items: Iterable[Any]) -> bool:
    """Report whether items have only the types of JSON, and no NaN or infinity."""
    for item in items:
        kind = type(item)
        if kind in _PLAIN_SCALARS or kind is float and item - item == 0:
            continue
        if not (kind is dict and _is_plain(item.values()) or kind is list and _is_plain(item)):
            return False
    return True


def is_non_finite(value: object) -> bool:
    """Report whether value is a NaN or an infinity that has no spelling of its own."""
    return isinstance(value, float) and not isinstance(value, SpelledNumber) and not math.isfinite(value)


def escape_surrogates(text: str) -> str:
    """An unpaired surrogate is not valid UTF-8, but its escape is valid JSON."""
    return text.encode(errors="backslashreplace").decode()


def is_instance(value: object, module: str, *class_names: str) -> bool:
    """Test the type of value without an import: nothing has a type from a module that is not loaded."""
    return any(isinstance(value, getattr(sys.modules.get(module), name, ())) for name in class_names)


def convert(value: Any) -> object:
    """Return a value that is one step closer to the types of JSON."""
    if isinstance(value, SpelledNumber):
        return value.spell()
    if is_non_finite(value):
        return None if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if value is getattr(sys.modules.get("pandas"), "NA", None):
        return None
    if is_instance(value, "numpy", "ndarray", "generic"):
        return _convert_numpy(value)
    if is_instance(value, "array", "array"):
        return value.tolist()
    if is_instance(value, "datetime", "date", "time"):
        return value.isoformat() if value == value else None  # pandas.NaT differs from itself.
    if is_instance(value, "decimal", "Decimal"):
        return str(value) if value.is_finite() else math.nan if value.is_nan() else float(value)
    if is_instance(value, "uuid", "UUID"):
        return str(value)
    if is_instance(value, "pydantic", "BaseModel"):
        return value.model_dump(mode="json") if hasattr(value, "model_dump") else value.dict()
    if hasattr(type(value), "__dataclass_fields__"):
        return {field.name: getattr(value, field.name) for field in sys.modules["dataclasses"].fields(value)}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return dict(value.items())
    raise TypeError(f"JSON has no {type(value).__name__}{frame_hint(value)}")


def frame_hint(value: object) -> str:
    """Return the settings with which a function may return value, if that is a library's table, and otherwise ""."""
    for module, input_name in ("pandas", "pandas"), ("polars", "polars"), ("pyarrow", "arrow"):
        if is_instance(value, module, "DataFrame", "LazyFrame", "Table", "RecordBatch"):
            return f" (to return one, set input: {input_name}, with batch or with records: table on the tap)"
    return ""


def conversion_error(error: Exception, value: object, path: str) -> TypeError:
    """Return the error for a value that convert has rejected, with its field and a remedy."""
    remedy = ": convert it to a dict, a list, a string or a number"
    if frame_hint(value) or is_instance(value, "torch", "Tensor"):
        remedy = ""
    elif is_instance(value, "PIL.Image", "Image"):
        remedy = ": convert it with numpy.asarray(image), or return the bytes of its file"
    elif hasattr(type(value), "__array__") and not is_instance(value, "numpy", "ndarray", "generic"):
        remedy = ": convert it with numpy.asarray(value)"
    return TypeError(f"{error}, at {path or '.'}{remedy}")


def _convert_numpy(value: Any) -> object:
    """Do what tolist does, except where that would turn a time into a bare number."""
    dtype = value.dtype
    if dtype.kind not in "MmV":
        return (value.astype(float) if dtype.char == "g" else value).tolist()  # Python has no long double.
    if value.ndim > 0:
        return list(value)
    if dtype.names:
        return [value[name] for name in dtype.names]
    if value.tolist() is None:  # NaT
        return None
    # Python's dates end with the year 9999, and have no nanoseconds.
    if dtype.kind == "M" and not isinstance(value.astype("datetime64[D]").tolist(), int):
        return (value if dtype == "datetime64[D]" else value.astype("datetime64[us]")).tolist()
    raise TypeError(f"JSON has no {value!r}")


def to_list(values: Any) -> list[object] | None:
    """Return the items of a list, a tuple or an array. Return None for anything else."""
    if is_instance(values, "numpy", "ndarray"):
        values = _convert_numpy(values)
    elif hasattr(values, "tolist"):
        values = values.tolist()
    return list(values) if isinstance(values, (list, tuple)) else None


def _normalize_key(key: object, path: str) -> object:
    normalized = _normalize(key, path, convert)
    if isinstance(normalized, (dict, list)):
        raise TypeError(f"JSON has no {type(key).__name__} as a key, at {path or '.'}")
    return normalized


def _normalize(value: object, path: str, simplify: Converter) -> object:
    """Return a copy of value with only the types of JSON. This is the slow path."""
    if isinstance(value, float) and not isinstance(value, SpelledNumber):
        return value if math.isfinite(value) else simplify(value)
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, dict):
        return {_normalize_key(key, path): _normalize(item, f"{path}.{key}", simplify) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_normalize(item, f"{path}[{index}]", simplify) for index, item in enumerate(value)]
    try:
        converted = simplify(value)
    except (TypeError, ValueError) as error:  # pydantic raises the latter.
        raise conversion_error(error, value, path) from None
    return _normalize(converted, path, simplify)


def make_encoder(default: Callable[[Any], object]) -> Callable[[object, int], list[str]]:
    """Return a function that gives the chunks of a value's JSON. json.dumps builds a new one for each call."""
    try:
        make: Callable[..., Callable[[object, int], list[str]]] = vars(json.encoder)["c_make_encoder"]
        return make(
            markers=None,
            default=default,
            encoder=json.encoder.encode_basestring,
            indent=None,
            key_separator=":",
            item_separator=",",
            sort_keys=False,
            skipkeys=False,
            allow_nan=False,
        )
    except (KeyError, TypeError):  # c_make_encoder is internal to CPython.
        encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=default)
        return lambda value, _level: [encoder.encode(value)]


encode = make_encode(convert, convert)
"""Return value as one line of JSON. Raise a TypeError that names the field which has no JSON form."""
