"""With `output: merge`, each result of a batch goes into the document at its position."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from .worker import BadDocument

SAME_ROWS = "with batch, it must return the same rows in the same order"


def check_order(documents: Sequence[Any], results: Sequence[Any]) -> None:
    """Reject results whose fields of the input have the same rows in another order, as after a sort."""
    if len(documents) != len(results) or type(documents[0]) is not dict or not isinstance(results[0], dict):
        return
    before, after = {}, {}
    for name in results[0].keys() & documents[0].keys():
        old, new = (
            [row.get(name) if isinstance(row, dict) else None for row in rows] for rows in (documents, results)
        )
        if all(kind.__hash__ and kind is not tuple and not hasattr(kind, "ndim") for kind in set(map(type, old + new))):
            before[name], after[name] = old, new
    moved = [name for name in before if before[name] != after[name]]
    if all(type(value) is bool for name in moved for value in after[name]):  # A flag may have been negated.
        return
    if Counter(zip(*before.values())) == Counter(zip(*after.values())):
        raise BadDocument(f"the function returned the values of {min(moved, key=str)!r} in another order: {SAME_ROWS}")
