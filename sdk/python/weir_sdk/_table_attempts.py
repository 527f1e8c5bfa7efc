"""Makes the calls for the rows of a slice, until each row has its result or is bad.

weir retries only entire records, and a slice would never succeed if one row in a thousand failed now and then. The
runner therefore applies the role's attempts to each row, in rounds:

1. A round makes the pending calls, on as many threads or tasks as the role allows.
2. A call for several rows that fails is replaced by two calls for its halves.
3. A single row that fails waits for the next round, or is bad after its last attempt.
4. If the outputs so far are large, the later rows wait until the earlier ones are settled, and have been passed on.

A slice goes back to weir if none of its rows has succeeded, or if its failures look like an outage. weir then applies
the role's backoff and its circuit breaker.
"""

from __future__ import annotations

import inspect
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Protocol

from ._calls import context_of, require_event_loop, run_until_suspended
from ._failures import format_error, has_class_name, is_bug, is_device_broken
from ._frames import Channel, Frame, Heartbeat
from ._loader import Target
from ._settings import TableSettings
from ._table_columns import UnusableResult
from ._table_results import Result
from .worker import BadDocument, Context

if TYPE_CHECKING:
    from concurrent.futures import Executor

# Finding a bad row in a frame takes up to 17 further calls, so a function that fails for every row must stop early.
MAX_BAD_ROWS_IN_FRAME = 100
# This many rows that fail their first attempt one after another, without BadDocument, count as an outage.
OUTAGE_ROWS = 1000
# After this many Retry exceptions in a row, the other rows wait too.
_PAUSE_AFTER_RETRIES = 8
# The waits between rounds in which rows only raise Retry. After the last, the slice goes back to weir.
_RETRY_SECONDS = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0, 5.0, 5.0, 10.0, 10.0, 10.0, 10.0)
# The outputs of a generator wait in memory, so an endless one must fail.
_MAX_GENERATED_ROWS = 1 << 20
_HEARTBEATS_PER_DEADLINE = 8
_ENDS_PROCESS = (MemoryError, SystemExit, KeyboardInterrupt, GeneratorExit)


class Part(Protocol):
    """Rows of a slice in the form that the function takes. A range of indexes into the slice stands for a call."""

    limits_bad_rows: bool
    is_full: bool  # Its outputs should be taken before further rows are called.

    def calls(self) -> list[range]:
        """Return the calls of the first round."""

    def prepare(self, calls: Sequence[range]) -> None:
        """Convert the rows of a round, which is faster than doing so for each call."""

    def argument(self, rows: range) -> object:
        """Return what the function gets, without any changes that an earlier call has made to it."""

    def accept(self, rows: range, result: object) -> None:
        """Store what the function has returned, or raise an exception that fails the call."""

    def capture(self, result: object) -> object:
        """Return a copy of a value that the function has yielded, since a generator may reuse its object."""

    def accept_generated(self, rows: range, results: list[object]) -> None:
        """Do what accept does, for all the captured values of a generator."""

    def take_results(self, stop: int | None, bad_rows: dict[int, BaseException]) -> list[Result]:
        """Return results in the order of their rows: all that remain, or else some for rows before stop.

        Add to bad_rows those that no table can hold.
        """


class SliceFailed(Exception):
    """The slice goes back to weir with this error. If is_outage is set, it uses no attempt."""

    def __init__(self, message: str, is_outage: bool) -> None:
        super().__init__(message)
        self.is_outage = is_outage


class CallFailed(Exception):
    """A call has not returned. The message is weir's or the runner's."""


