"""Sees the paths that the user's own code gives to libraries, or tests for existence. Neither raises an audit event.

From Python 3.12, sys.monitoring shows the first argument of each call. A call site is disabled as soon as it has
anything but a path there, so other code runs at its full speed.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable
from itertools import islice
from types import CodeType, FunctionType, MethodDescriptorType

from ._imports import is_own_code

# Python has set aside the other IDs for debuggers, profilers and the like.
_TOOL_IDS = (3, 4)
# The functions of os and os.path, and the methods of Path, that test whether a path exists.
_EXISTENCE_TESTS = frozenset(["exists", "lexists", "isfile", "isdir", "is_file", "is_dir", "stat", "access"])
# A directory with more files is rather a data set than a model.
_MAX_DIRECTORY_FILES = 1000


class PassedPaths:
    """Calls on_passed for each file that a library may open, and on_missing for each path that a test does not find."""

    def __init__(self, on_passed: Callable[[str], None], on_missing: Callable[[str], None]) -> None:
        self._on_passed, self._on_missing = on_passed, on_missing
        self._passed: set[str] = set()
        self._monitoring = getattr(sys, "monitoring", None)
        self._tool = next((i for i in _TOOL_IDS if self._monitoring and not self._monitoring.get_tool(i)), None)
        if self._monitoring and self._tool:
            self._monitoring.use_tool_id(self._tool, "weir")
            self._monitoring.register_callback(self._tool, self._monitoring.events.CALL, self._handle_call)

    def watch(self, code: object) -> None:
        """Watch the calls in code, and in the functions that it defines, if it is the user's own."""
        if self._monitoring and self._tool and isinstance(code, CodeType) and is_own_code(code.co_filename):
            self._monitoring.set_local_events(self._tool, code, self._monitoring.events.CALL)
            for constant in code.co_consts:
                self.watch(constant)

    def _handle_call(self, _code: CodeType, _offset: int, callee: object, argument: object) -> object:
        assert self._monitoring
        try:
            if isinstance(argument, (str, bytes, os.PathLike)) and self._handle_path(callee, argument):
                return None
        except Exception:  # An error here would fail the user's call, as for a text that is too long for a path.
            pass
        return self._monitoring.DISABLE

    def _handle_path(self, callee: object, argument: str | bytes | os.PathLike[str]) -> bool:
        """Return whether the call site must still be watched."""
        package = str(getattr(callee, "__module__", "")).partition(".")[0]
        if package in vars(sys)["stdlib_module_names"] and package != "ctypes":  # Its reads raise audit events.
            is_test = getattr(callee, "__name__", "") in _EXISTENCE_TESTS
            if is_test and not os.path.exists(argument):
                self._on_missing(os.fsdecode(argument))
            return is_test
        # A function of Cython has code too, with a relative file name that would pass for the user's own.
        is_own_function = isinstance(callee, FunctionType) and is_own_code(callee.__code__.co_filename)
        if is_own_function or isinstance(callee, MethodDescriptorType):
            return False
        if not os.path.exists(argument):
            return isinstance(argument, os.PathLike)
        if (path := os.path.abspath(os.fsdecode(argument))) not in self._passed:
            self._passed.add(path)
            for file in _files_at(path):
                self._on_passed(file)
        return True


def _files_at(path: str) -> list[str]:
    """Return a file, or the files of a directory unless others share it, as they do /tmp and the project."""
    mode = os.stat(path).st_mode
    if not stat.S_ISDIR(mode):
        return [path]
    if mode & stat.S_ISVTX or os.path.join(os.getcwd(), "").startswith(os.path.join(path, "")):
        return []
    below = (os.path.join(directory, name) for directory, _, names in os.walk(path) for name in names)
    files = list(islice(below, _MAX_DIRECTORY_FILES + 1))
    return files if len(files) <= _MAX_DIRECTORY_FILES else []
