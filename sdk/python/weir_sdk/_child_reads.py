"""Lets the child processes of a function report what they read, as those of a process pool or a DataLoader must.

Only the runner may write to weir. A child therefore appends its messages to a file without a name, and the runner
passes them on ahead of its next responses. A fork inherits the file and the hooks. A new interpreter gets both
within the settings that multiprocessing copies to each of its processes.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from typing import IO, Any

# Runs in a new interpreter, which cannot import the runner's modules.
_START_IN_CHILD = """
import sys, types
for name, source in sources:
    module = sys.modules[name] = types.ModuleType(name)
    module.__package__ = package
    exec(compile(source, f"<{name}>", "exec"), vars(module))
sys.modules[package + "._reads"].start_in_child(descriptor.detach(), *arguments)
"""
# In the order of their imports.
_CHILD_MODULES = ("_imports", "_child_reads", "_passed_paths", "_reads")


class ChildWriter:
    """The end of a child process."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._status = os.fstat(descriptor)

    def __call__(self, notice: dict[str, object]) -> None:
        with suppress(OSError):
            if os.path.samestat(os.fstat(self._descriptor), self._status):  # A child may have reused the number.
                os.write(self._descriptor, b'{"runner":"read","read":%s}\n' % json.dumps(notice).encode())


class ChildReader:
    """The end of the runner. It creates the file when the first child starts."""

    def __init__(self, *child_arguments: object) -> None:
        self._child_arguments = child_arguments
        self._file: IO[bytes] | None = None
        self._offset = 0

    def descriptor(self) -> int | None:
        """Return that of the file, or None if there is no temporary directory."""
        if not self._file:
            import fcntl
            import tempfile

            with suppress(OSError):
                file = tempfile.TemporaryFile()  # noqa: SIM115 (It lasts as long as the process.)
                fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
                self._file = self._file or file  # Another thread may have been faster.
        return self._file.fileno() if self._file else None

    def take_messages(self) -> str:
        """Return the complete lines that are new."""
        if not self._file:
            return ""
        descriptor = self._file.fileno()
        data = os.pread(descriptor, os.fstat(descriptor).st_size - self._offset, self._offset)
        length = data.rfind(b"\n") + 1
        self._offset += length
        return data[:length].decode()

    def join_multiprocessing(self) -> None:
        """Become a part of each later process, once multiprocessing has been imported."""
        process = getattr(sys.modules.get("multiprocessing.process"), "_current_process", None)
        if process:
            process._config["weir_reads"] = self

    def __reduce__(self) -> tuple[Any, ...]:
        """Unpickling starts the reports of a new interpreter, before it imports any of the user's code."""
        from multiprocessing.reduction import DupFd

        descriptor, loader = self.descriptor(), getattr(__spec__, "loader", None)
        if descriptor is None or not loader:
            return (tuple, ())
        sources = [(f"{__package__}.{name}", loader.sources[name + ".py"]) for name in _CHILD_MODULES]
        names = {"package": __package__, "sources": [(__package__, ""), *sources], "descriptor": DupFd(descriptor)}
        return (exec, (_START_IN_CHILD, {**names, "arguments": self._child_arguments}))
