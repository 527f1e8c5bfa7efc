"""Manages the directories below the data_dir of `map`. Each function has its own, so that one map can feed another."""

from __future__ import annotations

import glob
import inspect
import os
import shutil
import sys
import tempfile
from collections.abc import Callable

from ._source import DIGEST_LENGTH, Source

# The directories of the pickled functions that this process has run.
_claimed: set[str] = set()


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
