"""Submits jobs to a pipeline with `tap: jobs`, and waits for their results."""

from __future__ import annotations

import math
import os
import secrets
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from datetime import timedelta
from http import HTTPStatus
from typing import Any, TypedDict
from urllib.parse import quote, urlencode

from ._codec import encode
from ._transport import POLL_SECONDS, Transport
from .errors import JobFailed, RequestRejected, ResultGone, WeirError

_ENDED_STATES = ("done", "failed", "timed out", "cancelled")
# Each open job of map has a request, and a node allows 768 of those for one token.
_MAX_BUFFER_SIZE = 512


class _JobStatus(TypedDict, total=False):
    id: str
    state: str
    result: object
    failure: dict[str, object]
    gone: bool


class Job:
    """A submitted job, which `pipeline` and `id` identify. Get one from Client.submit or Client.job."""

    def __init__(self, transport: Transport, pipeline: str, job_id: str) -> None:
        self.pipeline = pipeline
        self.id = job_id
        self._transport = transport
        self._status: _JobStatus = {}

    def __repr__(self) -> str:
        return f"<Job {self.pipeline}/{self.id}>"

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the job's result: a list if there are several, and None if there is none.

        Raise JobFailed if the job did not succeed, and ResultGone if the cluster has deleted its result. After timeout
        seconds, raise TimeoutError and leave the job running.
        """
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while not self._has_ended():
            self._poll(deadline)
            if not self._has_ended() and time.monotonic() >= deadline:
                raise TimeoutError(f"job {self.id} has not ended after {timeout} s")
        state = self._status["state"]
        if state != "done":
            failure = self._status.get("failure", {})
            role = f" in role {failure['role']}" if failure.get("role") else ""
            reason = f": {failure['reason']}" if failure.get("reason") else ""
            raise JobFailed(f"job {self.id} {state}{role}{reason}", self.id, state)
        if self._status.get("gone"):
            raise ResultGone(f"the result of job {self.id} has left the history: use map, or write results to a sink")
        return self._status.get("result")

    def done(self) -> bool:
        """Report whether the job has ended, without waiting."""
        if not self._has_ended():
            self._update("GET", self._path())
        return self._has_ended()

    def cancel(self) -> bool:
        """Cancel the job. Return False if it has already ended in another way."""
        try:
            if not self._has_ended():
                self._update("DELETE", self._path())
        except RequestRejected as error:
            if error.status != HTTPStatus.CONFLICT or not self.done():
                raise
        return self._status.get("state") == "cancelled"

    def _has_ended(self) -> bool:
        return self._status.get("state") in _ENDED_STATES

    def _path(self, **query: str) -> str:
        return f"/v1/jobs/{_escape(self.id)}?{urlencode({'pipeline': self.pipeline, **query})}"

    def _submit(self, document: bytes, **query: str | int) -> None:
        path = f"/v1/pipelines/{_escape(self.pipeline)}/jobs?{urlencode({'id': self.id, **query})}"
        self._update("POST", path, document)

    def _poll(self, deadline: float = math.inf) -> None:
        wait = min(POLL_SECONDS, max(deadline - time.monotonic(), 0))
        self._update("GET", self._path(wait=_format_duration(wait)), deadline=deadline)

    def _update(self, method: str, path: str, body: bytes | None = None, deadline: float = math.inf) -> None:
        try:
            status: _JobStatus = self._transport.request(method, path, body, deadline)
        except RequestRejected as error:
            if error.status != HTTPStatus.GONE:
                raise
            status = {"id": self.id, "state": "done", "gone": True}
        if "state" not in status:
            raise WeirError(f"the response about job {self.id} is not that of a weir node")
        if status.get("id") != self.id:
            raise WeirError(f"the response about job {self.id} is about another job")
        self._status = status


class Client:
    """A client for the jobs of one cluster. Threads and forked processes may share it.

    addr is unix:PATH or [https://]HOST:PORT, or a list of the addresses of several nodes. It defaults to WEIR_ADDR, and
    then to your nodes on this machine. token defaults to WEIR_TOKEN. A request is repeated for retry_timeout seconds
    while its node is lost, the cluster has no leader, or the pipeline is full.
    """

    def __init__(
        self, addr: str | Sequence[str] | None = None, *, token: str | None = None, retry_timeout: float = 60
    ) -> None:
        addr = addr or os.environ.get("WEIR_ADDR") or []
        token = os.environ.get("WEIR_TOKEN", "") if token is None else token
        self._transport = Transport([addr] if isinstance(addr, str) else list(addr), token.strip(), retry_timeout)

    def submit(
        self, pipeline: str, doc: object, *, id: str | None = None, delay: float | timedelta = 0, priority: int = 0
    ) -> Job:
        """Store a job in the cluster. It starts after delay seconds, and before waiting jobs of a lower priority.

        Submitting an id again with the same document returns the existing job. The default is a random ID.
        """
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        job = Job(self._transport, pipeline, _new_job_id() if id is None or id == "" else str(id))
        job._submit(encode(doc).encode(), delay=_format_duration(seconds), priority=priority)
        return job

    def job(self, pipeline: str, id: str) -> Job:
        """Fetch the job with that ID, which another process may have submitted.

        Raise RequestRejected, with the status 404, if the pipeline has no such job.
        """
        job = Job(self._transport, pipeline, str(id))
        job._update("GET", job._path())
        return job

    def map(self, pipeline: str, docs: Iterable[object], *, buffersize: int = 32) -> Iterator[Any]:
        """Yield the result of a job for each document, in order, with at most buffersize jobs open.

        The first failure raises JobFailed. When the iteration ends early, the open jobs continue in the cluster.
        """
        if not 1 <= buffersize <= _MAX_BUFFER_SIZE:
            raise ValueError(f"buffersize must be from 1 to {_MAX_BUFFER_SIZE}")
        results: deque[Future[object]] = deque()
        abandoned = threading.Event()
        try:
            for doc in docs:
                results.append(Future())
                job = Job(self._transport, pipeline, _new_job_id())
                # The threads of an executor would delay the exit of the program until their jobs have ended.
                arguments = (job, encode(doc).encode(), results[-1], abandoned)
                threading.Thread(target=_run_job, args=arguments, daemon=True).start()
                if len(results) == buffersize:
                    yield results.popleft().result()
            while results:
                yield results.popleft().result()
        finally:
            abandoned.set()

    def close(self) -> None:
        """Close the client's connections. Its jobs continue."""
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()


def _run_job(job: Job, document: bytes, result: Future[object], abandoned: threading.Event) -> None:
    """Submit a job and wait without a gap, so that the node keeps the result even if the history does not."""
    try:
        job._submit(document, wait=_format_duration(POLL_SECONDS))
        while not job._has_ended():
            if abandoned.is_set():
                return
            job._poll()
        result.set_result(job.result())
    except Exception as error:
        result.set_exception(error)


def _new_job_id() -> str:
    return secrets.token_hex(10)


def _format_duration(seconds: float) -> str:
    return f"{math.ceil(seconds * 1000)}ms"


def _escape(name: str) -> str:
    return quote(name, safe="").replace(".", "%2E")
