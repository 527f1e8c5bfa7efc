"""The part of `map` that runs in its workers."""

from __future__ import annotations

import os
from typing import Any

from ._calls import Caller
from ._codec import to_list
from ._frames import Channel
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

    def _batch_items(self, result: Any) -> list[object]:
        return super()._batch_items(to_list(result) or result)  # The rows of an array become lists.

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

    def _batch_items(self, result: Any) -> list[object]:
        # tolist would turn the items of an array into Python's own values.
        return list(result) if hasattr(result, "tolist") else super()._batch_items(result)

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
