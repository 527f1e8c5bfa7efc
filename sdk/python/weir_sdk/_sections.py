"""Reads and writes sections, which carry the buffers of the frame that follows them.

internal/record/docbuffer/section.go defines the format. In the frame's body, a reference stands for each buffer.
"""

from __future__ import annotations

import json
import math
import os
import re
from _thread import get_ident
from collections.abc import Callable, Sequence
from functools import cache, cached_property, lru_cache
from importlib import import_module
from typing import Any

from ._buffers import ITEM_SIZES, Data, Descriptor, is_buffer, make_restorer, to_buffer
from ._codec import Converter, Decoder, encode, make_encode

SECTION_START = b"\xff"
MAX_DOCUMENT_BYTES = 256 << 20
_MIN_PREFIX_CHARS = 16
_MAX_DIMENSIONS = 64
# Longer tables have the JSON of arrays, or very many buffers, and rarely come twice.
_MAX_CACHED_TABLE_BYTES = 16 << 10

_PREFIX = os.urandom(16).hex()


class Table:
    """The first line of a section, without its newline. The constructor raises ValueError if that is not valid."""

    def __init__(self, line: bytes) -> None:
        try:
            fields = json.loads(line[1:])
            self.prefix: str = fields["prefix"]
            self.descriptors: list[Descriptor] = fields["buffers"]
            self.sizes = [descriptor["bytes"] for descriptor in self.descriptors]
            has_prefix = type(self.prefix) is str and len(self.prefix) >= _MIN_PREFIX_CHARS
            if has_prefix and all(map(_is_valid, self.descriptors)) and sum(self.sizes) <= MAX_DOCUMENT_BYTES:
                return
        except (LookupError, TypeError, RecursionError):
            pass
        raise ValueError(f"the table of a section is not valid: {line[:200]!r}")

    @cached_property
    def restorers(self) -> list[Callable[[bytearray], object]]:
        """The function that makes the value of each buffer. The first use may import numpy or PyTorch."""
        return list(map(make_restorer, self.descriptors))


def _is_valid(descriptor: Descriptor) -> bool:
    size, dtype, shape = descriptor["bytes"], descriptor.get("dtype"), descriptor.get("shape", [])
    if len(shape) > _MAX_DIMENSIONS or not all(type(number) is int and number >= 0 for number in (size, *shape)):
        return False
    if not all(type(descriptor.get(name, "")) is str for name in ("dtype", "numpy", "json")):
        return False
    if descriptor["kind"] == "number":
        return dtype == "float64" and size == ITEM_SIZES[dtype] and not shape
    if descriptor["kind"] not in ("array", "tensor"):
        return descriptor["kind"] == "bytes" and not dtype and not shape
    return size == ITEM_SIZES[dtype] * math.prod(shape) if dtype else bool(descriptor.get("numpy"))


_cached_table = lru_cache(maxsize=256)(Table)


class Section:
    """A section of a request. Its data is read straight into the memory that its arrays will use."""

    def __init__(self, line: bytes) -> None:
        self._table = _cached_table(line) if len(line) <= _MAX_CACHED_TABLE_BYTES else Table(line)
        self._data = list(map(bytearray, self._table.sizes))
        self.size = sum(self._table.sizes)
        # The memory that is still to be filled. The next part is the last.
        self.missing = [memoryview(data) for data in reversed(self._data) if data]

    def advance(self, count: int) -> int:
        """Record that so many bytes were read into the missing memory. Return how many of them went beyond it."""
        missing = self.missing
        while missing and count >= len(missing[-1]):
            count -= len(missing.pop())
        if not missing:
            return count
        missing[-1] = missing[-1][count:]
        return 0

    def fill_from(self, received: bytearray) -> None:
        """Move the start of received into the missing memory."""
        while self.missing and received:
            count = min(len(self.missing[-1]), len(received))
            self.missing[-1][:count] = memoryview(received)[:count]
            del received[:count]
            self.advance(count)

    def is_used_by(self, body: str) -> bool:
        """Report whether a body refers to any of the buffers."""
        return self._table.prefix in body

    def restore(self, documents: list[object], body: str, keeps_data: bool) -> None:
        """Replace the references in the documents of a body with their values, or raise ValueError.

        Unless keeps_data is set, arrays use the section's memory, and a second call would see their changes.
        """
        prefix, restorers = self._table.prefix, self._table.restorers
        remaining, used = body.count(prefix), set()
        containers: list[Any] = [documents]
        for container in containers:  # Breadth first, since references are rarely deep within large values.
            for key, item in container.items() if type(container) is dict else enumerate(container):
                kind = type(item)
                if kind is dict or kind is list:
                    containers.append(item)
                elif kind is str and item.startswith(prefix):
                    index = int(item[len(prefix) :])
                    if not 0 <= index < len(restorers):
                        raise ValueError(f"the section has no buffer {index}")
                    # Equal values share a buffer, but a change of one must not affect the other.
                    is_shared = (keeps_data or index in used) and restorers[index] is not bytes
                    container[key] = restorers[index](self._data[index][:] if is_shared else self._data[index])
                    used.add(index)
                    if not (remaining := remaining - 1):
                        return


