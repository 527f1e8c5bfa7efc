"""Runs the calls of a synchronous function on several threads. The main thread only reads."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

from ._calls import Caller, run_until_suspended
from ._codec import Decoder
from ._frames import Channel, Frame


def serve_with_threads(
    channel: Channel, caller: Caller, count: int, crash: Callable[[BaseException], NoReturn]
) -> None:
    """Return once the input has ended, and every call is complete. crash gets an error that must end the process."""

    def handle(frames: list[Frame], decode: Decoder) -> None:
        try:
            coroutine = caller.begin(frames, decode)
            if coroutine and not run_until_suspended(coroutine):  # The function has returned an awaitable.
                import asyncio

                asyncio.run(coroutine)
            channel.flush()
        except BaseException as error:
            crash(error)

    with ThreadPoolExecutor(count, "weir") as pool:
        while channel.read():
            while channel.requests:
                pool.submit(handle, *channel.requests.popleft())
