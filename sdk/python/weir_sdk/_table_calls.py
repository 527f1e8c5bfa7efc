"""Serves a function that gets the slices of `records: table`, one slice at a time.

internal/worker/frame/slices.go defines the messages.
"""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress

import pyarrow as pa

from ._calls import require_event_loop
from ._failures import format_error, shorten
from ._frames import Channel, Frame
from ._loader import Target
from ._settings import Settings, TableSettings
from ._table_attempts import Attempts, Part, SliceFailed
from ._table_columns import UnusableResult
from ._table_results import Result, ResultSender
from ._table_slices import Slice


class SliceServer:
    """Handles the requests of one process."""

    def __init__(self, target: Target, channel: Channel, settings: Settings, table_settings: TableSettings) -> None:
        self._target = target
        self._channel = channel
        self._hint = settings["missing_file_hint"]
        self._stops_at_bug = settings["stops_at_bug"]
        self._settings = table_settings
        self._threads: Executor | None = None
        if settings["threads"] > 1:
            self._threads = ThreadPoolExecutor(settings["threads"], "weir")

    async def serve(self) -> None:
        """Return once the input has ended."""
        while request := await self._read_request():
            frame, data = request
            try:
                await self._handle(frame, Slice(data, self._settings))
            except SliceFailed as error:
                self._channel.respond(frame, error=shorten(str(error)), retry=error.is_outage)
            except UnusableResult as error:
                self._channel.queue_report("unusable", id=frame["id"], error=shorten(str(error)))
                self._channel.respond(frame, done=True)
            else:
                self._channel.respond(frame, done=True)
            self._channel.flush()
        if self._threads:
            self._threads.shutdown()

    async def _read_request(self) -> tuple[Frame, bytes] | None:
        if self._threads or not self._target.is_async:
            return self._channel.read_slice()
        import asyncio

        await require_event_loop()
        return await asyncio.to_thread(self._channel.read_slice)  # The function's background tasks keep running.

    async def _handle(self, frame: Frame, source: Slice) -> None:
        settings = self._settings
        attempts = Attempts(self._target, self._channel, frame, settings, self._threads, self._stops_at_bug)
        sender = ResultSender(self._channel, frame, source, settings)

        def send(results: list[Result], bad_rows: dict[int, BaseException]) -> None:
            for row in sorted(bad_rows):  # Before any later result, since weir may resume the slice from there.
                error, attempt = format_error(bad_rows[row], self._hint), attempts.attempt_of(row)
                self._channel.queue_report("bad", id=frame["id"], row=row, error=error, attempts=attempt)
            for result in results:
                sender.add(result)

        with attempts.heartbeat:
            if not source.row_count:
                return await self._handle_empty(source, attempts, sender)
            for part in _parts_of(source, settings, frame["table"]["first_row"]):
                await attempts.settle(part, send)
            sender.flush()

    async def _handle_empty(self, source: Slice, attempts: Attempts, sender: ResultSender) -> None:
        """Pass on the columns of a slice without rows, which are the output's if no other slice has any rows."""
        results = []
        if self._settings["input"]:
            (part,) = _parts_of(source, self._settings, 0)
            with suppress(Exception):  # Many functions need a row, and none is lost if they fail.
                await attempts.call_once(part)
                results = part.take_results(None, {})
        if results or self._settings["merges"]:
            sender.add(Result(results[0].table[:0] if results else pa.table({}), None))
            sender.flush()


def _parts_of(source: Slice, settings: TableSettings, first_row: int) -> Iterable[Part]:
    """Each process compiles the modules that it imports, so it imports only that of its function's form."""
    if settings["input"]:
        from ._table_frames import FramePart

        return [FramePart(source, settings)]
    from ._table_rows import row_parts

    return row_parts(source, settings, first_row)
