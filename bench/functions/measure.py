"""Runs one command, measures it, and checks its output. Memory is read from /proc, so this needs Linux."""

import contextlib
import json
import math
import os
import resource
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from tasks import Document

_TIMEOUT_SECONDS = 300
# Sampling walks the page tables of each process, which takes CPU time from the command.
_SAMPLE_SECONDS = 0.5
# The kernel dates files by a coarse clock, so a write may seem to precede the call that has caused it.
_FILE_TIME_STEP_SECONDS = 0.004
# Floating-point results depend slightly on which texts share a batch.
_VECTOR_TOLERANCE = 1e-4


class RunError(Exception):
    """A tool has failed, or has a wrong result."""


@dataclass(frozen=True)
class Measurement:
    """The cost of one run. Memory is the largest sample of the proportional set size (PSS)."""

    seconds: float  # from the start of the command to its exit
    working_seconds: float  # from the first call of the function to the last write of the output
    cpu_seconds: float  # user and system, of all processes that the command has waited for
    total_mib: float
    main_mib: float  # of the first process alone, which for weir is the node


def run(command: list[str], directory: Path, env: dict[str, str], output: str = "out.jsonl") -> Measurement:
    """Run a command that writes the file or directory output, and then kill what it has left in its process group."""
    total_mib = main_mib = 0.0
    cpu_before = _children_cpu_seconds()
    with (directory / "log").open("w") as log, ThreadPoolExecutor(1) as executor:
        started_at = time.monotonic()
        process = subprocess.Popen(command, cwd=directory, env=env, stdout=log, stderr=log, start_new_session=True)
        exited = executor.submit(lambda: (process.wait(), time.monotonic()))
        try:
            while wait([exited], _SAMPLE_SECONDS).not_done and time.monotonic() - started_at < _TIMEOUT_SECONDS:
                sizes = _tree_mib(process.pid) or [0]
                total_mib, main_mib = max(total_mib, sum(sizes)), max(main_mib, sizes[0])
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    code, exited_at = exited.result()
    if code != 0:
        raise RunError(f"exit code {code}:\n{(directory / 'log').read_text()[-2000:]}")
    working_seconds = seconds = exited_at - started_at
    if (directory / "first-calls").exists():  # A job without a function has none.
        first_call_at = min(map(float, (directory / "first-calls").read_text().split()))
        working_seconds = max((directory / output).stat().st_mtime - first_call_at, _FILE_TIME_STEP_SECONDS)
    return Measurement(seconds, working_seconds, _children_cpu_seconds() - cpu_before, total_mib, main_mib)


def _children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _tree_mib(pid: int) -> list[float]:
    """Return the memory of a process, followed by that of its descendants."""
    sizes = []
    with contextlib.suppress(OSError, ValueError):  # The process has exited.
        words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
        sizes.append(int(words[words.index("Pss:") + 1]) / 1024)
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                sizes += _tree_mib(int(child))
    return sizes


class OutputChecker:
    """Compares the outputs of one job with the first that it is given, in any order of their rows."""

    def __init__(self, rows: int) -> None:
        self._rows = rows
        self._expected: list[Document] = []

    def check(self, path: Path) -> None:
        """Raise RunError unless the file has exactly the expected rows."""
        docs = json.loads(b"[" + path.read_bytes().rstrip().replace(b"\n", b",") + b"]")
        docs.sort(key=lambda doc: doc["id"])
        if [doc["id"] for doc in docs] != list(range(self._rows)):
            raise RunError(f"got {len(docs)} rows, want each of {self._rows} once")
        self._expected = self._expected or docs
        for got, want in zip(docs, self._expected, strict=True):
            if got != want and not _differs_by_rounding(got, want):
                raise RunError(f"got {got!s:.300}, want {want!s:.300}")


def _differs_by_rounding(got: Document, want: Document) -> bool:
    if "vector" not in got or {**got, "vector": want.get("vector")} != want:
        return False
    return math.dist(got["vector"], want["vector"]) <= _VECTOR_TOLERANCE
