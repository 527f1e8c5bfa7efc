"""Converts between typed values, such as dates and decimals, and the strings that stand for them in JSON.

internal/record/docbuffer/typed.go defines the format. Such a string starts with a prefix that weir and this process
share. Values are sent in Python's spelling, and arrive in that of their source.
"""

from __future__ import annotations

import json
import math
import re
import sys
from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache, partial
from typing import Any
from urllib.parse import quote, unquote
from uuid import UUID

from ._buffers import import_if_installed
from ._codec import SpelledNumber, UnknownType, convert, encode, is_instance

Parser = Callable[[str], object]

_MICROSECOND_DIGITS = 6
_NANOSECONDS = 10**9
_PARSES_ANY_ISO_FORMAT = sys.version_info >= (3, 11)  # Earlier releases parse only what isoformat writes.
# 24:00:00 stays text, since Python 3.14 would parse it as 00:00:00.
_CLOCK = re.compile(r"((?:\d{4}-\d\d-\d\d[T ])?(?!24)\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-][\d:.]+)?", re.ASCII)
_DURATION = re.compile(r"(-?)P(?:(\d+)Y)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,9}))?S)?)?", re.ASCII)
_SECONDS_PER_UNIT = (365 * 86400, 86400, 3600, 60, 1)
_BYTE_SPELLINGS = [
    chr(byte) if " " <= chr(byte) <= "~" and chr(byte) not in "\"'\\" else f"\\x{byte:02X}" for byte in range(256)
]


def _clock_detail(value: datetime | time) -> str:
    zone = getattr(value.tzinfo, "key", None) or getattr(value.tzinfo, "zone", None) or ""  # The latter is of pytz.
    return quote(zone, "/+") + ",fold" * value.fold + ",pandas" * hasattr(value, "nanosecond")


def _spell_datetime(value: datetime) -> str:
    if type(value) is datetime and not value.fold and value.tzinfo in (None, timezone.utc):
        return "Tp|" + value.isoformat()
    return f"Tp{_clock_detail(value)}|{value.isoformat()}"


def _spell_duration(value: timedelta) -> str:
    size = abs(value)
    fraction = f".{size.microseconds:06}{getattr(size, 'nanoseconds', 0):03}".rstrip("0").rstrip(".")
    clock = f"T{size.seconds}{fraction}S" if size.seconds or fraction or not size.days else ""
    detail = ",pandas" * hasattr(value, "nanoseconds")
    return f"Pp{detail}|{'-' * (value.days < 0)}P{f'{size.days}D' * bool(size.days)}{clock}"


def _spell_member(member: Enum) -> str:
    kind = type(member)
    name = member.name if kind.__members__.get(member.name) is member else ""  # A combination of flags has none.
    detail = ":".join(quote(part, "<>") for part in (kind.__module__, kind.__qualname__, name))
    text = encode(member.value)
    return f"Ep{detail}|{json.loads(text)}" if text.startswith('"') else f"Ep{detail}={text}"


def _spell_float(value: float) -> str | None:
    return None if math.isfinite(value) else "Fp|" + json.dumps(float(value))


def _spell_nanoseconds(value: Any) -> str | None:
    """convert turns a numpy.datetime64 into a datetime, which is exact unless it has nanoseconds."""
    has_nanoseconds = value.dtype == "datetime64[ns]" and (value.item() or 0) % 1000
    return f"Tp|{value}" if has_nanoseconds else None


# A subclass takes the first entry that fits it.
_SPELLERS: dict[type, Callable[[Any], str | None]] = {
    Enum: _spell_member,
    datetime: _spell_datetime,
    date: lambda value: "Dp|" + value.isoformat(),
    time: lambda value: f"tp{_clock_detail(value)}|{value.isoformat()}",
    timedelta: _spell_duration,
    Decimal: lambda value: "Np=null" if value.is_nan() else f"Np|{value!s}",
    UUID: lambda value: f"Up|{value}",
    float: _spell_float,
}


@lru_cache(maxsize=256)
def _speller_for(kind: type) -> Callable[[Any], str | None] | None:
    if issubclass(kind, SpelledNumber) or kind.__name__ == "NaTType":  # pandas.NaT is a datetime.
        return None
    if (kind.__module__, kind.__name__) == ("numpy", "datetime64"):
        return _spell_nanoseconds
    return next((speller for base, speller in _SPELLERS.items() if issubclass(kind, base)), None)


def _spell(value: Any) -> str | None:
    """Return what follows the prefix in the string for a value, or None if that is no typed value."""
    kind: type = type(value)
    return speller(value) if (speller := _speller_for(kind)) else None


def _mark_key(prefix: str, key: Any) -> object:
    """Return the name that stands for a key. One without a text stays as it is, for the encoder to reject."""
    if is_instance(key, "numpy", "generic"):
        key = convert(key)
    if spelled := _spell(key):
        return prefix + re.sub("[|=]", "|", spelled, count=1)  # A name is always a string.
    if key is None or isinstance(key, (int, float)):
        return f"{prefix}Lp|{json.dumps(key)}"
    return f"{prefix}Bp|{key.decode('latin-1').translate(_BYTE_SPELLINGS)}" if isinstance(key, bytes) else key


