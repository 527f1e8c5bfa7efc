"""Shows one line with the progress of each role, in a terminal or a notebook."""

from __future__ import annotations

import os
import sys
import threading
from collections import Counter
from contextlib import closing, suppress
from typing import Any

from ._discovery import user_addresses
from ._transport import Transport
from .errors import WeirError

REFRESH_SECONDS = 0.5


class Progress:
    """Polls the API of one weir process on a thread. Only the caller's thread prints."""

    def __init__(self, pid: int) -> None:
        self._socket_suffix = f"-{pid}.sock"
        self._latest = self._shown = ""
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._poll, name="weir progress", daemon=True)
        is_notebook = type(sys.stderr).__module__.startswith("ipykernel.")
        if is_notebook or (sys.stderr is not None and sys.stderr.isatty()):
            self._thread.start()

    def _poll(self) -> None:
        while not self._closed.wait(REFRESH_SECONDS):
            with suppress(WeirError, OSError):  # weir is starting or ending.
                if addresses := [each for each in user_addresses() if each.endswith(self._socket_suffix)]:
                    with closing(Transport(addresses, "", 0)) as node:
                        why = node.request("GET", "/v1/why")
                        self._latest = format_progress(node.request("GET", "/v1/status"), why)

    def show(self) -> None:
        """Print the latest line over the previous one."""
        if (line := self._latest) != self._shown:
            width = None
            with suppress(OSError, ValueError):  # A line that wraps cannot be overwritten.
                width = os.get_terminal_size(sys.stderr.fileno()).columns - 1
            width = width if width and width > 0 else None
            print(
                "\r" + line.ljust(len(self._shown))[:width], end="\r" if not line else "", file=sys.stderr, flush=True
            )
            self._shown = line

    def hide(self) -> None:
        """Erase the line until the next one arrives."""
        self._latest = ""
        self.show()

    def close(self) -> None:
        """Erase the line for good. weir must have ended, so that no request waits for it."""
        self._closed.set()
        if self._thread.is_alive():
            self._thread.join()
        self.hide()


def format_progress(status: Any, why: Any) -> str:
    """Return the line for the responses of /v1/status and /v1/why. The limit comes first, since the end may be cut."""
    counts: Counter[str] = Counter()
    for role in status.get("roles") or []:
        counts[role["role"]] += role.get("records_total", 0)
    names = [name for pipeline in status.get("pipelines") or [] for name in pipeline["roles"]]
    limits = [f"{limit['role']} limits the run" for limit in why.get("limits") or [] if limit.get("role")]
    return " | ".join([*limits, *(f"{name} {counts[name]:,}" for name in names)])
