"""The part of `filter` and `flat_map` that runs in their workers."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Iterable, Mapping
from typing import Any

from ._calls import batch_items
from ._loader import Target
from ._settings import Settings
from .worker import DROP, BadDocument


def adapt(target: Target, settings: Settings, stage: str) -> None:
    """Make the target's results those of the stage "filter" or "flat_map"."""
    table, function = settings["table"], target.function
    if stage not in ("filter", "flat_map"):
        raise ImportError(f"the stage {stage!r} is neither filter nor flat_map")
    if table and table["input"]:
        raise ImportError(f"{stage} cannot take slices as frames: use map, and return the rows that you want")
    has_batch = settings["has_batch"] or bool(table and table["batch"])
    merges = settings["merges"] or bool(table and table["merges"])

    def select(document: object, is_wanted: object) -> object:
        if not is_wanted or type(is_wanted).__name__ == "WeirDrop":
            return DROP
        return None if merges else document

    def convert(argument: Any, result: Any) -> object:
        if stage == "flat_map":
            return _to_iterator(result)
        if not has_batch:
            return select(argument, result)
        decisions = list(result) if inspect.isgenerator(result) else batch_items(result)
        if not merges and len(decisions) != len(argument):
            raise ValueError(f"the function returned {len(decisions)} results for a batch of {len(argument)}")
        return list(map(select, decisions if merges else argument, decisions))

    async def convert_later(argument: object, call: Awaitable[object]) -> object:
        return convert(argument, await call)

    def call(argument: object, *further: object) -> object:
        result = function(argument, *further)
        return convert_later(argument, result) if inspect.isawaitable(result) else convert(argument, result)

    target.function = call


def _to_iterator(result: object) -> object:
    if result is None or isinstance(result, AsyncIterator) or type(result).__name__ == "WeirDrop":
        return result
    if not isinstance(result, Iterable) or isinstance(result, (str, bytes, Mapping)):
        raise BadDocument(f"flat_map needs a list or a generator, not {type(result).__name__}: use map for one result")
    return iter(result)
