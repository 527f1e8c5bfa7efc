"""Receives and assembles the next batch on a thread, while the main thread calls the function for the current one.

weir sends at most two batches that have no response. Only the main thread responds, so responses keep their order.
"""

from __future__ import annotations

import sys
from _queue import SimpleQueue
from _thread import start_new_thread

from ._calls import Batch, Caller
from ._frames import Channel


async def serve_batches(channel: Channel, caller: Caller) -> None:
    """Return once the input has ended, and every batch is complete."""
    assembled: SimpleQueue[Batch | BaseException | None] = SimpleQueue()

    def receive() -> None:
        try:
            while channel.read():
                while channel.requests:
                    assembled.put(caller.assemble(*channel.requests.popleft()))
            assembled.put(None)
        except BaseException as error:
            assembled.put(error)

    start_new_thread(receive, ())  # Unlike a Thread, it is invisible to the user's code.
    while (batch := await _next(assembled)) is not None:
        if isinstance(batch, BaseException):
            raise batch
        await caller.handle_batch(batch)
        channel.flush()
        del batch  # Its memory is needed for the batch after the next.


async def _next(assembled: SimpleQueue[Batch | BaseException | None]) -> Batch | BaseException | None:
    asyncio = sys.modules.get("asyncio")
    if asyncio and asyncio._get_running_loop():  # The background tasks of an async function keep running.
        batch: Batch | BaseException | None = await asyncio.to_thread(assembled.get)
        return batch
    return assembled.get()
