"""The main loop of a worker process.

A synchronous function runs without asyncio, and nothing is read while it works, so weir sees that the process is busy.
The same coroutines serve both kinds of function: the plain loop resumes each by hand, and the first one that suspends
moves the process into an event loop. Calls then run concurrently, and weir limits their number.
"""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Coroutine
from typing import NoReturn

from ._calls import Caller, Settings, require_event_loop
from ._failures import format_error
from ._frames import Channel
from ._loader import Target

# EX_CONFIG tells weir that another start on this node would fail too.
_EXIT_NOT_LOADABLE = 78

_Call = Coroutine[object, None, None]


def main(settings: Settings) -> None:
    """Serve the role's function until weir closes the input."""
    channel = Channel()
    try:
        serving = _serve(channel, settings)
        if not _run_until_suspended(serving):
            import asyncio  # Only here, because the import delays the start.

            asyncio.run(serving)
    except Exception as error:
        _exit(channel, error, 1)
    finally:
        channel.flush()


def _run_until_suspended(call: _Call) -> bool:
    """Run a coroutine, and report whether it has finished."""
    for _ in call.__await__():
        return False
    return True


async def _serve(channel: Channel, settings: Settings) -> None:
    try:
        target = Target(settings["file"], settings["name"])
        if target.is_async_class():
            await require_event_loop()
        target.prepare()
    except (ImportError, SyntaxError) as error:
        _exit(channel, error, _EXIT_NOT_LOADABLE)
    caller = Caller(target, channel, settings)
    if suspended := _serve_synchronously(channel, caller):
        await require_event_loop()
        await _serve_concurrently(channel, caller, suspended)
    for close in target.close_functions():
        if inspect.isawaitable(result := close()):
            await require_event_loop()
            await result


def _serve_synchronously(channel: Channel, caller: Caller) -> _Call | None:
    """Handle requests one by one. Return the first call that suspends, or None at the end of the input."""
    while channel.read():
        while channel.requests:
            frames, decode = channel.requests.popleft()
            call = caller.begin(frames, decode)
            if call and not _run_until_suspended(call):
                if "last" not in frames[0]:  # weir sends no second slow record until it knows that calls overlap.
                    channel.respond(frames[0], concurrent=True)
                    channel.flush()
                return call
        channel.flush()
    return None


async def _serve_concurrently(channel: Channel, caller: Caller, first: _Call) -> None:
    import asyncio

    loop = asyncio.get_running_loop()
    input_ended = asyncio.Event()
    tasks: set[asyncio.Task[None]] = set()

    def start(call: _Call) -> None:
        task = loop.create_task(call)
        tasks.add(task)
        task.add_done_callback(finish)

    def finish(task: asyncio.Task[None]) -> None:
        tasks.remove(task)
        channel.flush()
        if not task.cancelled() and (error := task.exception()):
            _exit(channel, error, 1)

    def start_requests() -> None:
        while channel.requests:
            start(caller.handle(*channel.requests.popleft()))

    def read() -> None:
        if not channel.read():
            loop.remove_reader(channel.input_fd)
            input_ended.set()
        start_requests()

    start(first)
    start_requests()
    loop.add_reader(channel.input_fd, read)
    await input_ended.wait()
    await asyncio.gather(*tasks)


def _exit(channel: Channel, error: BaseException, code: int) -> NoReturn:
    """End the process without waiting for the threads that the user's code has started."""
    try:
        channel.flush()
        print(format_error(error), file=sys.stderr, flush=True)
    finally:  # After a MemoryError, even the report may fail.
        os._exit(code)