class Attempts:
    """The calls for one slice."""

    def __init__(
        self,
        target: Target,
        channel: Channel,
        frame: Frame,
        settings: TableSettings,
        threads: Executor | None,
        stops_at_bug: bool,
    ) -> None:
        self.heartbeat = Heartbeat(channel, frame)
        self._target = target
        self._channel = channel
        self._frame = frame
        self._settings = settings
        self._threads = threads
        self._stops_at_bug = stops_at_bug
        request = frame["table"]
        self._reports_calls = request["reports_calls"]
        self._crashes = {range(*crash["rows"]): crash["error"] for crash in request["crashes"] or []}
        self._suspects = {range(*rows) for rows in request["suspects"] or []}
        self._has_succeeded = False
        self._lock = threading.Lock()  # Serializes the handling of failures.
        self._failure_streak = 0  # First attempts that have failed since the last success.
        self._retry_streak = 0  # The same for the exception Retry, in this round.
        self._abort: BaseException | None = None  # Ends the round, on all threads.

        # These describe the current part.
        self._part: Part
        self._pending: deque[range] = deque()
        self._postponed: list[range] = []  # The calls of the next round.
        self._deferred: deque[range] = deque()  # The last calls of the part, which wait because it is full.
        self._stop = 0  # The row at which they start.
        self.failure_counts: dict[int, int] = {}  # By row.
        self._bad_rows: dict[int, BaseException] = {}
        self._last_error: BaseException | None = None
        self._has_progressed = False  # In this round, a call has succeeded or used an attempt.
        self._has_waiting_rows = False  # In this round, a call has raised Retry.

    async def settle(self, part: Part, send: Callable[[list[Result], dict[int, BaseException]], None]) -> None:
        """Call the function for the rows of a part, and send their results and the errors of the bad ones."""
        self._part, self.failure_counts = part, {}
        calls = part.calls()
        while calls:
            self._bad_rows, self._deferred, self._stop = {}, deque(), calls[-1].stop
            await self._settle_calls(calls)
            calls = list(self._deferred)
            send(part.take_results(self._stop if calls else None, self._bad_rows), self._bad_rows)

    async def _settle_calls(self, calls: list[range]) -> None:
        idle_rounds, failed_rounds = 0, 0
        while True:
            await self._run_round(calls)
            calls = sorted([*self._postponed, *self._pending], key=lambda rows: rows.start)
            if not calls:
                return
            idle_rounds = 0 if self._has_progressed else idle_rounds + 1
            if not self._has_succeeded or idle_rounds == len(_RETRY_SECONDS):
                raise SliceFailed(self._describe_last_error(), is_outage=self._has_waiting_rows)
            if self._has_waiting_rows:
                await self._sleep(_RETRY_SECONDS[idle_rounds])
            else:
                await self._sleep(min(self._settings["min_backoff"] * 2**failed_rounds, self._settings["max_backoff"]))
                failed_rounds += 1

    async def call_once(self, part: Part) -> None:
        """Call the function for a part without rows, and raise its error."""
        self._part, rows = part, range(0)
        await self._resolve(rows, self._call(rows))

    def _describe_last_error(self) -> str:
        return format_error(self._last_error) if self._last_error else ""

    async def _run_round(self, calls: list[range]) -> None:
        self._part.prepare(calls)
        self._postponed, self._retry_streak, self._has_progressed, self._has_waiting_rows = [], 0, False, False
        if self._suspects:  # These were running when a process died, so only a call alone shows which is at fault.
            await self._work(deque(rows for rows in calls if self._is_suspect(rows)))
            calls = [rows for rows in calls if not self._is_suspect(rows)]
        self._pending = deque(calls)
        if self._threads:
            workers = [self._threads.submit(self._work_on_thread) for _ in range(self._settings["concurrency"])]
            for worker in workers:
                worker.result()
        elif not self._target.is_async:
            await self._work(self._pending, until_async=True)
        if self._target.is_async and not self._threads:
            await self._work_in_tasks()
        if self._abort:
            raise self._abort

    def _is_suspect(self, rows: range) -> bool:
        if len(rows) == 1:
            return rows in self._suspects
        return any(suspect.start in rows for suspect in self._suspects)

    def _work_on_thread(self) -> None:
        work = self._work(self._pending)
        if not run_until_suspended(work):  # The function has returned an awaitable.
            import asyncio

            asyncio.run(work)

    async def _work_in_tasks(self) -> None:
        """The runner keeps the deadline here, since it can fail the overdue calls alone."""
        import asyncio

        await require_event_loop()
        deadline = self._settings["deadline"]
        count = min(self._settings["concurrency"], len(self._pending))
        workers = {asyncio.ensure_future(self._work(self._pending)) for _ in range(count)}
        while workers:
            ended, workers = await asyncio.wait(workers, timeout=deadline / _HEARTBEATS_PER_DEADLINE)
            for worker in ended:
                if not worker.cancelled():
                    worker.result()  # Its row is not settled if it has raised an error.
            overdue_for = monotonic() - self.heartbeat.due_at - deadline
            if overdue_for < deadline / _HEARTBEATS_PER_DEADLINE:  # weir kills a process whose calls do not end.
                self._keep_alive()
            for worker in workers if overdue_for > 0 else ():
                worker.cancel()

    def _keep_alive(self) -> None:
        self._channel.respond(self._frame)
        self._channel.flush()

    async def _sleep(self, seconds: float) -> None:
        wake_at = monotonic() + seconds
        while (left := wake_at - monotonic()) > 0:
            step = min(left, self._settings["deadline"] / _HEARTBEATS_PER_DEADLINE)
            if self._target.is_async and not self._threads:
                import asyncio

                await asyncio.sleep(step)
            else:
                time.sleep(step)
            self.heartbeat.send()

    async def _work(self, pending: deque[range], until_async: bool = False) -> None:
        """Make calls until none is pending. Any number of threads or tasks may share the queue."""
        part, function, heartbeat = self._part, self._target.function, self.heartbeat
        is_plain = not self._target.takes_context and not self._reports_calls
        while self._retry_streak < _PAUSE_AFTER_RETRIES and self._abort is None:
            try:
                rows = pending.popleft()
            except IndexError:
                return
            try:
                result = function(part.argument(rows)) if is_plain else self._call(rows)
                if type(result) is dict or result is None:
                    part.accept(rows, result)
                else:
                    await self._resolve(rows, result)
                    if until_async and self._target.is_async:
                        pending = deque()
            except BaseException as error:
                with self._lock:
                    self._record_failure(rows, error, pending)
            else:
                self._has_succeeded = self._has_progressed = True
                self._failure_streak = self._retry_streak = 0
            if self._reports_calls:
                self._channel.report("called", id=self._frame["id"], call=[rows.start, rows.stop])
            if monotonic() >= heartbeat.due_at:
                heartbeat.send()
            if part.is_full and pending is self._pending:
                self._defer_last_calls()
        if pending is not self._pending:
            self._postponed += pending

    def _defer_last_calls(self) -> None:
        """Defer the calls from the last one that has been made, so that all rows before them can be settled."""
        with self._lock, suppress(IndexError):  # Other threads take calls from the left meanwhile.
            while (last := self._pending[-1]).stop == self._stop and last.start not in self.failure_counts:
                self._deferred.appendleft(self._pending.pop())
                self._stop = last.start

    def _call(self, rows: range) -> object:
        if rows in self._crashes:
            raise CallFailed(self._crashes[rows])
        argument = self._part.argument(rows)
        if self._reports_calls:
            self._channel.report("calling", id=self._frame["id"], call=[rows.start, rows.stop])
        if not self._target.takes_context:
            return self._target.function(argument)
        context = context_of(self._frame, self.heartbeat)
        if not self._settings["batch"]:
            return self._target.function(argument, context._replace(attempt=self.attempt_of(rows.start)))
        contexts = [context._replace(attempt=self.attempt_of(row)) for row in rows]
        attempt = max(each.attempt for each in contexts)
        return self._target.function(argument, Context(attempt, heartbeat=context.heartbeat, batch=contexts))

    def attempt_of(self, row: int) -> int:
        """Return the number of the current attempt of a row, which is its last if the row is bad."""
        return self._frame["attempt"] + self.failure_counts.get(row, 0)

    async def _resolve(self, rows: range, result: object) -> None:
        """Accept a result that may be an awaitable or a generator."""
        if inspect.isawaitable(result):
            await self._enter_event_loop()
            result = await result
        if not isinstance(result, (Iterator, AsyncIterator)):
            return self._part.accept(rows, result)
        results: list[object] = []

        def add(item: object) -> None:
            results.append(self._part.capture(item))
            if len(results) > _MAX_GENERATED_ROWS:
                raise BadDocument(f"the generator yielded more than {_MAX_GENERATED_ROWS} rows")
            self.heartbeat.send()

        if isinstance(result, Iterator):
            for item in result:
                add(item)
        else:
            await self._enter_event_loop()
            async for item in result:
                add(item)
        self._part.accept_generated(rows, results)

    async def _enter_event_loop(self) -> None:
        self._target.is_async = True  # A decorator may have hidden that.
        await require_event_loop()

    def _record_failure(self, rows: range, error: BaseException, pending: deque[range]) -> None:
        ends_process = isinstance(error, _ENDS_PROCESS) or is_device_broken()
        if ends_process and self._reports_calls:  # weir must find this call open.
            raise error
        if ends_process or isinstance(error, UnusableResult):
            self._abort = error
            return
        if is_bug(error) and self._stops_at_bug:
            self._abort = UnusableResult(format_error(error))
            return
        if type(error).__name__ == "CancelledError":
            seconds = self._settings["deadline"]
            error = CallFailed(
                f"the call made no progress for {seconds:g}s, and was cancelled: raise deadline if it is slow"
            )
        self._last_error = error
        if has_class_name(error, "Retry"):
            self._postponed.append(rows)
            self._retry_streak += 1
            self._has_waiting_rows = True
            return
        self._has_progressed = True
        if len(rows) > 1:
            pending.extendleft([rows[len(rows) // 2 :], rows[: len(rows) // 2]])
            return
        is_declared = has_class_name(error, "BadDocument")
        is_first = rows.start not in self.failure_counts
        if is_declared or rows in self._crashes or self.attempt_of(rows.start) >= self._settings["attempts"]:
            self._bad_rows[rows.start] = error
            self.failure_counts.setdefault(rows.start, 0)
        else:
            self.failure_counts[rows.start] = self.failure_counts.get(rows.start, 0) + 1
            self._postponed.append(rows)
        if is_first and not is_declared:
            self._failure_streak += 1
        self._abort = self._abort or self._check_limits()

    def _check_limits(self) -> Exception | None:
        if self._part.limits_bad_rows and len(self.failure_counts) >= MAX_BAD_ROWS_IN_FRAME:
            if self._frame["attempt"] < self._settings["attempts"] and len(self._bad_rows) < MAX_BAD_ROWS_IN_FRAME:
                return SliceFailed(self._describe_last_error(), is_outage=False)
            return UnusableResult(
                f"{MAX_BAD_ROWS_IN_FRAME} rows have failed, each alone: fix the function, or have it skip such rows. "
                f"The last error is: {self._describe_last_error()}"
            )
        if self._failure_streak >= OUTAGE_ROWS and self._settings["detects_outages"]:
            return SliceFailed(
                f"{OUTAGE_ROWS} rows in a row have failed; if they are bad, raise BadDocument or set outage: off. "
                f"The last error is: {self._describe_last_error()}",
                is_outage=True,
            )
        return None
