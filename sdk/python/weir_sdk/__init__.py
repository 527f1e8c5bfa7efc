"""Pipelines in Python, a parallel map, a client for weir's jobs, and the names that worker functions use."""

from ._map import map as map  # Not in __all__, where it would hide the built-in function.
from .client import Client, Job
from .errors import DeadLetter, JobFailed, RequestRejected, ResultGone, RunFailed, Unreachable, WeirError
from .pipeline import Pipeline, Stream, Summary, merge, read, run, union, variable
from .worker import DROP, BadDocument, Context, Retry

__all__ = [
    "DROP",
    "BadDocument",
    "Client",
    "Context",
    "DeadLetter",
    "Job",
    "JobFailed",
    "Pipeline",
    "RequestRejected",
    "ResultGone",
    "Retry",
    "RunFailed",
    "Stream",
    "Summary",
    "Unreachable",
    "WeirError",
    "merge",
    "read",
    "run",
    "union",
    "variable",
]
