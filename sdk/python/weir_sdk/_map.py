"""Runs a function over items with `weir run`, as a process pool would."""

from __future__ import annotations

import json
import os
import re
import selectors
import subprocess
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import Any

from ._codec import decode_exactly, encode
from ._executable import find_weir
from ._imports import ARGV_VARIABLE
from ._map_inputs import INPUT_LIST_VARIABLE, listing_opened_files
from ._map_pickle import StablePickler
from ._map_results import claim_directory
from ._map_source import FunctionPickler, PathText, locate
from ._map_values import (
    CHANGE_ERROR,
    LOCAL_PICKLE_VARIABLE,
    MARK_FIELD,
    PICKLE_FIELD,
    PICKLE_VARIABLE,
    find_json_change,
    is_marked,
    to_text,
    unpickle,
)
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
# The default of record_max with pickle, whose users send arrays and tables.
_PICKLE_RECORD_MAX = "64MiB"
# weir's notices about --from-start, which map passes by itself.
_NEEDLESS_NOTICE = re.compile(
    r"weir: (deleted the read positions|--from-start repeats the calls|the last run was stopped)"
)
# weir's advice, in the terms of map.
_ADVICE = {
    "raise deadline if it is slow": "if it is slow, pass a longer one, as in deadline='10m'",
    "raise record-max": "pass a larger limit, as in record_max='64MiB'",
    "--keep map": "keep=True",
    "--forget map": "forget=True",
}


def map(
    function: Callable[..., object],
    items: Iterable[object],
    *,
    on: str | Sequence[str] | None = None,
    data_dir: PathText | None = None,
    project: PathText | dict[str, Any] | None = None,
    record_max: str | None = None,
    pickle: bool = False,
    forget: bool = False,
    keep: bool = False,
    return_exceptions: bool = False,
    **settings: object,
) -> Generator[Any, None, None]:
    """Yield the result of function for each item, in order.

    Items and results travel as JSON, unless that would change them. With on, such a value needs pickle=True.
    on names ssh hosts, and data_dir remembers results. forget deletes those first, and keep uses them despite an edit.
    project and all other keywords are those of a pipeline file.
    record_max, as in "16MiB", is its key record-max, which limits an item together with its result.
    A failed item raises a WeirError with its traceback, which return_exceptions yields instead.
    Closing the generator stops the run.
    """
    if os.environ.get("WEIR_PIPELINE", "").startswith(_PIPELINE_NAME):
        # weir does not restart a process after an ImportError.
        raise ImportError('weir_sdk.map cannot run in its own workers: call it under if __name__ == "__main__":')
    if reserved := _RESERVED_SETTINGS.intersection(settings):
        raise TypeError(f"map does not take {', '.join(sorted(reserved))}")
    if pickle and "accept" in settings:
        raise TypeError("accept cannot read a pickled result: raise an exception in the function instead")
    if keep and (forget or data_dir is None):
        raise ValueError("keep needs data_dir, and cannot be combined with forget")
    executable = find_weir()
    project_keys = dict(project) if isinstance(project, dict) else {"dir": project} if project else {}
    project_dir = os.fspath(project_keys.get("dir", ".")) if project_keys else None
    data_dir = None if data_dir is None else os.path.abspath(data_dir)
    pickler = FunctionPickler(data_dir, pickles_items=pickle)
    source = locate(function, project_dir, bool(on), "batch" in settings, pickler)
    is_script = getattr(function, "__module__", "") == "__main__" and not source.module_text

    role: dict[str, Any] = {"function": source.reference, "outage": "off"}
    command = [executable, "run"]
    # Variables such as WEIR_LIMIT would set flags.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
    if on:
        command.append("--on=" + (on if isinstance(on, str) else ",".join(on)))
    elif not project_keys:
        role["interpreter"] = sys.executable
        environment["PYTHONPATH"] = os.pathsep.join(os.path.abspath(path) for path in sys.path)
    if data_dir is not None:
        role["remember"] = True
        command += ["--from-start", "--data-dir=" + os.path.join(data_dir, source.name)]
        command += ["--forget=map"] * forget + ["--keep=map"] * keep
        environment[INPUT_LIST_VARIABLE] = os.path.join(data_dir, f".{source.name}.inputs")
        if source.module_text:
            claim_directory(data_dir, source, function, inherits=keep)
    role = _escape_variables({**role, **settings})
    argv = json.dumps(sys.argv[1:])
    if getattr(function, "__module__", "") == "__main__" and len(argv) <= _MAX_ARGV_BYTES:
        environment[ARGV_VARIABLE] = argv  # The workers import the script, which may read its arguments then.
        role["env"] = {**role.get("env", {}), ARGV_VARIABLE: "${" + ARGV_VARIABLE + "}"}
    mode, pickles_locally = "script" if is_script else "module", not on and "accept" not in settings
    if pickle:
        role["env"] = {**role.get("env", {}), PICKLE_VARIABLE: mode}
    elif pickles_locally:
        environment[LOCAL_PICKLE_VARIABLE] = mode
    pipeline = _build_pipeline(role, project_keys, record_max or (_PICKLE_RECORD_MAX if pickle else None))
    codec = _Codec(pickler.for_items(is_script) if pickle or pickles_locally else None, pickles_all=pickle)

    def run() -> Generator[Any, None, None]:
        with ExitStack() as cleanup:
            cleanup.enter_context(source.written())
            if data_dir is not None:
                cleanup.enter_context(listing_opened_files(environment[INPUT_LIST_VARIABLE], source.directory))
            process = _start(command, pipeline, source.directory, environment)
            cleanup.callback(_stop, process)
            yield from _Exchange(process, iter(items), codec, return_exceptions).results()

    return run()


