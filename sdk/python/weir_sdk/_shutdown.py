"""Ends the process in bounded time, whatever the user's code has left running.

The interpreter exits as usual: it waits for threads, runs atexit handlers, and closes files. A timer signal interrupts
that wait. If it has lasted too long, the signal's handler does the remaining steps itself. They thus always run on the
main thread, which objects such as an SQLite connection insist on.
"""

from __future__ import annotations

import atexit
import gc
import io
import os
import signal
import sys
import threading
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from asyncio import Task

# weir allows this long after the function is closed, and a little more for the exit.
_MAX_WAIT_SECONDS = 10
_POLL_SECONDS = 0.1
# asyncio gives this prefix to the threads of asyncio.to_thread.
_EVENT_LOOP_THREAD = "asyncio_"


class Shutdown:
    """Collects what the exit depends on."""

    def __init__(self) -> None:
        self.exit_code = 0
        self.cancelled_calls: set[Task[None]] = set()  # The tasks that weir has cancelled, and that still run.
        self.has_cancelled_a_call = False
        self.has_pending_tasks = False
        self._deadline: float | None = None

    def seconds_left(self) -> float:
        """Return how long tasks and threads may still take. The first call starts the clock."""
        if self._deadline is None:
            self._deadline = monotonic() + _MAX_WAIT_SECONDS
        return max(0, self._deadline - monotonic())

    def exit(self) -> NoReturn:
        """End the process. Only the main thread may call this."""
        # The interpreter reaches these handlers once all threads have ended, and runs the last one first.
        if self.has_pending_tasks:  # Finalization would resume them, and one that catches everything would never end.
            atexit.register(self._exit_without_finalization)
        if _remaining_threads():
            self.seconds_left()
            signal.signal(signal.SIGALRM, self._check_threads)
            signal.setitimer(signal.ITIMER_REAL, _POLL_SECONDS, _POLL_SECONDS)
            atexit.register(signal.setitimer, signal.ITIMER_REAL, 0)
        sys.exit(self.exit_code)

    def _check_threads(self, _signal: int, _frame: object) -> None:
        names = _remaining_threads()
        # A cancelled call leaves behind the thread for which it was waiting.
        are_abandoned = self.has_cancelled_a_call and all(name.startswith(_EVENT_LOOP_THREAD) for name in names)
        if not names or (self.seconds_left() > 0 and not are_abandoned):
            return
        signal.setitimer(signal.ITIMER_REAL, 0)
        warning = f"exiting although these threads still run: {', '.join(names)}; stop them in close\n"
        os.write(2, warning.encode(errors="replace"))  # A thread may hold the lock of sys.stderr.
        self._exit_without_finalization()

    def _exit_without_finalization(self) -> NoReturn:
        try:
            atexit.unregister(self._exit_without_finalization)
            atexit._run_exitfuncs()
            _flush_open_files()
        finally:
            os._exit(self.exit_code)


def _remaining_threads() -> list[str]:
    main = threading.main_thread()
    return [thread.name for thread in threading.enumerate() if thread is not main and not thread.daemon]


def _flush_open_files() -> None:
    gc.unfreeze()  # get_objects leaves out what _bootstrap has frozen, such as sys.stdout.
    for candidate in gc.get_objects():
        with suppress(Exception):  # The file may be closed. isinstance would run the code of proxy objects.
            if issubclass(type(candidate), io.IOBase) and candidate.writable():
                candidate.flush()
