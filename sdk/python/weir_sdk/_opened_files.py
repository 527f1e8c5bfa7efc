"""Tells weir which files the caller opens. Those hold its items, and weir would take them for the function's."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, BinaryIO

# Names a file with paths that are relative to the pipeline's directory, each followed by a NUL.
INPUT_LIST_VARIABLE = "MAP_INPUT_LIST"
# weir stops recording far below this number.
_MAX_PATHS = 100_000

# For each run: the pipeline's directory, with a final separator, and the paths that its list has.
_lists: dict[BinaryIO, tuple[str, set[str]]] = {}


@contextmanager
def listing_opened_files(list_path: str, directory: str) -> Iterator[None]:
    """List the files below directory that this process opens. After a kill, the next call continues the list."""
    _install_hook()
    os.makedirs(os.path.dirname(list_path), mode=0o700, exist_ok=True)
    with open(list_path, "ab", buffering=0) as file:
        _lists[file] = (os.path.join(os.path.realpath(directory), ""), set())
        try:
            yield
        finally:
            del _lists[file]
            with suppress(FileNotFoundError):
                os.remove(list_path)


@cache  # A hook cannot be removed.
def _install_hook() -> None:
    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if _lists and event == "open":
            with suppress(OSError, TypeError, ValueError):  # An error would fail the open, as for a descriptor.
                _add(os.fsdecode(arguments[0]))

    sys.addaudithook(hook)


def _add(given: str) -> None:
    for path in {os.path.abspath(given), os.path.realpath(given)}:
        for file, (directory, listed) in list(_lists.items()):
            if path.startswith(directory) and path not in listed and len(listed) < _MAX_PATHS:
                listed.add(path)
                file.write(os.fsencode(path.removeprefix(directory)) + b"\0")
