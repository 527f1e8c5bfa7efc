"""Manages the directories below the data_dir of `map`. Each function has its own, so that one map can feed another."""

from __future__ import annotations

import glob
import hashlib
import inspect
import json
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress

from ._map_source import DIGEST_LENGTH, Source

# The directories of the pickled functions that this process has run.
_claimed: set[str] = set()


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def claim_directory(data_dir: str, source: Source, function: Callable[..., object], inherits: bool) -> None:
    """Prepare the directory of a pickled function, whose name changes with each edit.

    With inherits, a new directory starts as a copy of that of the version before. Only the function's name can tell
    which one that is, so a ValueError is raised where the name may belong to another function.
    """
    directory = os.path.join(data_dir, source.name)
    earlier = glob.glob(glob.escape(directory[:-DIGEST_LENGTH]) + "[0-9a-f]" * DIGEST_LENGTH)
    if inherits and earlier and directory not in earlier:
        if not _has_unique_name(function, earlier):
            raise ValueError("keep cannot tell which results are this function's: define it at the top level")
        with tempfile.TemporaryDirectory(prefix=".", dir=data_dir) as temporary:
            copy = shutil.copytree(max(earlier, key=os.path.getmtime), os.path.join(temporary, "copy"))
            os.rename(copy, directory)
    _claimed.add(directory)


def _has_unique_name(function: Callable[..., object], earlier: list[str]) -> bool:
    """Lambdas, partials, instances and the closures of one factory share their names."""
    module = sys.modules.get(getattr(function, "__module__", ""))
    if getattr(module, getattr(function, "__qualname__", ""), None) is function:
        return True
    is_named = inspect.isfunction(function) and function.__name__ != "<lambda>"
    return is_named and len(earlier) == 1 and earlier[0] not in _claimed


class ScriptArguments:
    """Records with which arguments each version of a script has first stored results. weir sees them as a secret."""

    def __init__(self, data_dir: str, source: Source, starts_over: bool, keeps_results: bool) -> None:
        self._path = os.path.join(data_dir, f".{source.name}.arguments")
        self._arguments = _digest(json.dumps(sys.argv[1:]).encode())
        with open(sys.modules["__main__"].__file__ or "", "rb") as script:
            self._version = _digest(script.read())
        self._is_recorded = False
        self._by_version: dict[str, str] = {}  # oldest first
        if not starts_over and os.path.isdir(os.path.join(data_dir, source.name)):
            with suppress(OSError, ValueError), open(self._path) as file:
                self._by_version = json.load(file)
        if keeps_results and self._by_version:  # The results of the latest version become those of this one.
            self._by_version.setdefault(self._version, list(self._by_version.values())[-1])

    def have_changed(self) -> bool:
        """Report whether stored results come from other arguments."""
        return self._by_version.get(self._version, self._arguments) != self._arguments

    def record(self) -> None:
        """Store the record, unless that is done. Call it when the run has a result."""
        if self._is_recorded:
            return
        self._is_recorded = True
        self._by_version.setdefault(self._version, self._arguments)
        with open(self._path + ".new", "w") as file:
            json.dump(self._by_version, file)
        os.replace(file.name, self._path)