def mark(prefix: str, value: Any) -> object:
    """Return a copy of value with a string for each typed value in its dicts and lists, and for each such key."""
    if type(value) in (str, int, bool, type(None)):
        return value
    if spelled := _spell(value):
        return prefix + spelled
    if isinstance(value, dict):
        return {key if type(key) is str else _mark_key(prefix, key): mark(prefix, item) for key, item in value.items()}
    return [mark(prefix, item) for item in value] if isinstance(value, (list, tuple)) else value


def convert_and_mark(prefix: str, value: Any) -> object:
    """Do what _codec.convert does, but keep the types."""
    if spelled := _spell(value):
        return prefix + spelled
    if hasattr(value, "model_dump") and is_instance(value, "pydantic", "BaseModel"):
        return _mark_dumped(prefix, value, convert(value))
    return mark(prefix, convert(value))


def _mark_dumped(prefix: str, value: Any, dumped: Any) -> object:
    """Return the JSON form that pydantic has made of value, with the types. What a serializer has changed stays so."""
    if type(dumped) is dict and isinstance(value, dict) and len(value) == len(dumped):
        return {
            name if type(key) is str else _mark_key(prefix, key): _mark_dumped(prefix, item, dumped[name])
            for (key, item), name in zip(value.items(), dumped)
        }
    if type(dumped) is dict and not isinstance(value, Enum):
        return {name: _mark_dumped(prefix, getattr(value, name, None), item) for name, item in dumped.items()}
    if type(dumped) is list and type(value) in (list, tuple) and len(value) == len(dumped):
        return [_mark_dumped(prefix, *pair) for pair in zip(value, dumped)]
    if type(value) is type(dumped) or not (spelled := _spell(value)):
        return dumped
    if isinstance(value, Enum):
        return prefix + spelled if encode(value) == encode(dumped) else dumped
    head = spelled[0] + "z" + spelled[2:].partition("|")[0]
    is_unchanged = type(dumped) is str and "|" in spelled and _parse(f"{head}|{dumped}") == value
    return f"{prefix}{head}|{dumped}" if is_unchanged else dumped


def _to_clock(kind: type[datetime | time], detail: str, text: str) -> object:
    if not (match := _CLOCK.fullmatch(text)):
        return text
    (seconds, fraction, offset), (zone_name, *flags) = match.groups(""), detail.split(",")
    offset = "+00:00" if offset == "Z" else offset + ":00" * (len(offset) == len("+00"))
    nanoseconds = int(fraction.ljust(9, "0")[_MICROSECOND_DIGITS:])
    pandas: Any = import_if_installed("pandas") if kind is datetime and (nanoseconds or "pandas" in flags) else None
    if nanoseconds and not pandas:
        return text
    value: Any = kind.fromisoformat(f"{seconds}.{fraction:0<6.6}{offset}").replace(fold=int("fold" in flags))
    if zone_name:
        zone = _find_zone(unquote(zone_name))
        local = value.replace(tzinfo=zone)  # Unlike astimezone, this keeps a time that the clocks have skipped.
        value = local if kind is time or local.utcoffset() == value.utcoffset() else value.astimezone(zone)
    return pandas.Timestamp(value) + pandas.Timedelta(nanoseconds) if nanoseconds else _to_pandas(pandas, value)


def _to_pandas(pandas: Any, value: datetime | timedelta) -> object:
    return value if not pandas else pandas.Timestamp(value) if isinstance(value, datetime) else pandas.Timedelta(value)


def _find_zone(name: str) -> Any:
    from zoneinfo import ZoneInfo

    if name.startswith(("+", "-")):  # Arrow allows an offset as a zone.
        return time.fromisoformat("00:00" + name).tzinfo
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise UnknownType(f"the time zone {name!r:.80} is unknown on this machine: install tzdata") from None


def _to_plain_datetime(text: str) -> object:
    """Do what _to_clock does without a detail, but quickly."""
    has_long_fraction = len(text) > 26 and text[20:27].isdigit()
    if _PARSES_ANY_ISO_FORMAT and not has_long_fraction and text[11:13] != "24":
        return datetime.fromisoformat(text)
    return _to_clock(datetime, "", text)


