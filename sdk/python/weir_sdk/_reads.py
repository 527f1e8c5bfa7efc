"""Tells weir which files, directories, packages, variables and arguments a function uses: those count as its code.

Each is reported once, ahead of the response of the call that has used it. internal/worker/readwatch decides the rest.
"""

from __future__ import annotations

import os
import re
import stat
import sys
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any

from ._child_reads import ChildReader, ChildWriter
from ._imports import ARGV_VARIABLE, compile_own_modules_from_source, is_installed, is_own_code
from ._passed_paths import PassedPaths

if TYPE_CHECKING:  # A child process loads this module without that one.
    from ._frames import Channel

# The bits of readlist.Write.
_MODIFIED, _WRITABLE, _PASSED = 1, 2, 8
# weir stops recording far below this number.
_MAX_NOTICES = 100_000
_SYSTEM_DIRECTORIES = (
    *("/bin", "/dev", "/etc", "/lib", "/nix", "/proc", "/run", "/sys", "/var/run"),
    *("/usr/bin", "/usr/lib", "/usr/lib64", "/usr/share", "/usr/local/lib"),
    *("/Library", "/System", "/opt/homebrew", "/private/etc"),
)
_INSTALLED_MODULE = re.compile(r"(.*/(?:site|dist)-packages/)(?:__pycache__/)?([^/.]+).*\.(?:pyc?|so)$")
_DOT_ENV_FILE = re.compile(r".*/\.env(\.[^/]*)?$")
_PYTHON_COMMAND = re.compile(r"(\bpython[\d.]*|\.py)(?![\w/.])")
# These packages list each directory of sys.path, whatever the function needs.
_IMPORTING_PACKAGES = ("importlib", "_frozen_importlib", "pkg_resources")
# These modules read a variable on behalf of their caller.
_ENVIRON_MODULES = ("os", "collections.abc", "_collections_abc")


def start_in_runner(channel: Channel) -> None:
    """Report what this process and its children read from now on."""
    directory, search_path = os.getcwd(), [os.path.abspath(path) for path in sys.path]
    children = ChildReader(directory, search_path)
    reporter = ReadReporter(lambda notice: channel.queue_report("read", read=notice), directory, search_path)
    reporter.on_import = children.join_multiprocessing
    channel.take_child_messages = children.take_messages

    def redirect() -> None:
        if (descriptor := children.descriptor()) is not None:
            reporter.deliver = ChildWriter(descriptor)

    os.register_at_fork(before=children.descriptor, after_in_child=redirect)


def start_in_child(descriptor: int, directory: str, search_path: list[str]) -> None:
    """Report what a new interpreter reads. Its modules then count as files, so it must open their source."""
    compile_own_modules_from_source(None)
    ReadReporter(ChildWriter(descriptor), directory, search_path)


