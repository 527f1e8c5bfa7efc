"""Gives a function with frames the cells of CSV as values, and restores the spelling of those that come back unchanged.

A tap marks each such cell with the type of its column, as internal/record/docbuffer/cell.go defines, and has checked
that the cell fits. Any other function gets the text.
"""

from __future__ import annotations

import json
import math
import re
from functools import partial
from typing import Any
from urllib.parse import unquote_plus

from . import _typed
from ._buffers import is_same
from ._codec import UnknownType

_AS_CSV, _AS_TEXT = "c", "s"
_JSON_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?", re.ASCII)
_TRUE_TEXTS = ("true", "t", "yes")


def read_as_values(library: str) -> None:
    """Make this process decode each cell as the value that the library needs."""
    missing_number = math.nan if library in ("numpy", "pandas") else None  # None would make a column of objects.
    _typed.parsers_by_detail["C"] = lambda detail: partial(_parse, detail, missing_number)


def _parse(detail: str, missing_number: float | None, text: str) -> object:
    if detail == "i":
        return int(text) if text else missing_number
    if detail == "f":
        return float(text.replace(",", ".")) if text else missing_number
    if detail.startswith("!"):
        raise UnknownType(unquote_plus(detail[1:]))
    return text.lower() in _TRUE_TEXTS if text else None


def respell(prefix: str, body: str, document: Any, result: object) -> object:
    """Return the result for a document, with the spelling that body has for each cell that is unchanged."""
    if type(result) is not dict:
        return result
    cells = _unchanged_cells(prefix, body, document, result)
    return result | {name: _spell(prefix, cell, document[name]) for name, cell in cells.items()}


def add_to_changes(prefix: str, body: str, document: Any, argument: Any, changes: Any) -> object:
    """Return the changes of a frame that was changed in place, with the cells that respell would give another form."""
    cells = _unchanged_cells(prefix, body, document, argument)
    others = {name: new for name, cell in cells.items() if (new := _spell(prefix, cell, document[name])) is not cell}
    return others | (changes or {}) or None


def _unchanged_cells(prefix: str, body: str, document: Any, result: dict[str, object]) -> dict[str, str]:
    """Return the string that stands for each cell whose value in result is that in document, by its name."""
    start = prefix + "C"
    if start not in body:
        return {}
    return {
        name: item
        for name, item in json.loads(body).items()
        if type(item) is str and item.startswith(start) and name in result and is_same(result[name], document[name])
    }


def _spell(prefix: str, cell: str, value: object) -> object:
    """Return what stands for an unchanged cell. That is not text if it can be helped, since a changed one is not."""
    head, text = cell[: len(prefix) + len("Cpi")], cell[len(prefix) + len("Cpi|") :]
    spelling, detail = head[-2], head[-1]
    if detail == "t" or spelling == _AS_TEXT:
        return cell
    if not text:
        return None
    if detail == "f" and _JSON_NUMBER.fullmatch(text):
        return value if text == repr(value) else f"{head}={text}"
    is_as_json = detail != "f" and text == str(value).lower()
    return cell if spelling == _AS_CSV and not is_as_json else value
