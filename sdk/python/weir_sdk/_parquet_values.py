"""Converts between the JSON of a Parquet tap and Python's own values, for a function that gets no slices.

weir states the types of the columns (coltype.ValueTypes). A field that is named like a column is converted only if it
is spelled as the tap spells that type, and if Python can hold its value. Anything else stays as it is, so no conversion
fails or loses anything. Results get the tap's spellings, so a column that the function leaves alone does not change.
"""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time, timezone
from decimal import Decimal
from functools import cache, partial
from importlib import import_module
from typing import Any
from uuid import UUID

from ._buffers import has_non_finite
from ._codec import Converter, Decoder, conversion_error, convert, encode_with_orjson, escape_surrogates, make_encoder
from ._exact_numbers import NON_FINITE, Columns, exact_decoder, may_have_long_number
from ._sections import make_collector

_DOUBLE_DIGITS = 15  # A double always preserves this many.
_SMALLEST_PLAIN_EXPONENT = -4  # Python prints a smaller float with an exponent.
_MAX_PLAIN_EXPONENT = 1000  # A Decimal beyond it is written with an exponent, instead of all its zeros.
_MICROSECOND_DIGITS = 6
_PARSES_ANY_ISO_FORMAT = sys.version_info >= (3, 11)  # Earlier releases parse only what isoformat writes.

_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
# 24:00:00 stays text, since Python 3.14 would parse it as 00:00:00.
_CLOCK = r"(?!24)\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(\+00)?"
_TIME = re.compile("(" + _CLOCK, re.ASCII)
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d " + _CLOCK, re.ASCII)
_TRAILING_ZEROS = re.compile(r"(\.\d*[1-9])0+\b")
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_BYTE_SPELLINGS = [
    chr(byte) if " " <= chr(byte) <= "~" and chr(byte) not in "\"'\\" else f"\\x{byte:02X}" for byte in range(256)
]

_decode_all_digits = exact_decoder(Decimal)


def make_decoder_adapter(columns: Columns) -> Callable[[Decoder, bytes | None], Decoder]:
    """Return a function that turns a decoder of JSON into one for the rows in some data."""
    to_values = _converter_for(columns["type"])

    def adapt(decode: Decoder, data: bytes | None) -> Decoder:
        parse = _decode_all_digits if columns["keeps_digits"] and may_have_long_number(data) else decode
        return lambda text: to_values(parse(text))

    return adapt


def _converter_for(value_type: Any) -> Converter:
    if isinstance(value_type, dict):
        return partial(_to_struct, [(name, _converter_for(field)) for name, field in value_type.items()])
    if not isinstance(value_type, list):
        return _SCALAR_CONVERTERS.get(value_type, lambda value: value)
    kind, *parameters = value_type
    if kind == "decimal":
        return partial(_to_decimal, *parameters)
    if kind == "list":
        return partial(_to_list, _converter_for(parameters[0]))
    return partial(_to_map, _key_converter_for(parameters[0]), _converter_for(parameters[1]))


def _key_converter_for(key_type: Any) -> Converter:
    """The tap writes a key that is no string as the text of its JSON."""
    to_key = _converter_for(key_type)
    if key_type not in ("integer", "boolean", "float") and not isinstance(key_type, list):
        return to_key

    def parse_key(text: str) -> object:
        with suppress(ValueError):
            if isinstance(value := _decode_all_digits(text), (int, float, Decimal)):
                return to_key(value)
        return text

    return parse_key


def _to_struct(fields: list[tuple[str, Converter]], value: Any) -> object:
    if type(value) is dict:
        for name, to_value in fields:
            if (item := value.get(name)) is not None:
                value[name] = to_value(item)
    return value


def _to_list(to_item: Converter, value: Any) -> object:
    if type(value) is not list or to_item is _to_float and str not in map(type, value):
        return value
    return list(map(to_item, value))


def _to_map(to_key: Converter, to_item: Converter, value: Any) -> object:
    if type(value) is not dict:
        return value
    converted = {to_key(key): to_item(item) for key, item in value.items()}
    return converted if len(converted) == len(value) else value  # Python takes the keys 0.0 and -0.0 for one.


def _to_float(value: Any) -> object:
    return NON_FINITE.get(value, value) if type(value) is str else value


def _to_decimal(scale: int, value: Any) -> object:
    if type(value) is float:  # The usual case, which needs no second Decimal.
        whole, _, fraction = repr(value).partition(".")
        if fraction.isdigit():
            return Decimal(f"{whole}.{fraction.ljust(scale, '0')}")
    if type(value) not in (int, float, Decimal):
        return value
    number = Decimal(str(value))
    exponent = number.as_tuple().exponent
    if not isinstance(exponent, int) or not -scale < exponent <= _MAX_PLAIN_EXPONENT:
        return number
    return Decimal(f"{number:.{scale}f}")  # This only adds zeros, and unlike quantize it has no limit of 28 digits.


def _to_bytes(value: Any) -> object:
    if type(value) is not str or not value.isascii():
        return value
    # Doubling the other backslashes leaves \xNN as the only escape.
    data = re.sub(r"\\(?!x[0-9A-F]{2})", r"\\\\", value).encode().decode("unicode_escape").encode("latin-1")
    return data if _spell_bytes(data) == value else value


def _to_uuid(value: Any) -> object:
    return UUID(value) if type(value) is str and _UUID.fullmatch(value) else value