class ReadReporter:
    """Watches the process from its creation on."""

    def __init__(self, deliver: Callable[[dict[str, object]], None], directory: str, search_path: list[str]) -> None:
        """directory is that of the pipeline, and search_path is sys.path as the interpreter has set it."""
        self.deliver = deliver
        self.on_import: Callable[[], None] = lambda: None
        self._directory, self._search_path = directory, search_path
        self._seen: set[tuple[str, str, int]] = set()
        prefixes = {sys.prefix, sys.base_prefix} - {"/", "/usr", "/usr/local", self._directory}
        foreign = (*_SYSTEM_DIRECTORIES, *prefixes)
        self._foreign = tuple(path + os.sep for path in foreign if not self._directory.startswith(path + os.sep))
        self._watch_variables()
        self._watch_arguments()
        passed = PassedPaths(lambda path: self._report_file(path, _PASSED), self._report_missing)
        handlers: dict[str, Callable[..., None]] = {
            "open": self._handle_open,
            "import": self._handle_import,
            "os.rename": lambda _, target, *__: self._report_file(target, _WRITABLE | _MODIFIED),
            "os.listdir": self._handle_listing,
            "os.scandir": self._handle_listing,
            "sqlite3.connect": self._handle_database,
            "subprocess.Popen": self._handle_program,
            "os.system": self._handle_command,
            "exec": passed.watch,
            "function.__new__": passed.watch,  # as for a function that was pickled
        }

        def hook(event: str, arguments: tuple[Any, ...]) -> None:  # Even id() calls this, so it does the least.
            if event in handlers:
                try:
                    handlers[event](*arguments)
                except (OSError, TypeError, ValueError):  # An error would fail the user's call, as for a descriptor.
                    return

        sys.addaudithook(hook)

    def _report(self, kind: str, name: str, write: int = 0, **fields: object) -> None:
        if (kind, name, write) not in self._seen and len(self._seen) < _MAX_NOTICES:
            self._seen.add((kind, name, write))
            self.deliver({"kind": kind, "name": os.fsencode(name).decode(errors="replace"), "write": write, **fields})

    def _handle_open(self, path: str, _mode: object, flags: int) -> None:
        if flags & os.O_ACCMODE == os.O_RDONLY:
            self._report_file(path)
        elif flags & (os.O_WRONLY | os.O_CREAT | os.O_TRUNC):
            self._report_file(path, _WRITABLE | _MODIFIED)
        else:
            self._report_updated(path)

    def _handle_import(self, name: str, path: str | None, *_: object) -> None:
        if path:  # Only the import of a compiled module has one.
            self._report_file(path)
        elif name.startswith("multiprocessing."):
            self.on_import()

    def _handle_listing(self, given: str | None) -> None:
        path = os.path.abspath(os.fsdecode(given or os.curdir))
        if ("listing", path, 0) in self._seen or is_installed(path):
            return
        callers = _library_callers(sys._getframe(2))
        if any(name.startswith(_IMPORTING_PACKAGES) for name in callers):
            return
        if os.path.isdir(path):
            write = _PASSED if PassedPaths.__module__ in callers else 0
            self._report("listing", path, write, time_ms=time.time_ns() // 1_000_000)
        else:
            self._report_missing(path)

    def _handle_database(self, given: str) -> None:
        name = os.fsdecode(given)
        if name.startswith("file:"):
            from urllib.parse import unquote, urlsplit

            name = unquote(urlsplit(name).path)
        self._report_updated(name)

    def _handle_command(self, *words: str) -> None:
        if any(_PYTHON_COMMAND.search(os.fsdecode(word)) for word in words):
            self._report("python-child", "")

    def _handle_program(self, _executable: str, arguments: list[str], directory: str | None, *_: object) -> None:
        self._handle_command(*arguments)
        for argument in arguments[1:]:
            if os.path.isfile(path := os.path.join(os.fsdecode(directory or ""), os.fsdecode(argument))):
                self._report_file(path, _PASSED)

    def _report_updated(self, path: str) -> None:
        self._report_file(path, _WRITABLE)
        self._report_file(path)

    def _report_missing(self, given: str) -> None:
        path = os.path.abspath(given)
        self._report("dotenv" if _DOT_ENV_FILE.match(path) else "presence", path)

    def _report_file(self, given: str | bytes | os.PathLike[str], write: int = 0) -> None:
        path = os.path.abspath(os.fsdecode(given))
        if ("file", path, write) in self._seen:
            return
        if module := _INSTALLED_MODULE.match(path):
            self._report("import", module[1] + module[2], is_on_search_path=module[1][:-1] in self._search_path)
        elif is_installed(path) or path.startswith(self._foreign):
            return
        elif _DOT_ENV_FILE.match(path):
            self._report("dotenv", path)
        elif self._is_hidden(path):
            return
        elif write & _WRITABLE:
            self._report("file", path, write)
        elif not os.path.exists(path):
            self._report_missing(path)
        elif stat.S_ISREG((status := os.stat(path)).st_mode):
            self._report("file", path, write, size=status.st_size, mod_time_ns=status.st_mtime_ns)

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
    return is_own_code(frame.f_code.co_filename)


def _library_callers(frame: FrameType | None) -> list[str]:
    """Return the names of the modules between a frame and the user's own code."""
    names = []
    while frame and not is_own_code(frame.f_code.co_filename):
        names.append(str(frame.f_globals.get("__name__")))
        frame = frame.f_back
    return names
