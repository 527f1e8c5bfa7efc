"""The functions of TestConversations. tasks.mjs has the same ones."""

import array
import asyncio
import datetime
import functools
import os
import time

from weir_sdk import DROP, BadDocument, Retry

print("a banner")


class BaseExceptionGroup(Exception):
    """Stands in for the class of Python 3.11, as the package exceptiongroup does."""

    def __init__(self, *exceptions):
        self.exceptions = exceptions


Group = BaseExceptionGroup


def act(doc):
    if doc == "bad":
        raise BadDocument("no such user")
    if doc == "foreign":
        raise type("Invalid", (type("BadDocument", (Exception,), {}),), {})("from another version")
    if doc == "retry":
        raise Retry("later")
    if doc == "fail":
        raise ValueError("broken")
    if doc == "verbose":
        raise ValueError("\ud83dé" * 5000)
    if doc == "memory":
        raise MemoryError
    if doc == "print":
        print("from print")
        os.system("echo from a child; cat")
    if doc == "values":
        return [float("nan"), -float("inf"), array.array("f", [0.5]), datetime.date(2030, 1, 2), 2**70]
    if doc == "unencodable":
        return {"field": object()}
    if doc == "function":
        return {"field": act}
    if doc == "nested drop":
        return {"field": DROP}
    if doc == "opaque":
        return {"list": [{}, {"field": type("Opaque", (), {})()}]}
    if doc == "exception":
        return {"field": ValueError("broken")}
    if doc == "retry group":
        raise Group(Retry("later"), Group(Retry("later")))
    if doc == "mixed group":
        raise Group(Retry("later"), ValueError("broken"))
    if doc == "iterator":
        return iter([1, 2])
    if doc == "large":
        return "é" * 600
    return DROP if doc == "drop" else doc


def generate(docs):
    yield from map(act, docs)


async def generate_async(docs):
    for doc in docs:
        await asyncio.sleep(0)
        yield act(doc)


def act_on_all(docs):
    return [act(doc) for doc in docs if doc != "skip"]


def forward(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


waiting = []


@forward
async def overlap(doc):
    if doc == "first":
        waiting.append(asyncio.Event())
        await waiting[0].wait()
    else:
        waiting[0].set()
    return doc


@forward
def describe(doc, context):
    return [context.attempt, context.key, context.headers, context.job_id]


def describe_all(docs, context):
    return [[context.attempt, item.key] for item in context.batch]


def optional(doc, second="unset"):
    return second


contexts = []


def beat(doc, context):
    contexts.append(context)
    time.sleep(0.03)  # Heartbeats are at least 20 ms apart.
    for each in contexts:
        each.heartbeat()


class Counter:
    def __init__(self):
        asyncio.get_running_loop()
        self.calls = 0

    async def __call__(self, doc):
        self.calls += 1
        return self.calls

    async def close(self):
        await asyncio.sleep(0)
        print("counted", self.calls)


def close():
    print("module closed")


constant = 1
