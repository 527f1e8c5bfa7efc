"""Tells weir which files, packages, variables and arguments a function uses, because those count as its code.

Each is reported once, ahead of the response of the call that has used it. internal/worker/readwatch decides the rest.
"""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Callable, Iterator
from typing import Any

from ._frames import Channel
from ._imports import ARGV_VARIABLE, is_installed

# The bits of readlist.Write.
_MODIFIED, _WRITABLE = 1, 2
# weir stops recording far below this number.
_MAX_NOTICES = 100_000
_EVENTS = frozenset(["open", "import", "os.rename", "sqlite3.connect"])
_SYSTEM_DIRECTORIES = (
    *("/bin", "/dev", "/etc", "/lib", "/nix", "/proc", "/run", "/sys", "/var/run"),
    *("/usr/bin", "/usr/lib", "/usr/lib64", "/usr/share", "/usr/local/lib"),
    *("/Library", "/System", "/opt/homebrew", "/private/etc"),
)
_INSTALLED_MODULE = re.compile(r"(.*/(?:site|dist)-packages/)(?:__pycache__/)?([^/.]+).*\.(?:pyc?|so)$")
# These modules read a variable on behalf of their caller.
_ENVIRON_MODULES = ("os", "collections.abc", "_collections_abc")


class ReadReporter:
    """Watches the process from its creation on."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._directory = os.getcwd()
        self._seen: set[tuple[str, str, int]] = set()
        prefixes = {sys.prefix, sys.base_prefix} - {"/", "/usr", "/usr/local", self._directory}
        foreign = (*_SYSTEM_DIRECTORIES, *prefixes)
        self._foreign = tuple(path + os.sep for path in foreign if not self._directory.startswith(path + os.sep))
        self._watch_variables()
        self._watch_arguments()
        handle = self._handle

        def hook(event: str, arguments: tuple[Any, ...]) -> None:  # Even id() calls this, so it does the least.
            if event in _EVENTS:
                handle(event, arguments)

        sys.addaudithook(hook)

    def _is_new(self, kind: str, name: str, write: int = 0) -> bool:
        if (kind, name, write) in self._seen or len(self._seen) >= _MAX_NOTICES:
            return False
        self._seen.add((kind, name, write))
        return True

    def _send(self, kind: str, name: str, **fields: int) -> None:
        name = os.fsencode(name).decode(errors="replace")
        self._channel.queue_report("read", read={"kind": kind, "name": name, **fields})

    def _report(self, kind: str, name: str) -> None:
        if self._is_new(kind, name):
            self._send(kind, name)

    def _handle(self, event: str, arguments: tuple[Any, ...]) -> None:
        try:
            if event == "open" and arguments[2] & os.O_ACCMODE == os.O_RDONLY:
                self._report_file(arguments[0])
            elif event == "open" and arguments[2] & (os.O_WRONLY | os.O_CREAT | os.O_TRUNC):
                self._report_file(arguments[0], _WRITABLE | _MODIFIED)
            elif event == "os.rename":
                self._report_file(arguments[1], _WRITABLE | _MODIFIED)
            elif event != "import":  # The mode r+, or a database.
                self._report_file(arguments[0], _WRITABLE)
                self._report_file(arguments[0])
            elif arguments[1]:  # Only the import of a compiled module has a path.
                self._report_file(arguments[1])
        except (OSError, TypeError, ValueError):  # An error here would fail the user's call, as for a descriptor.
            pass

    def _report_file(self, given: str | bytes | os.PathLike[str], write: int = 0) -> None:
        path = os.path.abspath(os.fsdecode(given))
        if ("file", path, write) in self._seen:
            return
        if module := _INSTALLED_MODULE.match(path):
            self._report("package", module[1] + module[2])
        elif is_installed(path) or path.startswith(self._foreign) or self._is_hidden(path):
            return
        elif write:
            if self._is_new("file", path, write):
                self._send("file", path, write=write)
        elif stat.S_ISREG((status := os.stat(path)).st_mode) and self._is_new("file", path):
            self._send("file", path, size=status.st_size, mod_time_ns=status.st_mtime_ns)

    def _is_hidden(self, path: str) -> bool:
        parts = os.path.relpath(path, self._directory).split(os.sep)
        return any(part.startswith(".") and part != os.pardir for part in parts)

    def _watch_variables(self) -> None:
        """Report the variables that the user's own code asks for by name."""
        report = self._report
        # The names that the last iteration has produced. Looking up those very objects copies the environment.
        listed: dict[str, str] = {}

        class Environ(os._Environ):  # type: ignore[type-arg]
            def __iter__(self) -> Iterator[str]:
                names = list(super().__iter__())
                listed.clear()
                listed.update(zip(names, names))
                return iter(names)

            def __getitem__(self, name: str) -> object:
                if isinstance(name, str) and listed.get(name) is not name and _is_called_by_own_code():
                    report("variable", name)
                return super().__getitem__(name)

        os.environ.__class__ = Environ

    def _watch_arguments(self) -> None:
        """Report any use of the arguments of a script that calls map. Many libraries look at the script's name."""
        report = self._report

        def watched(method: Callable[..., object]) -> Callable[..., object]:
            def call(argv: list[str], *arguments: object) -> object:
                if method is not list.__getitem__ or arguments != (0,):
                    report("arguments", ARGV_VARIABLE)
                return method(argv, *arguments)

            return call

        readers = "__getitem__ __iter__ __reversed__ __len__ __contains__ __eq__ __add__ __repr__ copy count index pop"
        methods = {name: watched(getattr(list, name)) for name in readers.split()}
        sys.argv = type("list", (list,), {**methods, "__reduce__": lambda argv: (list, (argv.copy(),))})(sys.argv)


def _is_called_by_own_code() -> bool:
    frame = sys._getframe(1)
    while frame.f_back and (frame := frame.f_back).f_globals.get("__name__", "") in _ENVIRON_MODULES:
        pass
    path = frame.f_code.co_filename
    return not is_installed(path) and not path.startswith(("<frozen ", "<_weir_runner", "<weir_sdk"))
