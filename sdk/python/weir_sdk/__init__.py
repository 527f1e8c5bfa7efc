"""A client for weir's jobs, and the names that worker functions use."""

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