class _Codec:
    """Converts items and results. Without a pickler, a value that JSON would change is an error."""

    def __init__(self, pickler: StablePickler | None, pickles_all: bool) -> None:
        self._pickler, self._pickles_all = pickler, pickles_all

    def encode_item(self, item: object) -> str:
        change = "" if self._pickles_all else find_json_change(item)
        if not change and not self._pickles_all:
            return encode(item)
        if not self._pickler:
            raise TypeError(CHANGE_ERROR.format("an item", change))
        text = f'"{to_text(self._pickler.dumps(item))}"'
        return text if self._pickles_all else f'{{"{MARK_FIELD}":{text}}}'

    def decode_result(self, result: Any) -> object:
        if self._pickles_all and result is not None:
            return unpickle(result[PICKLE_FIELD])
        if not is_marked(result):
            return result
        if not self._pickler:  # Only a local run can have stored it, unless a host sends what it should not.
            raise WeirError("a result is pickled, which needs pickle=True")
        return unpickle(result[MARK_FIELD])


def _reword(message: str) -> str:
    for advice, for_map in _ADVICE.items():
        message = message.replace(advice, for_map)
    return message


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

    def __init__(
        self, process: subprocess.Popen[bytes], items: Iterator[object], codec: _Codec, yields_errors: bool
    ) -> None:
        assert process.stdin and process.stdout and process.stderr
        self._process = process
        self._stdin, self._stdout, self._stderr = process.stdin, process.stdout, process.stderr
        self._items, self._codec, self._yields_errors = items, codec, yields_errors
        self._items_error: Exception | None = None  # is raised after the results of the earlier items
        self._sent = self._yielded = 0
        self._unwritten = memoryview(b"")
        self._partial_line = bytearray()
        self._partial_message = b""
        self._stderr_tail = ""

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
                        self._relay_messages(chunk)
        self._relay_messages(b"\n" if self._partial_message else b"")
        if self._process.wait() != 0:
            raise WeirError(f"weir run exited with code {self._process.returncode}: {self._stderr_tail.strip()}")
        yield from self._dropped_before(self._sent)
        if self._items_error:
            raise self._items_error

    def _relay_messages(self, chunk: bytes) -> None:
        *lines, self._partial_message = (self._partial_message + chunk).split(b"\n")
        for line in lines:
            message = _reword(line.decode(errors="replace")) + "\n"
            if not _NEEDLESS_NOTICE.match(message):
                sys.stderr.write(message)
                self._stderr_tail = (self._stderr_tail + message)[-8192:]

    def _write_item(self) -> bool:
        """Write what fits of the next item, and report whether more may follow."""
        if not self._unwritten:
            try:
                line = f'{{"index":{self._sent},"item":{self._codec.encode_item(next(self._items))}}}\n'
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
            self._yielded += 1
            if "error" not in document:
                try:
                    result = self._codec.decode_result(document.get("result"))
                except (AttributeError, ImportError) as cause:
                    document["error"] = f"its result cannot be unpickled: {cause}; define its class at the top level"
                else:
                    yield result
                    continue
            error = WeirError(f"item {index} failed: {_reword(document['error'])}")
            if not self._yields_errors:
                raise error
            yield error

    def _dropped_before(self, index: int) -> Iterator[None]:
        """Yield None for each earlier item whose function has returned DROP."""
        while self._yielded < index:
            self._yielded += 1
            yield None
