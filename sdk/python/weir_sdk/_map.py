"""Runs a function over items as a process pool would, by a pipeline with one stage."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from typing import Any

from ._codec import encode
from ._launch import TYPED_PREFIX, Launch, Lines, reject_unguarded_script
from ._map_results import claim_directory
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
from ._source import FunctionPickler, PathText, locate
from ._stable_pickle import StablePickler
from .errors import RunFailed, WeirError
from .pipeline import STOP_SECONDS, read, union

_PIPELINE_NAME = "weir-sdk-map"
# map sets these keys of the role itself, or cannot work with them.
_RESERVED_SETTINGS = {"function", "body", "output", "under", "input", "requires", "order", "send"}
# The default of record_max with pickle, whose users send arrays and tables.
_PICKLE_RECORD_MAX = "64MiB"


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
    reject_unguarded_script()
    if reserved := _RESERVED_SETTINGS.intersection(settings):
        raise TypeError(f"map does not take {', '.join(sorted(reserved))}")
    if pickle and "accept" in settings:
        raise TypeError("accept cannot read a pickled result: raise an exception in the function instead")
    if keep and (forget or data_dir is None):
        raise ValueError("keep needs data_dir, and cannot be combined with forget")
    if not callable(function):
        raise TypeError(f"map needs a function or a class, not {type(function).__name__}")
    if "batch" not in settings and (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
        raise TypeError("map needs one result for each item: return a list instead of yielding")
    project_keys = dict(project) if isinstance(project, dict) else {"dir": project} if project else {}
    project_dir = os.fspath(project_keys.get("dir", ".")) if project_keys else None
    data_dir = None if data_dir is None else os.path.abspath(data_dir)
    pickler = FunctionPickler(data_dir, pickles_items=pickle)
    source = locate(function, project_dir, bool(on), pickler)
    is_script = getattr(function, "__module__", "") == "__main__" and not source.module_text

    options: dict[str, object] = {
        "pipeline": _PIPELINE_NAME,
        "project": {**project_keys, "dir": "."} if project_keys else None,
        "record_max": record_max or (_PICKLE_RECORD_MAX if pickle else None),
        "on": on if isinstance(on, str) and on else list(on or []),
    }
    keys: dict[str, Any] = {"outage": "off", **settings, "body": ".item", "output": "merge", "under": "result"}
    if data_dir is not None:
        keys.setdefault("remember", True)
        options.update(from_start=True, data_dir=os.path.join(data_dir, source.name))
        options.update(forget=["map"] * forget, keep=["map"] * keep)
        if source.module_text:
            claim_directory(data_dir, source, function, inherits=keep)
    mode, pickles_locally = "script" if is_script else "module", not on and "accept" not in settings
    if pickle:
        keys["env"] = {**keys.get("env", {}), PICKLE_VARIABLE: mode}
    codec = _Codec(pickler.for_items(is_script) if pickle or pickles_locally else None, pickles_all=pickle)
    exchange = _Exchange(items, codec, return_exceptions)

    # Each line has its item's index, which is hidden from the function and remember.
    results = read(Lines(exchange.lines), name="items", records="line").map(function, name="map", **keys)
    errors = results.port("dead").role("errors", jq='{index, error: $meta.headers["weir-reason"]}')
    pipeline = union(results, errors).write({"stdout": True}, name="results", order="source")
    launch = Launch(pipeline._sinks, options, {results._outlets[0].role: source})
    if pickles_locally and not pickle:
        launch.environment[LOCAL_PICKLE_VARIABLE] = mode
    if data_dir is not None:
        launch.input_list = os.path.join(data_dir, f".{source.name}.inputs")
    return exchange.results(launch.start(stop_seconds=STOP_SECONDS))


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


class _Exchange:
    """Numbers the items, and turns the lines that come back into one result for each."""

    def __init__(self, items: Iterable[object], codec: _Codec, yields_errors: bool) -> None:
        self._items, self._codec, self._yields_errors = items, codec, yields_errors
        self._items_error: Exception | None = None  # is raised after the results of the earlier items
        self._sent = self._yielded = 0

    def lines(self) -> Iterator[str]:
        try:
            for item in self._items:
                line = f'{{"index":{self._sent},"item":{self._codec.encode_item(item)}}}'
                self._sent += 1
                yield line
        except Exception as error:
            self._items_error = error

    def results(self, chunks: Generator[bytes, None, None]) -> Generator[Any, None, None]:
        from ._results import decode_results  # Workers import this package too, and do not need it.

        try:
            with closing(chunks):
                for document in decode_results(chunks, TYPED_PREFIX):
                    yield from self._dropped_before(document["index"])
                    yield self._to_result(document)
        except RunFailed as error:  # Its summary and dead letters would be those of a pipeline that the user never saw.
            raise WeirError(str(error)) from None
        yield from self._dropped_before(self._sent)
        if self._items_error:
            raise self._items_error

    def _to_result(self, document: dict[str, Any]) -> object:
        index = document["index"]
        if index < self._yielded:
            raise WeirError(f"item {index} has several results: return a list instead of an iterator")
        self._yielded += 1
        if "error" not in document:
            try:
                return self._codec.decode_result(document.get("result"))
            except (AttributeError, ImportError) as cause:
                document["error"] = f"its result cannot be unpickled: {cause}; define its class at the top level"
        from ._process import reword

        error = WeirError(f"item {index} failed: {reword(document['error'], is_map=True)}")
        if not self._yields_errors:
            raise error
        return error

    def _dropped_before(self, index: int) -> Iterator[None]:
        """Yield None for each earlier item whose function has returned DROP."""
        while self._yielded < index:
            self._yielded += 1
            yield None
