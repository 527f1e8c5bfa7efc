"""A client for weir's jobs, a parallel map, and the names that worker functions use."""

from ._map import map as map  # Not in __all__, where it would hide the built-in function.
from .client import Client, Job
from .errors import JobFailed, RequestRejected, ResultGone, Unreachable, WeirError
from .worker import DROP, BadDocument, Context, Retry

__all__ = [
    "DROP",
    "BadDocument",
    "Client",
    "Context",
    "Job",
    "JobFailed",
    "RequestRejected",
    "ResultGone",
    "Retry",
    "Unreachable",
    "WeirError",
]