def _to_duration(detail: str, text: str) -> object:
    if not (match := _DURATION.fullmatch(detail) or _DURATION.fullmatch(text)):
        return text
    sign, *counts, fraction = match.groups("")
    seconds = sum(int(count or 0) * unit for count, unit in zip(counts, _SECONDS_PER_UNIT))
    total = (seconds * _NANOSECONDS + int(fraction.ljust(9, "0"))) * (-1 if sign else 1)
    pandas = import_if_installed("pandas") if total % 1000 or "pandas" in detail else None
    if total % 1000:
        return pandas.Timedelta(total) if pandas else text
    return _to_pandas(pandas, timedelta(microseconds=total // 1000))


def _to_decimal(scale: int, text: str) -> object:
    if scale and text[-1:].isdigit():
        whole, _, fraction = text.partition(".")
        text = f"{whole}.{fraction.ljust(scale, '0')}"
    return Decimal("NaN" if text == "null" else text)


def _to_bytes(text: str) -> object:
    return text.encode().decode("unicode_escape").encode("latin-1")  # Each backslash starts an escape \xNN.


def _subclasses(kind: Any) -> Iterator[Any]:
    for subclass in kind.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)


def _member_parser(detail: str, is_string: bool) -> Parser:
    """Find the class among those that are loaded. A script's module is __main__ only in its own process."""
    module, class_name, name = map(unquote, detail.split(":"))
    named = [kind for kind in _subclasses(Enum) if kind.__qualname__ == class_name]
    found = [kind for kind in named if kind.__module__ == module]
    found = found or [kind for kind in named if "__main__" in (module, kind.__module__)]
    found = [kind for kind in found if not name or name in kind.__members__]
    if len({kind.__module__ for kind in found}) != 1:
        problem = f"{module}.{class_name}.{name} is a member of an enum that this process has not imported"
        raise UnknownType(f"{problem}: import its class, or set input: json to get its value")
    kind = found[-1]  # A notebook may have defined it several times.
    if name:
        return lambda _: kind[name]
    return (
        kind if is_string and not issubclass(kind, Flag) else lambda text: kind(json.loads(text))
    )  # A key is a string.


parsers_by_detail: dict[str, Callable[[str], Parser]] = {}
"""Replaces the parser of a type with one that is made from a value's detail. Fill it before the first value."""


@lru_cache(maxsize=1024)
def _parser_for(head: str, is_string: bool) -> Parser:
    """Return the function that makes a value of its text. head has its type, spelling and detail."""
    kind, detail = head[:1], head[2:]
    if kind == "E":
        return _member_parser(detail, is_string)
    if kind in parsers_by_detail:
        return parsers_by_detail[kind](detail)
    parsers: dict[str, Parser] = {
        "C": str if is_string else float,
        "T": partial(_to_clock, datetime, detail) if detail else _to_plain_datetime,
        "t": partial(_to_clock, time, detail),
        "D": date.fromisoformat,
        "P": partial(_to_duration, detail),
        "N": partial(_to_decimal, int(detail) if detail.isdigit() else 0),
        "U": UUID,
        "F": float,
        "L": json.loads,
        "B": (lambda text: bytes.fromhex(text[2:])) if head[1:2] == "g" else _to_bytes,  # Postgres writes \x00ff.
    }
    return parsers.get(kind, str if is_string else json.loads)


# The most frequent values need no search.
_PARSERS_WITHOUT_DETAIL = {kind + spelling: _parser_for(kind + spelling, True) for kind in "TDNU" for spelling in "pqg"}


def _split(spelled: str) -> tuple[str, bool, str]:
    """Return the head of a typed value, whether its JSON is a string, and its text."""
    head, bar, text = spelled.partition("|")
    if bar and "=" not in head:
        return head, True, text
    head, _, text = spelled.partition("=")
    return head, False, text


def _parse(spelled: str) -> object:
    """Reverse _spell. A value that Python cannot hold, such as the year 10000, becomes its text."""
    head, _, text = spelled.partition("|")
    if not (parser := _PARSERS_WITHOUT_DETAIL.get(head)):
        head, is_string, text = _split(spelled)
        parser = _parser_for(head, is_string)
    try:
        return parser(text)
    except UnknownType:
        raise
    except (ValueError, ArithmeticError):
        return text


def restore(prefix: str, document: object, remaining: int) -> object:
    """Return a decoded document with its typed values, given their number. Raise UnknownType if one needs an import."""
    documents = [document]
    containers: list[Any] = [documents]
    for container in containers:  # Breadth first, since typed values are rarely deep within large ones.
        for key, item in container.items() if type(container) is dict else enumerate(container):
            kind = type(item)
            if kind is str and item.startswith(prefix):
                try:
                    container[key] = _parse(item[len(prefix) :])
                except UnknownType as error:
                    raise UnknownType(f"in the field {key!r}, {error}" if type(key) is str else error) from None
                if not (remaining := remaining - 1):
                    return documents[0]
            elif kind is dict or kind is list:
                containers.append(item)
    for container in containers:  # The remaining ones are keys.
        if type(container) is dict and any(key.startswith(prefix) for key in container):
            _restore_keys(prefix, container)
    return documents[0]


def _restore_keys(prefix: str, container: dict[Any, object]) -> None:
    names, items = list(container), list(container.values())
    keys = [_parse(name[len(prefix) :]) if name.startswith(prefix) else name for name in names]
    if len(set(keys)) < len(keys):  # Python takes the keys 0.0 and -0.0 of a map for one.
        keys = [_split(name)[2] if name.startswith(prefix) else name for name in names]
    container.clear()
    container.update(zip(keys, items))
