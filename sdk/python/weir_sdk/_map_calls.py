"""The part of `map` that runs in its workers."""

from __future__ import annotations

import inspect
import os
import sys
from typing import Any

from ._calls import Caller, require_event_loop
from ._frames import Channel, Heartbeat
from ._loader import Target
from ._map_values import CHANGE_WARNING, PICKLE_FIELD, PICKLE_VARIABLE, find_json_change, pickle_result, unpickle
from ._settings import Settings
from .worker import BadDocument


def make_caller(target: Target, channel: Channel, settings: Settings) -> Caller:
    """Return the Caller for the function of a map."""
    if mode := os.environ.pop(PICKLE_VARIABLE, ""):
        return _PicklingCaller(target, channel, settings, is_script=mode == "script")
    return _CheckingCaller(target, channel, settings)


class _CheckingCaller(Caller):
    """Reports the first result that JSON changes."""

    _has_warned = False

    def _encode(self, result: object) -> str:
        text = super()._encode(result)
        if not self._has_warned and (change := find_json_change(result)):
            self._has_warned = True
            print("warning:", CHANGE_WARNING.format("a result", change), file=sys.stderr)
        return text


class _PicklingCaller(Caller):
    """Unpickles items, and pickles results. is_script means that the function's module is the caller's main one."""

    def __init__(self, target: Target, channel: Channel, settings: Settings, is_script: bool) -> None:
        super().__init__(target, channel, settings)
        self._script = target.module_name if is_script else "__main__"
        self._function, target.function = target.function, self._call

    def _call(self, document: Any, *further: object) -> object:
        try:
            is_batch = isinstance(document, list)
            item = [unpickle(text, self._script) for text in document] if is_batch else unpickle(document, self._script)
        except (AttributeError, ImportError) as error:
            raise BadDocument(f"the item cannot be unpickled: {error}; a worker must be able to import it") from None
        return self._function(item, *further)

    async def _collect_outputs(self, result: Any, heartbeat: Heartbeat, is_batch: bool = False) -> list[str]:
        if inspect.isawaitable(result):
            await require_event_loop()
            result = await result
        if is_batch and hasattr(result, "tolist"):  # That method would turn the rows of an array into lists.
            result = list(result)
        return await super()._collect_outputs(result, heartbeat, is_batch)

    def _encode(self, result: object) -> str:
        try:
            text = pickle_result(result, self._script)
        except MemoryError:
            raise
        except Exception as error:  # The call has been carried out, so a retry would only repeat its effects.
            raise BadDocument(f"the result cannot be pickled: {error}") from None
        return super()._encode({PICKLE_FIELD: text})
