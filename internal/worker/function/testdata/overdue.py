"""The function of TestCancel. overdue.mjs has the same one."""

import asyncio
import sys
import threading

cancelled = []


async def call(doc, context):
    if doc == "report":
        await asyncio.sleep(0.1)  # Longer than the cancelled calls take to misbehave.
        return sorted(cancelled)
    if doc == "own":
        raise asyncio.CancelledError
    if not isinstance(doc, str):
        return doc
    try:
        await (asyncio.to_thread(threading.Event().wait) if doc == "thread" else asyncio.Event().wait())
    except asyncio.CancelledError:
        cancelled.append(doc)
        if doc in ("obey", "thread"):
            raise
    await asyncio.sleep(0.03)  # Heartbeats are at least 20 ms apart.
    context.heartbeat()
    if doc == "raise":
        sys.exit(3)
    while doc == "ignore":
        try:  # noqa: SIM105
            await asyncio.sleep(1)
        except BaseException:
            pass
    return doc
