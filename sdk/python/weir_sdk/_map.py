"""Runs a function over items with `weir run`, as a process pool would."""

from __future__ import annotations

import json
import os
import selectors
import shutil
import subprocess
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import Any

from ._codec import decode_exactly, encode
from ._imports import ARGV_VARIABLE
from ._map_source import PathText, locate
from .errors import WeirError

_PIPELINE_NAME = "weir-sdk-map"
# map sets these keys of the role itself, or cannot work with them.
_RESERVED_SETTINGS = {"function", "body", "output", "under", "input", "requires", "order", "send"}
# weir replaces ${NAME} in these settings.
_EXPANDED_SETTINGS = {"args", "env", "interpreter", "function"}
_CHUNK_BYTES = 1 << 16
# Longer arguments of a script, as after a large wildcard, do not reach its workers. Linux limits a variable to 128 KiB.
_MAX_ARGV_BYTES = 32 << 10
# The time that calls in progress get after the caller has left, so that their results are remembered.
_STOP_SECONDS = 2


def map(
    function: Callable[..., object],
    items: Iterable[object],
    *,
    on: str | Sequence[str] | None = None,
    data_dir: PathText | None = None,
    project: PathText | dict[str, Any] | None = None,
    record_max: str | None = None,
    **settings: object,
) -> Generator[Any, None, None]:
    """Yield the result of function for each item, in order. Items and results must have a JSON form.

    on names ssh hosts, and data_dir remembers results. project and all other keywords are those of a pipeline file.
    record_max, as in "16MiB", is its key record-max, which limits an item together with its result.
    A failed item raises a WeirError with its traceback. Closing the generator stops the run.
    """
    if os.environ.get("WEIR_PIPELINE", "").startswith(_PIPELINE_NAME):
        # weir does not restart a process after an ImportError.
        raise ImportError('weir_sdk.map cannot run in its own workers: call it under if __name__ == "__main__":')
    if reserved := _RESERVED_SETTINGS.intersection(settings):
        raise TypeError(f"map does not take {', '.join(sorted(reserved))}")
    executable = shutil.which("weir")
    if executable is None:
        raise WeirError("weir_sdk.map needs the program weir, which is not on the PATH")
    project_keys = dict(project) if isinstance(project, dict) else {"dir": project} if project else {}
    project_dir = os.fspath(project_keys.get("dir", ".")) if project_keys else None
    source = locate(function, project_dir, is_remote=bool(on), takes_batches="batch" in settings)

    role: dict[str, Any] = {"function": source.reference, "outage": "off"}
    command = [os.path.abspath(executable), "run"]
    # Variables such as WEIR_LIMIT would set flags.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
    if on:
        command.append("--on=" + (on if isinstance(on, str) else ",".join(on)))
    elif not project_keys:
        role["interpreter"] = sys.executable
        environment["PYTHONPATH"] = os.pathsep.join(os.path.abspath(path) for path in sys.path)
    if data_dir is not None:  # Each function has its own directory, so that one map can feed another.
        role["remember"] = True
        command += ["--from-start", "--data-dir=" + os.path.join(os.path.abspath(data_dir), source.name)]
    role = _escape_variables({**role, **settings})
    argv = json.dumps(sys.argv[1:])
    if getattr(function, "__module__", "") == "__main__" and len(argv) <= _MAX_ARGV_BYTES:
        environment[ARGV_VARIABLE] = argv  # The workers import the script, which may read its arguments then.
        role["env"] = {**role.get("env", {}), ARGV_VARIABLE: "${" + ARGV_VARIABLE + "}"}
    pipeline = _build_pipeline(role, project_keys, record_max)

    def run() -> Generator[Any, None, None]:
        with ExitStack() as cleanup:
            cleanup.enter_context(source.written())
            process = _start(command, pipeline, source.directory, environment)
            cleanup.callback(_stop, process)
            yield from _Exchange(process, iter(items)).results()

    return run()


def _escape_variables(role: dict[str, Any]) -> dict[str, Any]:
    """Return the role with settings in which weir replaces nothing."""
    escaped = {key: encode(role[key]).replace("${", "$${") for key in _EXPANDED_SETTINGS.intersection(role)}
    return {**role, **{key: json.loads(text) for key, text in escaped.items()}}


def _build_pipeline(role: dict[str, object], project_keys: dict[str, Any], record_max: str | None) -> bytes:
    """Return the pipeline file. Each line has its item's index, which is hidden from the function and remember."""
    pipeline: dict[str, object] = {
        "pipeline": _PIPELINE_NAME,
        "graph": "items -> map -> results\nmap.dead -> errors -> results",
        "roles": {
            "items": {"tap": "stdin", "records": "line"},
            "map": {**role, "body": ".item", "output": "merge", "under": "result"},
            "errors": {"jq": '{index, error: $meta.headers["weir-reason"]}'},
            "results": {"sink": "stdout", "order": "source"},
        },
    }
    if project_keys:
        pipeline["project"] = {**project_keys, "dir": "."}
    if record_max:
        pipeline["record-max"] = record_max
    return json.dumps(pipeline, default=os.fspath, ensure_ascii=False).encode()


