"""Gives a function without `input: python` the numbers of Parquet and Postgres that JSON cannot carry.

A tap spells NaN and infinity as text, and a decimal with all its digits. Such a number becomes a subclass of float or
Decimal, which a result spells as the tap does. All other values are decoded and encoded as usual.
"""

from __future__ import annotations

import json
import math
import os
import re
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal
from typing import Any, NoReturn, TypedDict

from ._buffers import is_buffer
from ._codec import NUMBER_SHAPES, Decoder, SpelledNumber, convert, decode_if_reproducible
from ._sections import BufferedNumber, encode_result
from .worker import BadDocument

NON_FINITE = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
# No encoder writes a Decimal as a number. A LongNumber therefore passes through as a string with this random prefix.
_PREFIX = os.urandom(16).hex()
_QUOTED_NUMBER = re.compile(f'"{_PREFIX}([^"]+)"(:?)')
# A double preserves 15 digits, unless the exponent has three.
_MANY_DIGITS = b"0" * 16
_LONG_EXPONENT = b"e000"
_DIGITS_AND_EXPONENTS = bytes(ord("e") if byte in b"eE" else NUMBER_SHAPES[byte] for byte in range(256))
# Postgres prints some large doubles with more digits than they need, and a decimal never with an exponent.
_LARGE_DOUBLE = re.compile(r"-?\d\.\d{,16}e\+\d\d")
# Dates and times are listed because an encoder may spell them otherwise than convert does.
_CONTAIN_NO_FLOAT = (str, int, type(None), date, time)


class Columns(TypedDict):
    """internal/worker/function defines and explains these."""

    type: object
    only_numbers: bool
    keeps_digits: bool
    problem: str


class LongNumber(SpelledNumber, Decimal):
    """A number that a float would round. It rejects arithmetic, since the other values of its column are floats."""

    def spell(self) -> str:
        return _PREFIX + Decimal.__str__(self)

    def _reject_arithmetic(self, *_operands: object) -> NoReturn:
        remedy = "convert its column with Decimal(str(value)), or with float(value) to round"
        raise BadDocument(f"{self!s:.80} has more digits than a float: {remedy}")

    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = __truediv__ = __rtruediv__ = _reject_arithmetic
    __floordiv__ = __rfloordiv__ = __mod__ = __rmod__ = __divmod__ = __rdivmod__ = _reject_arithmetic
    __pow__ = __rpow__ = __neg__ = __pos__ = __abs__ = __round__ = _reject_arithmetic


class _NonFinite(SpelledNumber, float):
    """A NaN or an infinity of the input. One that the function has computed travels as a buffer."""

    def spell(self) -> str:
        return json.dumps(self)


def exact_decoder(make_decimal: Callable[[str], Decimal]) -> Decoder:
    """Return a decoder that calls make_decimal for each number that a float would round."""

    def parse_fraction(text: str) -> float | Decimal:
        value = float(text)
        if len(text) < len(_MANY_DIGITS) and "e" not in text and "E" not in text or repr(value) == text:
            return value
        try:
            exact = make_decimal(text)
        except ArithmeticError:
            raise ValueError(f"the exponent of {text:.40} is too large") from None
        return value if Decimal(repr(value)) == exact or _LARGE_DOUBLE.fullmatch(text) else exact

    decoder = json.JSONDecoder(parse_float=parse_fraction)
    # Most long numbers are doubles, and orjson shows that much faster than parse_fraction.
    return lambda text: decode_if_reproducible(text) or decoder.decode(text.lstrip("\ufeff"))


def may_have_long_number(data: bytes | None) -> bool:
    """Report whether a float may round some number in data. None stands for unknown data."""
    if data is None:
        return True
    shapes = data.translate(_DIGITS_AND_EXPONENTS, b".+-")
    return _MANY_DIGITS in shapes or _LONG_EXPONENT in shapes


def make_decoder_adapter(columns: Columns) -> Callable[[Decoder, bytes | None], Decoder]:
    """Return a function that turns a decoder of JSON into one for the rows in some data."""
    decode_all_digits = exact_decoder(LongNumber)

    def adapt(decode: Decoder, data: bytes | None) -> Decoder:
        parse = decode_all_digits if columns["keeps_digits"] and may_have_long_number(data) else decode
        if columns["type"] and (data is None or b"NaN" in data or b"Infinity" in data):
            return lambda text: _restore_floats(columns["type"], parse(text))
        return parse

    return adapt


def _restore_floats(value_type: Any, value: Any) -> object:
    """Turn the texts of NaN and infinity into numbers wherever the type has a float."""
    if value_type == "float":
        return _NonFinite(value) if type(value) is str and value in NON_FINITE else value
    if isinstance(value_type, dict) and type(value) is dict:
        return {name: _restore_floats(value_type.get(name), item) for name, item in value.items()}
    if isinstance(value_type, list) and type(value) is dict:  # The last parameter is the type of the items.
        return {key: _restore_floats(value_type[-1], item) for key, item in value.items()}
    if isinstance(value_type, list) and type(value) is list:
        return [_restore_floats(value_type[-1], item) for item in value]
    return value


def with_untyped_numbers(encode: Callable[[object], str], columns: Any) -> Callable[[object], str]:
    """Return an encoder that sends a NaN or an infinity as a buffer if a later function would get it as text."""
    if not (results := columns.get("results")):
        return encode
    spelled_types = (_NonFinite,) if columns["only_numbers"] else (float, Decimal)  # Others are buffers anyway.

    def mark(value: Any, value_type: Any, fields: list[str] | None = None) -> object:
        """Return value with such numbers marked. fields are those that the later function gets, or None for all."""
        if isinstance(value, (float, Decimal)):
            is_untyped = value_type != "float" and isinstance(value, spelled_types) and not Decimal(value).is_finite()
            return BufferedNumber(float(value)) if is_untyped else value
        item_type = value_type[-1] if isinstance(value_type, list) else None  # of a list or a map
        if isinstance(value, dict):
            types = value_type if isinstance(value_type, dict) else {}
            return {
                key: mark(item, types.get(key, item_type)) if fields is None or key in fields else item
                for key, item in value.items()
            }
        if isinstance(value, (list, tuple)):
            return [mark(item, item_type) for item in value]
        if isinstance(value, _CONTAIN_NO_FLOAT) or is_buffer(value):
            return value
        return mark(convert(value), value_type, fields)

    def encode_marked(value: object) -> str:
        text = encode(value)
        has_non_finite = 'NaN"' in text or 'Infinity"' in text
        return encode(mark(value, results["type"], results["fields"])) if has_non_finite else text

    return encode_marked


def encode_row(value: object) -> str:
    """Return value as one line of JSON, in which each LongNumber is a number, unless it is a key."""
    text = encode_result(value)
    if _PREFIX not in text:
        return text
    return _QUOTED_NUMBER.sub(lambda match: f'"{match[1]}":' if match[2] else match[1], text)
