"""Keeps the digits of JSON numbers that a float would round, for a function whose rows come from Parquet or Postgres.

Those are the numbers that arrive without a type: in a JSON column, computed by a step, or with `input: json`.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable
from decimal import Decimal
from typing import NoReturn, TypedDict

from ._codec import NUMBER_SHAPES, Decoder, SpelledNumber, decode_if_reproducible
from .worker import BadDocument

# No encoder writes a Decimal as a number. A LongNumber therefore passes through as a string with this random prefix.
_PREFIX = os.urandom(16).hex()
_QUOTED_NUMBER = re.compile(f'"{_PREFIX}([^"]+)"(:?)')
# A double preserves 15 digits, unless the exponent has three.
_MANY_DIGITS = b"0" * 16
_LONG_EXPONENT = b"e000"
_DIGITS_AND_EXPONENTS = bytes(ord("e") if byte in b"eE" else NUMBER_SHAPES[byte] for byte in range(256))
# Postgres prints some large doubles with more digits than they need, and a decimal never with an exponent.
_LARGE_DOUBLE = re.compile(r"-?\d\.\d{,16}e\+\d\d")


class Columns(TypedDict):
    """internal/worker/function defines and explains these."""

    keeps_digits: bool
    drops_types: bool
    is_parquet: bool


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
    decode_all_digits = exact_decoder(Decimal if columns["is_parquet"] else LongNumber)
    return lambda decode, data: decode_all_digits if may_have_long_number(data) else decode


def with_long_numbers(encode: Callable[[object], str]) -> Callable[[object], str]:
    """Return an encoder that writes each LongNumber as a number, unless it is a key."""

    def encode_row(value: object) -> str:
        text = encode(value)
        if _PREFIX not in text:
            return text
        return _QUOTED_NUMBER.sub(lambda match: f'"{match[1]}":' if match[2] else match[1], text)

    return encode_row