def _start(command: list[str], pipeline: bytes, directory: str, environment: dict[str, str]) -> subprocess.Popen[bytes]:
    """Start weir with its pipeline file on a pipe, which makes the file's paths relative to directory."""
    read_end, write_end = os.pipe()
    with suppress(BrokenPipeError), open(write_end, "wb") as pipeline_file:
        try:
            process = subprocess.Popen(
                [*command, f"/dev/fd/{read_end}"],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=[read_end],
                cwd=directory,
                env=environment,
            )
        finally:
            os.close(read_end)
        pipeline_file.write(pipeline)
    return process


def _stop(process: subprocess.Popen[bytes]) -> None:
    """End weir. The first signal lets it finish its calls, and the second does not."""
    for send_signal in (process.terminate, process.terminate, process.kill):
        send_signal()
        with suppress(subprocess.TimeoutExpired):
            _discard_output(process)
            break
    with process:  # closes the pipes
        pass


def _discard_output(process: subprocess.Popen[bytes]) -> None:
    if process.stdin:
        process.stdin.close()
        process.stdin = None
    process.communicate(timeout=_STOP_SECONDS)


class _Exchange:
    """Writes items and reads results in the caller's thread. weir's backpressure bounds how far the items run ahead."""

    def __init__(self, process: subprocess.Popen[bytes], items: Iterator[object]) -> None:
        assert process.stdin and process.stdout and process.stderr
        self._process = process
        self._stdin, self._stdout, self._stderr = process.stdin, process.stdout, process.stderr
        self._items = items
        self._items_error: Exception | None = None  # is raised after the results of the earlier items
        self._sent = self._yielded = 0
        self._unwritten = memoryview(b"")
        self._partial_line = bytearray()
        self._stderr_tail = b""

    def results(self) -> Iterator[object]:
        os.set_blocking(self._stdin.fileno(), False)
        with selectors.DefaultSelector() as selector:
            selector.register(self._stdout, selectors.EVENT_READ)
            selector.register(self._stderr, selectors.EVENT_READ)
            selector.register(self._stdin, selectors.EVENT_WRITE)
            while selector.get_map():
                for key, _ in selector.select():
                    if key.fileobj is self._stdin:
                        if not self._write_item():
                            selector.unregister(self._stdin)
                            self._stdin.close()
                    elif not (chunk := os.read(key.fd, _CHUNK_BYTES)):
                        selector.unregister(key.fileobj)
                    elif key.fileobj is self._stdout:
                        yield from self._parse_results(chunk)
                    else:
                        sys.stderr.write(chunk.decode(errors="replace"))
                        self._stderr_tail = (self._stderr_tail + chunk)[-8192:]
        if self._process.wait() != 0:
            message = self._stderr_tail.decode(errors="replace").strip()
            raise WeirError(f"weir run exited with code {self._process.returncode}: {message}")
        yield from self._dropped_before(self._sent)
        if self._items_error:
            raise self._items_error

    def _write_item(self) -> bool:
        """Write what fits of the next item, and report whether more may follow."""
        if not self._unwritten:
            try:
                line = f'{{"index":{self._sent},"item":{encode(next(self._items))}}}\n'
            except StopIteration:
                return False
            except Exception as error:
                self._items_error = error
                return False
            self._unwritten = memoryview(line.encode())
            self._sent += 1
        try:
            self._unwritten = self._unwritten[self._stdin.write(self._unwritten) or 0 :]
        except BrokenPipeError:  # weir's exit will explain it.
            return False
        return True

    def _parse_results(self, chunk: bytes) -> Iterator[object]:
        self._partial_line += chunk
        if b"\n" not in chunk:
            return
        *lines, self._partial_line = self._partial_line.split(b"\n")
        for line in lines:
            document: Any = decode_exactly(line.decode())
            index = document["index"]
            if index < self._yielded:
                raise WeirError(f"item {index} has several results: return a list instead of an iterator")
            yield from self._dropped_before(index)
            if "error" in document:
                raise WeirError(f"item {index} failed: {document['error']}")
            self._yielded += 1
            yield document.get("result")

    def _dropped_before(self, index: int) -> Iterator[None]:
        """Yield None for each earlier item whose function has returned DROP."""
        while self._yielded < index:
            self._yielded += 1
            yield None
