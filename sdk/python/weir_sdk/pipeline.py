"""Builds a pipeline from Python values. A run writes its pipeline file to a pipe, and starts `weir run` on that."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from itertools import islice
from typing import Any, NamedTuple

from ._graph import VARIABLE_MARK, Outlet, Role, check_name
from ._imports import STAGE_VARIABLE
from ._launch import FILE_KEYWORDS, TYPED_PREFIX, Launch
from ._source import PathText
from .errors import RunFailed

# The time that calls in progress get after the caller has left a loop over results.
STOP_SECONDS = 2
_NAME_OF_ROWS = re.compile(r"\.(csv|tsv|json)(\.(gz|zst|bz2|xz|lz4))?$", re.IGNORECASE)
_SUMMARY_START = b'{"pipeline":'


class Summary(NamedTuple):
    """What a run has done. `details` has all that `weir run --json` prints."""

    state: str
    lines_in: int
    lines_out: int
    dead_letters: int
    seconds: float
    calls: Mapping[str, int]
    """With a data directory, the number of calls that each function, program or endpoint has made, by its role."""
    details: Mapping[str, Any]


class Stream:
    """The records that leave a stage. A stream never changes, so using it twice is a fork. `read` makes the first.

    The keywords of a stage are the keys of its role, and `batch=256` is short for `batch={"lines": 256}`.
    """

    def __init__(self, outlets: Sequence[Outlet]) -> None:
        self._outlets = tuple(outlets)

    def map(self, function: Callable[..., object], /, *, name: str | None = None, **keys: object) -> Stream:
        """Call a function, or an instance of a class, with each document. A result of None emits nothing."""
        return self._add_function(function, name, keys)

    def flat_map(self, function: Callable[..., object], /, *, name: str | None = None, **keys: object) -> Stream:
        """Emit each value that the function yields, or returns in a list."""
        if "batch" in keys:
            raise TypeError("flat_map does not take batch: use map with batch, and then flat_map")
        return self._add_function(function, name, _with_stage(keys, "flat_map"))

    def filter(self, function: Callable[..., object], /, *, name: str | None = None, **keys: object) -> Stream:
        """Keep the documents for which the function is true. With batch, it returns a truth value for each."""
        if "body" in keys or keys.get("input") in ("numpy", "pandas", "polars", "arrow", "path"):
            keys = {"output": "merge", **keys}  # The function does not get the document that it must pass on.
        return self._add_function(function, name, _with_stage(keys, "filter"))

    def role(self, name: str, /, **keys: object) -> Stream:
        """Add any other role, such as a program, an endpoint or an aggregate."""
        return _stream_of(Role(name, "", _expand_batch(keys), self._outlets))

    def port(self, name: str) -> Stream:
        """Return what the last stage emits on another port, such as "dead" or one of a route."""
        return Stream([Outlet(outlet.role, check_name(name)) for outlet in self._outlets])

    def write(self, target: PathText | Mapping[str, object], /, *, name: str | None = None, **keys: object) -> Pipeline:
        """End in a file, an S3 address, a directory whose name ends in a slash, or the sink that a mapping gives."""
        sink: object = target
        if not isinstance(target, Mapping):
            path = os.path.expanduser(target)
            sink = {"s3" if path.startswith("s3://") else "directory" if path.endswith("/") else "file": path}
        return Pipeline([Role(name, "write", {"sink": sink, **keys}, self._outlets)])

    def results(self, **options: object) -> Generator[Any, None, None]:
        """Run the stages, and yield their results in the order of the input. Closing the generator stops the run.

        The options are those of `run`, except for data_dir. Nothing is stored, and a failed record ends the run.
        """
        return self._iterate(options, allows_side_effects=True)

    def __iter__(self) -> Generator[Any, None, None]:
        return self.results()

    def take(self, count: int, /, **options: object) -> list[Any]:
        """Return the first results. weir works ahead of those, so no role may have side effects."""
        if count < 0:
            raise ValueError(f"take needs a count of 0 or more, not {count}")
        with closing(self._iterate(options, allows_side_effects=False)) as results:
            return list(islice(results, count))

    def _add_function(self, function: Callable[..., object], name: str | None, keys: Mapping[str, object]) -> Stream:
        if not callable(function):
            raise TypeError(f"a stage needs a function or a class, not {type(function).__name__}")
        if "function" in keys:
            raise TypeError("a stage with a function does not take the keyword function: use role for that key")
        own_name = getattr(getattr(function, "func", function), "__name__", type(function).__name__)  # of a partial
        default_name = "" if own_name == "<lambda>" else re.sub(r"\W", "_", own_name, flags=re.ASCII)
        return _stream_of(Role(name, default_name, _expand_batch(keys), self._outlets, function))

    def _iterate(self, options: Mapping[str, object], allows_side_effects: bool) -> Generator[Any, None, None]:
        from ._results import decode_results

        if options.get("data_dir") is not None:
            raise TypeError("take and results store nothing, and so do not take data_dir: use write and run")
        outlets = [_as_documents(outlet) for outlet in self._outlets]
        launch = Launch([Role(None, "results", {"sink": "stdout", "order": "source"}, outlets)], options)
        for role, name in launch.names.items():
            tap = role.keys.get("tap")
            if isinstance(tap, dict) and isinstance(tap.get("kafka"), dict) and "group" in tap["kafka"]:
                raise ValueError(f"{role.call_site}: {name} would commit the offsets of its group: use write and run")
            if role.keys.get("idempotent") is False and not allows_side_effects:
                raise ValueError(f"{role.call_site}: take cannot run {name}, which has side effects (idempotent=False)")
            launch.keys[role].pop("remember", None)
        launch.report_exceptions()
        chunks = launch.start("--stdout-sections", stop_seconds=STOP_SECONDS)

        def iterate() -> Generator[Any, None, None]:
            with closing(chunks):
                yield from decode_results(chunks, TYPED_PREFIX)

        return iterate()


class Pipeline:
    """Stages that end in sinks. `Stream.write` makes one, and `a + b` has the sinks of both."""

    def __init__(self, sinks: Sequence[Role]) -> None:
        self._sinks = tuple(sinks)

    def __add__(self, other: Pipeline) -> Pipeline:
        if not isinstance(other, Pipeline):
            raise TypeError(f"expected the result of write, not {type(other).__name__}")
        return Pipeline(self._sinks + other._sinks)

    def run(self, **options: object) -> Summary:
        """Run until the input has ended, or raise RunFailed.

        The options are the flags of `weir run`, as in data_dir="state", and top-level keys, as in record_max="4MiB".
        """
        from ._run_errors import list_dead_letters

        launch = Launch(self._sinks, options)
        launch.report_exceptions()
        data_dir = launch.flags.get("data_dir")
        if data_dir and any(role.items is not None for role in launch.names):
            launch.input_list = os.path.join(os.path.abspath(data_dir), ".inputs")
        output = _RunOutput()
        try:
            with closing(launch.start("--json", stop_seconds=None)) as chunks:
                for chunk in chunks:
                    output.add(chunk)
        except RunFailed as error:
            error.summary = output.summary()
            if data_dir and error.summary and error.summary.dead_letters:
                error.add_dead_letters(list_dead_letters(data_dir, launch.environment))
            raise
        if (summary := output.summary()) is None:
            raise RunFailed("weir run has ended without a summary", 0)
        return summary

    def save(self, path: PathText, /, **settings: object) -> None:
        """Write the pipeline file, with these top-level keys. Its functions must be importable."""
        if flags := settings.keys() - FILE_KEYWORDS:
            raise TypeError(f"save does not take {', '.join(sorted(flags))}, which is no key of a pipeline file")
        launch = Launch(self._sinks, settings)
        if os.path.realpath(os.path.dirname(os.path.abspath(path))) != launch.directory:
            raise ValueError(f"{os.fspath(path)} must be in the current directory, to which its paths are relative")
        text = launch.format_for_saving()
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)


class _RunOutput:
    """Prints what a sink writes to stdout. The last line is the summary, so one that looks like it is held back."""

    def __init__(self) -> None:
        self._partial_line = self._held_line = b""

    def add(self, chunk: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        for line in lines:
            text, self._held_line = self._held_line + line + b"\n", b""
            if line.startswith(_SUMMARY_START):
                text, self._held_line = text[: -len(line) - 1], line + b"\n"
            sys.stdout.write(text.decode(errors="replace"))

    def summary(self) -> Summary | None:
        with suppress(ValueError, KeyError):
            details = json.loads(self._held_line)
            calls = {each["role"]: each["made"] for each in details.get("calls") or []}
            counts = details["lines_in"], details["lines_out"], details["dead_letters"]
            return Summary(details["state"], *counts, details["seconds"], calls, details)
        return None


def read(
    source: PathText | Mapping[str, object] | Iterable[object], /, *, name: str | None = None, **keys: object
) -> Stream:
    """Start with a file, a directory, a pattern, an S3 address, the tap that a mapping gives, or an iterable.

    The items of an iterable are like the results of a function. The keywords are the keys beside `tap`, such as records.
    """
    if isinstance(source, Mapping):
        return _stream_of(Role(name, "read", {"tap": source, **keys}))
    if isinstance(source, (str, os.PathLike)):
        path = os.path.expanduser(source)
        is_pattern = re.search(r"[*?\[{]", path) and not os.path.exists(path)
        kind = "glob" if is_pattern else "directory" if os.path.isdir(path) else "file"
        return _stream_of(Role(name, "read", {"tap": {"s3" if path.startswith("s3://") else kind: path}, **keys}))
    if hasattr(source, "columns"):
        raise TypeError("read cannot take a table, which iterates over its columns: pass a list of its rows, or a file")
    if isinstance(source, (Stream, bytes)) or not isinstance(source, Iterable):
        raise TypeError(f"read needs a path, a tap's mapping or an iterable of items, not {type(source).__name__}")
    return _stream_of(Role(name, "read", {"tap": "stdin", **keys}, items=source))


def merge(*branches: Stream, name: str | None = None, **keys: object) -> Stream:
    """Combine what the branches of a fork have made of each record, by default with merge="object"."""
    return _stream_of(Role(name, "merge", {"merge": "object", **keys}, union(*branches)._outlets))


def union(*streams: Stream) -> Stream:
    """Return the records of all streams, without combining any."""
    if not streams or not all(isinstance(stream, Stream) for stream in streams):
        raise TypeError("merge and union need streams, each as an argument of its own")
    return Stream([outlet for stream in streams for outlet in stream._outlets])


def run(pipeline: Pipeline, /, *others: Pipeline, **options: object) -> Summary:
    """Run the sinks of several pipelines together, so that shared stages run once. See `Pipeline.run`."""
    return sum((pipeline, *others), Pipeline([])).run(**options)


def variable(name: str) -> str:
    """Return a placeholder for `${name}`, for all or part of a setting. A credential then stays out of every file."""
    if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
        raise ValueError(f"{name!r} cannot name a variable: use letters, digits and _")
    return VARIABLE_MARK + name + VARIABLE_MARK


def _as_documents(outlet: Outlet) -> Outlet:
    """A tap parses files that are named as CSV or JSON only for a role that needs documents, which stdout is not."""
    tap = outlet.role.keys.get("tap")
    paths = [tap.get(key) for key in ("file", "glob", "s3")] if isinstance(tap, dict) and "csv" not in tap else []
    has_rows = any(isinstance(path, str) and _NAME_OF_ROWS.search(path) for path in paths)
    if not has_rows or outlet.port or outlet.role.keys.get("records") == "file":
        return outlet
    return Outlet(Role(None, "rows", {"jq": "."}, [outlet]))


def _stream_of(role: Role) -> Stream:
    return Stream([Outlet(role)])


def _expand_batch(keys: Mapping[str, object]) -> Mapping[str, object]:
    return {**keys, "batch": {"lines": keys["batch"]}} if type(keys.get("batch")) is int else keys


def _with_stage(keys: Mapping[str, object], stage: str) -> Mapping[str, object]:
    env = keys.get("env", {})
    return {**keys, "env": {**env, STAGE_VARIABLE: stage}} if isinstance(env, Mapping) else keys  # weir rejects that.
