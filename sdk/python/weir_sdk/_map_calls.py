"""The part of `map` that runs in its workers."""

from __future__ import annotations

import inspect
import os
from typing import Any

from ._calls import Caller, require_event_loop
from ._frames import Channel, Heartbeat
from ._loader import Target
from ._map_values import (
    CHANGE_ERROR,
    LOCAL_PICKLE_VARIABLE,
    MARK_FIELD,
    PICKLE_FIELD,
    PICKLE_VARIABLE,
    find_json_change,
    is_marked,
    pickle_result,
    unpickle,
)
from ._settings import Settings
from .worker import BadDocument


def make_caller(target: Target, channel: Channel, settings: Settings) -> Caller:
    """Return the Caller for the function of a map."""
    settings["merges"] = False  # A function that returns None has that result, whatever it does to its item.
    for variable in PICKLE_VARIABLE, LOCAL_PICKLE_VARIABLE:
        if mode := os.environ.pop(variable, ""):
            return _PicklingCaller(target, channel, settings, mode == "script", variable == PICKLE_VARIABLE)
    return _CheckingCaller(target, channel, settings)


class _CheckingCaller(Caller):
    """Rejects a result that JSON would change."""

    def _encode(self, result: object) -> str:
        if change := find_json_change(result):
            raise BadDocument(CHANGE_ERROR.format("the result", change))
        return super()._encode(result)


class _PicklingCaller(Caller):
    """Unpickles items, and pickles all results or those that JSON would change.

    is_script means that the function's module is the caller's main one.
    """

    def __init__(
        self, target: Target, channel: Channel, settings: Settings, is_script: bool, pickles_all: bool
    ) -> None:
        super().__init__(target, channel, settings)
        self._script = target.module_name if is_script else "__main__"
        self._pickles_all = pickles_all
        self._function, target.function = target.function, self._call

    def _call(self, document: Any, *further: object) -> object:
        # A list is a batch, or an item that has travelled as JSON, and so has no pickles.
        item = list(map(self._decode_item, document)) if type(document) is list else self._decode_item(document)
        return self._function(item, *further)

    def _decode_item(self, item: Any) -> object:
        if not self._pickles_all and not is_marked(item):
            return item
        try:
            return unpickle(item if self._pickles_all else item[MARK_FIELD], self._script)
        except (AttributeError, ImportError) as error:
            raise BadDocument(f"the item cannot be unpickled: {error}; a worker must be able to import it") from None

    async def _collect_outputs(self, result: Any, heartbeat: Heartbeat, is_batch: bool = False) -> list[str]:
        if inspect.isawaitable(result):
            await require_event_loop()
            result = await result
        if is_batch and hasattr(result, "tolist"):  # That method would turn the rows of an array into lists.
            result = list(result)
        return await super()._collect_outputs(result, heartbeat, is_batch)

    def _encode(self, result: object) -> str:
        if not self._pickles_all and not find_json_change(result):
            return super()._encode(result)
        try:
            text = pickle_result(result, self._script)
        except MemoryError:
            raise
        except Exception as error:  # The call has been carried out, so a retry would only repeat its effects.
            raise BadDocument(f"the result cannot be pickled: {error}") from None
        return super()._encode({PICKLE_FIELD if self._pickles_all else MARK_FIELD: text})
