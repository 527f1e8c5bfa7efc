"""The exceptions of the client and of map."""

from __future__ import annotations


class WeirError(Exception):
    """The base class of the client's exceptions, and the error of map."""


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
