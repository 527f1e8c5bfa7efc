"""Decodes what a run writes to stdout: the lines of a sink, with their bytes, arrays and typed values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from ._codec import UnknownType, decode_exactly
from ._sections import SECTION_START, Section, with_types
from .errors import WeirError


def decode_results(chunks: Iterable[bytes], typed_prefix: str) -> Iterator[Any]:
    """Yield the value of each line that is JSON, and the text of any other."""
    decode = with_types(typed_prefix, decode_exactly)
    received, section, searched = bytearray(), None, 0
    for chunk in chunks:
        received += chunk
        while True:
            if section and section.missing:
                section.fill_from(received)
            if (end := received.find(b"\n", searched)) < 0:
                searched = len(received)
                break
            line, searched = bytes(received[:end]), 0
            del received[: end + 1]
            if line.startswith(SECTION_START + b'{"prefix":'):
                section = Section(line)  # It serves all lines of the next record.
                continue
            text = line.decode(errors="surrogateescape")
            try:
                documents = [decode(text)]
            except UnknownType as error:
                raise WeirError(f"a result cannot be decoded: {error}") from None
            except ValueError:
                documents = [text]
            if section and section.is_used_by(text):
                section.restore(documents, text, keeps_data=True)
            yield documents[0]
