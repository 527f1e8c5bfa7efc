"""Sends requests to a cluster, and repeats them while it has no leader or loses a node."""

from __future__ import annotations

import contextlib
import json
import math
import os
import socket
import time
from collections import defaultdict
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from ssl import SSLEOFError
from typing import Any
from urllib.parse import SplitResult, urlsplit

from . import _discovery
from .errors import RequestRejected, Unreachable, WeirError

# The longest time for which a node is asked to delay its response until a job has ended.
POLL_SECONDS = 10.0
# A node that is silent for this long counts as lost.
_RESPONSE_SECONDS = POLL_SECONDS + 20.0
# The time for a response that even a request at its deadline gets.
_MIN_RESPONSE_SECONDS = 2.0
_MIN_BACKOFF_SECONDS = 0.05
_MAX_BACKOFF_SECONDS = 1.0
# The largest response is the status of a cluster, which takes 3 MiB with 500 nodes.
_MAX_RESPONSE_BYTES = 64 << 20
# A full queue, a cluster without a leader, and a proxy that has lost its node.
_TRANSIENT_STATUSES = (429, 502, 503, 504)


class _UnixConnection(HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("localhost")
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class Transport:
    """The connections to one cluster. Without addresses, that is the cluster of the local nodes."""

    def __init__(self, addresses: list[str], token: str, retry_seconds: float) -> None:
        for address in addresses:
            _parse_address(address)
        self._addresses = addresses
        self._token = token
        self._retry_seconds = retry_seconds
        self._working_address = ""
        self._failed_at: dict[str, float] = {}  # The node whose failure is the most recent is tried last.
        self._local_cluster = ""  # The ID of the first cluster found, so that a retry never goes to another.
        self._has_connected = False
        self._idle: defaultdict[str, list[HTTPConnection]] = defaultdict(list)
        self._idle_owner = os.getpid()

    def request(self, method: str, path: str, body: bytes | None = None, deadline: float = math.inf) -> Any:
        """Return the JSON response to a request that is safe to repeat. deadline is a time of time.monotonic."""
        give_up_at, backoff = min(deadline, time.monotonic() + self._retry_seconds), _MIN_BACKOFF_SECONDS
        while True:
            try:
                return self._try_nodes(method, path, body, deadline)
            except WeirError as error:
                # A client that has never had a connection probably has a wrong address, so it fails immediately.
                if not (_is_transient(error) and self._has_connected) or time.monotonic() >= give_up_at:
                    raise
            time.sleep(backoff)
            backoff = min(2 * backoff, _MAX_BACKOFF_SECONDS)

    def close(self) -> None:
        """Close the idle connections."""
        for address in list(self._idle):
            for connection in self._idle.pop(address, []):
                connection.close()

    def _try_nodes(self, method: str, path: str, body: bytes | None, deadline: float) -> Any:
        working = self._working_address
        failure: WeirError | None = None
        addresses = [working] if working else self._addresses or self._find_local_nodes()
        for address in sorted(addresses, key=lambda address: self._failed_at.get(address, -math.inf)):
            timeout = min(_RESPONSE_SECONDS, max(deadline - time.monotonic(), 0) + _MIN_RESPONSE_SECONDS)
            try:
                response = self._send(address, method, path, body, timeout)
            except WeirError as error:
                if not _is_transient(error):
                    raise
                self._working_address, failure = "", error
                self._failed_at[address] = time.monotonic()
            else:
                self._working_address = address
                return response
        raise failure or Unreachable(
            f"none of your nodes has a socket in {_discovery.socket_directory()}: set WEIR_ADDR"
        )

    def _find_local_nodes(self) -> list[str]:
        clusters = self._clusters_of(_discovery.user_addresses()) or self._clusters_of(_discovery.service_addresses())
        if not self._local_cluster:
            if len(set(clusters.values())) > 1:
                raise WeirError(f"your nodes are in several clusters: set WEIR_ADDR to one of {', '.join(clusters)}")
            self._local_cluster = next(iter(clusters.values()), "")
        return [address for address, cluster in clusters.items() if cluster == self._local_cluster]

    def _clusters_of(self, addresses: list[str]) -> dict[str, str]:
        clusters = {}
        for address in addresses:
            with contextlib.suppress(WeirError):  # The node is starting, stopping or dead.
                clusters[address] = self._send(address, "GET", "/v1/status", None, POLL_SECONDS)["cluster"]
        return clusters

    def _take_idle(self, address: str) -> HTTPConnection | None:
        if self._idle_owner != os.getpid():  # After a fork, parent and child would read each other's responses.
            self.close()
            self._idle_owner = os.getpid()
        try:
            return self._idle[address].pop()
        except IndexError:
            return None

    def _send(self, address: str, method: str, path: str, body: bytes | None, timeout: float) -> Any:
        url = _parse_address(address)
        headers = {"Content-Type": "application/json"}
        if url.scheme != "unix":
            path = url.path.rstrip("/") + path
            if self._token:
                headers["Authorization"] = f"Bearer {self._token}"
        connection = self._take_idle(address) or _new_connection(url)
        try:
            connection.timeout = timeout
            if connection.sock is None:
                connection.connect()
                self._has_connected = True
            connection.sock.settimeout(timeout)
            # A node rejects a large document without reading all of it, and its response says why.
            with contextlib.suppress(ConnectionError, SSLEOFError):
                connection.request(method, path, body, headers)
            response = connection.getresponse()
            data = response.read(_MAX_RESPONSE_BYTES)
            if response.length:
                raise HTTPException("the response is incomplete")
        except (OSError, HTTPException) as error:
            connection.close()
            self.close()  # The other idle connections are older.
            raise Unreachable(f"no node responds at {address}: {error}") from error
        self._idle[address].append(connection)
        return _parse_response(address, response.status, data)


def _is_transient(error: WeirError) -> bool:
    return error.status in _TRANSIENT_STATUSES if isinstance(error, RequestRejected) else isinstance(error, Unreachable)


def _parse_address(address: str) -> SplitResult:
    if address.startswith("unix:"):
        return SplitResult("unix", "", address.removeprefix("unix:"), "", "")
    url = urlsplit(address if "://" in address else f"http://{address}")
    if url.scheme not in ("http", "https") or not url.hostname or url.port == 0:
        raise ValueError(f"{address!r} is not an address: write unix:PATH, HOST:PORT or https://HOST:PORT")
    return url


def _new_connection(url: SplitResult) -> HTTPConnection:
    if url.scheme == "unix":
        return _UnixConnection(url.path)
    return HTTPSConnection(url.netloc) if url.scheme == "https" else HTTPConnection(url.netloc)


def _parse_response(address: str, status: int, data: bytes) -> Any:
    try:
        value = json.loads(data)
    except ValueError:
        value = None
    if not isinstance(value, dict):
        raise RequestRejected(f"the response from {address}, with status {status}, is not that of a weir node", status)
    if status >= 300:
        raise RequestRejected(value.get("detail", f"status {status}"), status)
    return value
