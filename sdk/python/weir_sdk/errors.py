"""The exceptions of the client, of pipelines and of map."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .pipeline import Summary


class WeirError(Exception):
    """The base class of this package's exceptions, and the error of an item of map."""


class Unreachable(WeirError):
    """No node has responded. A job that was being submitted may have been accepted."""


class RequestRejected(WeirError):
    """A node has responded with the HTTP error `status`."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class ResultGone(WeirError):
    """The job has ended, but its result has left the cluster's history."""


class JobFailed(WeirError):
    """The job `job_id` has ended in the `state` "failed", "timed out" or "cancelled"."""

    def __init__(self, message: str, job_id: str = "", state: str = "failed") -> None:
        super().__init__(message)
        self.job_id = job_id
        self.state = state


class DeadLetter(NamedTuple):
    """A record that `role` could not process. `excerpt` is its start, and `reason` has the worker's traceback."""

    id: str
    role: str
    excerpt: str
    reason: str
    exception: BaseException | None
    """What the function has raised, if this process has imported its class."""


class RunFailed(WeirError):
    """`weir run` has ended with `exit_code`. The message has the worker's traceback, and `__cause__` its exception.

    `summary` is None if the run has not started. With a data directory, `dead_letters` has the newest 1,000.
    """

    def __init__(self, message: str, exit_code: int = 1) -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.summary: Summary | None = None
        self.dead_letters: Sequence[DeadLetter] = ()

    def add_dead_letters(self, letters: Sequence[DeadLetter]) -> None:
        """Store the letters, and show the reason of the newest."""
        self.dead_letters = letters
        if letters:
            self.args = (f"{self}\nThe newest dead letter is from {letters[0].role}: {letters[0].reason}",)
            self.__cause__ = self.__cause__ or letters[0].exception