class BufferedText(str):
    """JSON text with references, and the buffers to which they refer."""

    __slots__ = ("entries", "data", "size")
    entries: list[str]
    data: list[Data]
    size: int  # Of all data.

    def with_text(self, text: str) -> BufferedText:
        """Return another text for the same buffers."""
        return _with_buffers(text, self.entries, self.data)

    def has_views(self) -> bool:
        """Report whether the user's code can still change the data."""
        return memoryview in map(type, self.data)

    def copy_views(self) -> None:
        """Make the data independent of what the user's code does next."""
        self.data = list(map(bytes, self.data))

    def table_line(self) -> bytes:
        """Return the first line of the section."""
        return f'\xff{{"prefix":"{_PREFIX}","buffers":[{",".join(self.entries)}]}}\n'.encode("latin-1")


def _with_buffers(text: str, entries: list[str], data: list[Data]) -> BufferedText:
    result = BufferedText(text)
    result.entries, result.data, result.size = entries, data, sum(map(len, data))
    return result


def _shift_references(text: str, offset: int) -> str:
    return re.sub(f"(?<={_PREFIX})[0-9]+", lambda index: str(int(index[0]) + offset), text)


def join_lines(lines: Sequence[str], end: str = "") -> str:
    """Return one body for several lines, which then share the indexes of one section."""
    texts: list[str] = []
    entries: list[str] = []
    data: list[Data] = []
    for line in lines:
        if type(line) is not BufferedText:
            texts.append(line)
            continue
        texts.append(_shift_references(line, len(data)))
        entries += line.entries
        data += line.data
    text = "\n".join(texts) + end
    return _with_buffers(text, entries, data) if entries else text


# The buffers of the result that each thread is encoding, by the id of their values. Retaining a value keeps its id
# unique. An encoder that fails is followed by a slower one, which meets the same values again.
collected: dict[int, dict[int, tuple[int, object, str, Data]]] = {}


def _make_collector(otherwise: Converter, notation: str) -> Converter:
    """Return a replacement for the converter otherwise, which collects buffers and returns their references."""
    other_types: set[type] = set()

    def collect(value: Any) -> object:
        if type(value) in other_types:
            return otherwise(value)
        if not is_buffer(value):
            if type(value).__module__ in ("datetime", "decimal"):  # Whether an array is a buffer depends on its dtype.
                other_types.add(type(value))
            return otherwise(value)
        entry, data = to_buffer(value, notation, encode)
        buffers = collected.setdefault(get_ident(), {})
        index = buffers[id(value)][0] if id(value) in buffers else len(buffers)
        buffers[id(value)] = index, value, entry, data
        return f"{_PREFIX}{index}"

    return collect


def attach_collected(text: str) -> str:
    """Return the text that this thread has just encoded, with its buffers if it has any."""
    if not (buffers := collected.pop(get_ident(), None)):
        return text
    _, _, entries, data = map(list, zip(*buffers.values()))
    return _with_buffers(text, entries, data)


@cache
def _typed() -> Any:
    """Each process compiles the modules that it imports, and many never need this one."""
    return import_module("._typed", __package__)


def make_result_encoder(typed_prefix: str) -> Callable[[object], str]:
    """Return a function like encode, but with references. attach_collected must follow it, even after an error."""

    def convert(value: object) -> object:
        return _typed().convert_and_mark(typed_prefix, value)

    def mark(value: object) -> object:
        return _typed().mark(typed_prefix, value)

    return make_encode(_make_collector(convert, "orjson"), _make_collector(convert, ""), mark)


@lru_cache(maxsize=8)
def with_types(typed_prefix: str, decode: Decoder) -> Decoder:
    """Return a decoder that also restores typed values."""

    def decode_with_types(text: str) -> object:
        return _typed().restore(typed_prefix, decode(text), count) if (count := text.count(typed_prefix)) else decode(text)

    return decode_with_types
