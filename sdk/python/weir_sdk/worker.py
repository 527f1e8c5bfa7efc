"""The names that a worker function may use.

The runner recognizes the exceptions and DROP by the names of their classes, so they may come from any version of this
package.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple


class BadDocument(Exception):
    """Makes the current document a dead letter without further attempts."""


class Retry(Exception):
    """Makes weir try the document again later, without counting an attempt."""


class WeirDrop:
    """The type of DROP."""

    def __repr__(self) -> str:
        return "DROP"


DROP: Final = WeirDrop()
"""The result that drops a document even under `output: merge`, where None passes it on unchanged."""


class Context(NamedTuple):
    """The argument for a required parameter that the role's args leave open. A unit test can build its own."""

    attempt: int = 1
    """The number of this attempt. For a batch, the highest of its documents."""
    key: str | None = None
    headers: Mapping[str, str] = MappingProxyType({})
    job_id: str | None = None
    heartbeat: Callable[[], None] = lambda: None
    """Restarts the role's deadline. Any thread may call it."""
    batch: Sequence[Context] = ()
    """For a batch, the context of each document. The batch itself has no key, headers or job ID."""