def _to_date(value: Any) -> object:
    try:
        return date.fromisoformat(value) if type(value) is str and _DATE.fullmatch(value) else value
    except ValueError:
        return value


def _to_time(kind: type[time | datetime], pattern: re.Pattern[str], value: Any) -> object:
    match = pattern.fullmatch(value) if type(value) is str else None
    if not match:
        return value
    seconds, fraction, offset = match.groups("")
    try:
        if len(fraction) <= _MICROSECOND_DIGITS:
            text = value if _PARSES_ANY_ISO_FORMAT else f"{seconds}.{fraction:0<6}{offset and '+00:00'}"
            return kind.fromisoformat(text)
        if kind is datetime and (pandas := _import_pandas()):
            return pandas.Timestamp(f"{seconds}.{fraction:0<9}", tz=timezone.utc if offset else None)
    except (ValueError, OverflowError):
        pass
    return value


@cache
def _import_pandas() -> Any:
    try:
        return import_module("pandas")
    except ImportError:
        return None


_SCALAR_CONVERTERS: dict[str, Converter] = {
    "float": _to_float,
    "bytes": _to_bytes,
    "uuid": _to_uuid,
    "date": _to_date,
    "time": partial(_to_time, time, _TIME),
    "timestamp": partial(_to_time, datetime, _TIMESTAMP),
}


class _RowEncoder:
    """Writes the spellings of a Parquet tap, given what takes the place of _simplify with each library."""

    def __init__(self, for_orjson: Converter, for_json: Converter) -> None:
        self._for_orjson, self._for_json, self._encode_chunks = for_orjson, for_json, make_encoder(for_json)

    def encode(self, value: object) -> str:
        """Return value as one line of JSON."""
        text = encode_with_orjson(value, self._for_orjson)
        if text is not None and "null" not in text:  # orjson writes NaN as null.
            return text
        text = self.encode_exactly(value, "")
        return text if text.isascii() else escape_surrogates(text)

    def encode_exactly(self, value: Any, path: str) -> str:
        """Return the JSON of value, or raise a TypeError that names the field which has none."""
        try:
            return "".join(self._encode_chunks(value, 0))
        except (TypeError, ValueError):
            pass
        encode = self.encode_exactly
        if isinstance(value, dict):
            members = (f"{_encode_key(key, path)}:{encode(item, f'{path}.{key}')}" for key, item in value.items())
            return "{" + ",".join(members) + "}"
        if isinstance(value, (list, tuple)):
            return "[" + ",".join(encode(item, f"{path}[{index}]") for index, item in enumerate(value)) + "]"
        if isinstance(value, Decimal) and value.is_finite():
            return f"{value:f}" if abs(value.adjusted()) <= _MAX_PLAIN_EXPONENT else str(value)
        if isinstance(value, (float, Decimal)):
            return '"NaN"' if math.isnan(value) else '"Infinity"' if value > 0 else '"-Infinity"'
        try:
            simpler = self._for_json(value)
        except (TypeError, ValueError) as error:  # pydantic raises the latter.
            raise conversion_error(error, value, path) from None
        return encode(simpler, path)


def _simplify(value: Any) -> object:
    """Return a value that is one step closer to the types of JSON."""
    if type(value) is datetime and value.tzinfo in (None, timezone.utc):  # The usual case, which needs no expression.
        text = value.isoformat(" ").removesuffix("+00:00")
        return (text.rstrip("0") if value.microsecond else text) + ("+00" if value.tzinfo else "")
    if isinstance(value, Decimal):
        text = str(value)
        if value.is_finite() and len(text) <= _DOUBLE_DIGITS and "E" not in text:
            if "." not in text:
                return int(text)
            if not value or value.adjusted() >= _SMALLEST_PLAIN_EXPONENT:
                return float(text)
        raise TypeError("no float is printed like this Decimal")  # encode_exactly writes its digits.
    if isinstance(value, (bytes, bytearray)):
        return _spell_bytes(value)
    if isinstance(value, (datetime, time)) and value == value:  # pandas.NaT differs from itself.
        text = _TRAILING_ZEROS.sub(r"\1", value.isoformat().replace("T", " "))
        return text.removesuffix(":00") if text.endswith("+00:00") else text
    return convert(value)


def _spell_bytes(data: bytes | bytearray) -> str:
    return data.decode("latin-1").translate(_BYTE_SPELLINGS)


def _encode_key(key: object, path: str) -> str:
    text = _text_encoder.encode_exactly(key, path)
    if text[0] in "[{":
        raise TypeError(f"JSON has no {type(key).__name__} as a key, at {path or '.'}")
    return text if text[0] == '"' else f'"{text}"'


def _collect_for_orjson(value: Any) -> object:
    """Reject a buffer whose text has null, as _RowEncoder.encode would, so that floats keep their notation."""
    if b"null" in value if isinstance(value, (bytes, bytearray)) else has_non_finite(value):
        raise TypeError("orjson does not encode this row")
    return _collect_in_orjson_notation(value)


_text_encoder = _RowEncoder(_simplify, _simplify)
_collect_in_orjson_notation = make_collector(_simplify, "orjson", True, _text_encoder.encode)
encode_row = _RowEncoder(_collect_for_orjson, make_collector(_simplify, "", True, _text_encoder.encode)).encode
"""Like _sections.encode_result, but with the spellings of a Parquet tap."""
