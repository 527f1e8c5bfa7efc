"""Runs the calls of an async function concurrently, and cancels those that weir finds overdue."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from functools import partial

from ._calls import Call, Caller
from ._frames import Channel, Frame
from ._shutdown import Shutdown


def run(serving: Coroutine[object, None, None], shutdown: Shutdown) -> None:
    """Do what asyncio.run does, which would however wait forever for a task that ignores its cancellation."""
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    try:
        loop.run_until_complete(serving)
    finally:
        background = asyncio.all_tasks(loop) - shutdown.cancelled_calls
        for task in background:
            task.cancel()
        if background:
            loop.run_until_complete(asyncio.wait(background, timeout=shutdown.seconds_left()))
        generators = loop.create_task(loop.shutdown_asyncgens())
        loop.run_until_complete(asyncio.wait([generators], timeout=shutdown.seconds_left()))
        shutdown.has_pending_tasks = bool(asyncio.all_tasks(loop))
        loop.close()


class ConcurrentCalls:
    """Starts a task for each request."""

    def __init__(self, channel: Channel, caller: Caller, shutdown: Shutdown) -> None:
        self._channel = channel
        self._caller = caller
        self._shutdown = shutdown
        self._loop = asyncio.get_running_loop()
        self._open: dict[int, tuple[Frame, asyncio.Task[None]]] = {}  # By the ID of the first frame.
        self._has_input_ended = False
        self._finished: asyncio.Future[None] = self._loop.create_future()

    async def serve(self, first: Call) -> None:
        """Return once the input has ended, and every call is complete or cancelled."""
        self._start(*first)
        self._handle_requests()
        self._loop.add_reader(self._channel.input_fd, self._read)
        await self._finished

    def _read(self) -> None:
        if not self._channel.read():
            self._loop.remove_reader(self._channel.input_fd)
            self._has_input_ended = True
        self._handle_requests()
        self._finish_if_idle()

    def _handle_requests(self) -> None:
        while self._channel.requests:
            frames, decode = self._channel.requests.popleft()
            if "cancel" in frames[0]:
                self._cancel(frames[0]["cancel"])
            else:
                self._start(frames[0], self._caller.handle(frames, decode))

    def _start(self, frame: Frame, coroutine: Coroutine[object, None, None]) -> None:
        task = self._loop.create_task(coroutine)
        self._open[frame["id"]] = frame, task
        task.add_done_callback(partial(self._on_done, frame))

    def _on_done(self, frame: Frame, task: asyncio.Task[None]) -> None:
        if "is_cancelled" in frame:
            self._shutdown.cancelled_calls.remove(task)
            return
        del self._open[frame["id"]]
        self._channel.flush()
        if not task.cancelled() and isinstance(error := task.exception(), Exception) and not self._finished.done():
            self._finished.set_exception(error)
        self._finish_if_idle()

    def _cancel(self, frame_id: int) -> None:
        if frame_id not in self._open or self._open[frame_id][1].done():
            return
        frame, task = self._open.pop(frame_id)
        with self._channel.lock:  # Another thread may be about to send a heartbeat.
            frame["is_cancelled"] = True
        self._channel.respond(frame, error="cancelled")
        self._channel.flush()
        self._shutdown.cancelled_calls.add(task)
        self._shutdown.has_cancelled_a_call = True
        task.cancel()

    def _finish_if_idle(self) -> None:
        if self._has_input_ended and not self._open and not self._finished.done():
            self._finished.set_result(None)
