"""Runs a job in another tool: python other_tools.py TOOL FUNCTION PROCESSES CHUNK_ROWS.

Each tool gets chunks of lines, and parses and encodes them in its workers with the module json. None syncs its output.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from functools import partial
from importlib import import_module
from itertools import islice

import tasks


def process_chunk(function_name: str, lines: list[str]) -> str:
    """Return the output lines for a chunk."""
    docs = list(map(json.loads, lines))
    if function_name == "embed":
        results = [{**doc, "vector": doc["vector"].tolist()} for doc in tasks.embed(docs)]
    else:
        results = list(map(getattr(tasks, function_name), docs))
    return "\n".join(map(json.dumps, results)) + "\n"


def _read_chunks(rows: int) -> Iterator[list[str]]:
    with open("in.jsonl") as file:
        yield from iter(lambda: list(islice(file, rows)), [])


def _write_output(texts: Iterable[str]) -> None:
    with open("out.jsonl", "w") as file:
        file.writelines(texts)


def _run_pool(function_name: str, processes: int, chunks: Iterator[list[str]]) -> None:
    with import_module("multiprocessing").Pool(processes) as pool:
        _write_output(pool.imap_unordered(partial(process_chunk, function_name), chunks))


def _process_text(function_name: str, text: str) -> str:
    return process_chunk(function_name, text.splitlines())


def _run_dask(function_name: str, processes: int, chunks: Iterator[list[str]]) -> None:
    distributed = import_module("distributed")
    settings = {"n_workers": processes, "threads_per_worker": 1, "host": "127.0.0.1", "dashboard_address": None}
    with distributed.LocalCluster(**settings) as cluster, distributed.Client(cluster) as client:
        # A chunk travels as one string, because Dask would inspect each item of a list.
        futures = client.map(partial(_process_text, function_name), list(map("".join, chunks)), pure=False)
        _write_output(text for _, text in distributed.as_completed(futures, with_results=True))


def _run_celery(function_name: str, processes: int, chunks: Iterator[list[str]]) -> None:
    """Start Redis and a worker, and leave both for the caller to kill, since services would keep running."""
    socket_path = os.path.abspath("redis.sock")
    redis = subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", socket_path, "--save", ""])
    url = f"redis+socket://{socket_path}"
    app = import_module("celery").Celery(broker=url, backend=url)
    app.conf.update(worker_concurrency=processes, task_acks_late=True)
    if function_name == "wait":
        app.conf.worker_prefetch_multiplier = 1
    task = app.task(_process_text, name="process")
    while redis.poll() is None and not os.path.exists(socket_path):
        time.sleep(0.005)
    if os.fork() == 0:
        sys.exit(app.worker_main(["worker", "--without-mingle", "--without-gossip", "--without-heartbeat"]))
    pending = [task.delay(function_name, "".join(chunk)) for chunk in chunks]
    _write_output(result.get() for result in pending)


if __name__ == "__main__":
    _run = {"pool": _run_pool, "Dask": _run_dask, "Celery": _run_celery}[sys.argv[1]]
    _run(sys.argv[2], int(sys.argv[3]), _read_chunks(int(sys.argv[4])))
