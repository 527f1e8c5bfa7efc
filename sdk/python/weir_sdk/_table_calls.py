"""Serves a function that gets the slices of `records: table`, one slice at a time.

internal/worker/frame/slices.go defines the messages.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain

import pyarrow as pa

from ._calls import require_event_loop
from ._failures import format_error, shorten
from ._frames import Channel, Frame
from ._loader import Target
from ._settings import Settings, TableSettings
from ._table_attempts import Attempts, Part, SliceFailed
from ._table_columns import UnusableResult, concatenate
from ._table_frames import FramePart
from ._table_rows import row_parts
from ._table_slices import Slice, select_rows, write_slice

# weir stores 65,536 dead letters for one record, so the further bad rows of a slice share theirs.
_MAX_SEPARATE_DEAD_LETTERS = 50_000


async def serve_slices(target: Target, channel: Channel, settings: Settings, table_settings: TableSettings) -> None:
    """Return once the input has ended."""
    threads = ThreadPoolExecutor(settings["threads"], "weir") if settings["threads"] > 1 else None
    while request := await _read_request(channel, is_in_event_loop=target.is_async and not threads):
        frame, data = request
        try:
            source = Slice(data, frame["table"]["first_row"])
        except (pa.ArrowException, OSError) as error:
            if isinstance(error, MemoryError):
                raise
            channel.report("unusable", id=frame["id"], error=shorten(f"pyarrow cannot read them: {error}"))
            channel.respond(frame, done=True)
        else:
            attempts = Attempts(target, channel, frame, table_settings, threads)
            await _SliceCall(channel, frame, source, settings, table_settings).run(attempts)
        channel.flush()
    if threads:
        threads.shutdown()


async def _read_request(channel: Channel, is_in_event_loop: bool) -> tuple[Frame, bytes] | None:
    if not is_in_event_loop:
        return channel.read_slice()
    import asyncio

    await require_event_loop()
    return await asyncio.to_thread(channel.read_slice)  # The function's background tasks keep running.


class _SliceCall:
    """Sends the results and the bad rows of one slice."""

    def __init__(
        self, channel: Channel, frame: Frame, source: Slice, settings: Settings, table_settings: TableSettings
    ) -> None:
        self._channel = channel
        self._frame = frame
        self._source = source
        self._hint = settings["missing_file_hint"]
        self._settings = table_settings
        self._dead_letter_count = 0
        # The results that wait to be sent as one slice, and for each of their tables the numbers of its rows.
        self._unsent: pa.Table | None = None
        self._unsent_numbers: list[Sequence[int] | None] = []

    async def run(self, attempts: Attempts) -> None:
        """Complete or fail the request."""
        source, settings = self._source, self._settings
        try:
            with attempts.heartbeat:
                if len(source.table):
                    for part in [FramePart(source, settings)] if settings["input"] else row_parts(source, settings):
                        await self._run_part(part, attempts)
                self._send_results()
        except SliceFailed as error:
            return self._channel.respond(self._frame, error=shorten(str(error)), retry=error.is_outage)
        except UnusableResult as error:
            self._channel.report("unusable", id=self._frame["id"], error=shorten(str(error)))
        self._channel.respond(self._frame, done=True)

    async def _run_part(self, part: Part, attempts: Attempts) -> None:
        bad_rows = await attempts.settle(part)
        for table, sources in part.results(bad_rows):
            joined = None if self._unsent is None else concatenate(self._unsent, table)
            if joined is None or joined.nbytes > self._settings["max_slice_bytes"]:
                self._send_results()  # The sink widens the types of different slices, or names the conflict.
                joined = table
            self._unsent = joined
            self._unsent_numbers.append(self._source.numbers_of(sources))
        rows = sorted(bad_rows)
        separate_count = max(_MAX_SEPARATE_DEAD_LETTERS - self._dead_letter_count, 0)
        groups: list[Sequence[int]] = [range(row, row + 1) for row in rows[:separate_count]]
        for group in filter(None, [*groups, rows[separate_count:]]):
            self._dead_letter_count += 1
            error, attempt = format_error(bad_rows[group[0]], self._hint), attempts.attempt_of(group[0])
            table, numbers = select_rows(self._source.table, group), self._source.numbers_of(group)
            self._send("bad", table, numbers, error=error, attempts=attempt)

    def _send_results(self) -> None:
        if self._unsent is None:
            return
        parts = [numbers for numbers in self._unsent_numbers if numbers is not None]
        numbers: Sequence[int] | None = None
        if len(parts) == len(self._unsent_numbers):
            numbers = parts[0] if len(parts) == 1 else list(chain.from_iterable(parts))
        self._send("result", self._unsent, numbers)
        self._unsent, self._unsent_numbers = None, []

    def _send(self, event: str, table: pa.Table, numbers: Sequence[int] | None, **fields: object) -> None:
        limit = self._settings["max_slice_bytes"]
        try:
            data = write_slice(table, numbers) if len(table) == 1 or table.nbytes <= limit else None
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            raise UnusableResult(f"Parquet cannot hold the results: {error}") from None
        if data is not None and len(data) <= limit:
            first_row = None if numbers is None else numbers[0]
            self._channel.send_slice(event, data, id=self._frame["id"], rows=len(table), first_row=first_row, **fields)
        elif len(table) == 1:
            raise UnusableResult(f"a single row has more than {limit >> 20} MiB")
        else:
            for half in slice(len(table) // 2), slice(len(table) // 2, None):
                self._send(event, table[half], None if numbers is None else numbers[half], **fields)
