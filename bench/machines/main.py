"""Measures how busy one `weir run --join` keeps many machines.

Each machine is a node with two processes. A job's ratio is the time from its first call until its last has ended,
relative to handing each item to the first free process. Run it on an idle machine.
"""

import argparse
import heapq
import json
import os
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

import network

_PROCS = 2
_FIRST_PORT = 7411
_MAX_JOIN_SECONDS = 60
_SETTLE_SECONDS = 2


@dataclass
class _Job:
    durations: list[float]  # of each document
    settings: dict[str, Any] = field(default_factory=dict)  # of the function's role
    tap: dict[str, Any] = field(default_factory=dict)
    sink: dict[str, Any] = field(default_factory=dict)
    stages: int = 1
    slowdown: int = 1  # of the first host

    def ideal_seconds(self, hosts: int) -> float:
        """Return the time that handing each call to the first free process takes."""
        lines = self.settings.get("batch", {}).get("lines", 1)
        processes = [(0.0, index) for index in range(hosts * _PROCS // self.stages)]
        for duration in self.durations[::lines]:
            free_at, index = processes[0]
            heapq.heapreplace(processes, (free_at + duration * (self.slowdown if index < _PROCS else 1), index))
        return max(processes)[0] + (self.stages - 1) * self.durations[-1]


def _jobs(hosts: int) -> dict[str, _Job]:
    def even(calls_per_process: int, seconds: float) -> list[float]:
        return [seconds] * (calls_per_process * _PROCS * hosts)

    generator = random.Random(1)
    return {
        "100ms": _Job(even(60, 0.1)),
        "10ms": _Job(even(500, 0.01)),
        "2ms": _Job(even(2000, 0.002)),
        "one-each": _Job(even(1, 3)),
        "uneven": _Job([min(generator.lognormvariate(-2, 1.2), 3) for _ in even(25, 0)]),
        "in-order": _Job(even(500, 0.01), sink={"order": "source"}),
        "slow-host": _Job(even(16, 0.5), slowdown=10),
        "two-stages": _Job(even(30, 0.1), stages=2),
        "batches": _Job(even(50 * 32, 0.1), {"batch": {"lines": 32}}),
        "large-batches": _Job(even(6 * 512, 1), {"batch": {"lines": 512}}),
        "remember": _Job(even(500, 0.01), {"remember": True}),
        "side-effects": _Job(even(60, 0.1), {"idempotent": False}),
        "blocks": _Job(even(500, 0.01), tap={"records": "block"}),
    }


@contextmanager
def _cluster(weir: str, hosts: int, ip: str, folder: Path) -> Iterator[str]:
    """Start nodes that run shipped roles, and yield the address of one."""
    secret = subprocess.check_output([weir, "cluster", "secret"], text=True).strip()
    os.environ.update(WEIR_SECRET=secret, XDG_RUNTIME_DIR=str(folder), XDG_CACHE_HOME=str(folder))
    addresses = [f"{ip}:{_FIRST_PORT + host}" for host in range(hosts)]
    voters = addresses[:3]
    nodes = []
    try:
        for host, address in enumerate(addresses):
            command = [weir, "start", "--allow-exec", "--id", f"h{host}", "--listen", address]
            command += ["--join", ",".join(voters), "--expect", str(len(voters))]
            environment = os.environ | {"BENCH_HOST": str(host), "XDG_CACHE_HOME": str(folder / f"cache{host}")}
            nodes.append(subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL))
        deadline = time.monotonic() + _MAX_JOIN_SECONDS
        status = [weir, "status", "nodes"]
        while subprocess.run(status, capture_output=True, text=True, check=False).stdout.count(" alive ") < hosts:
            if time.monotonic() > deadline:
                raise SystemExit(f"{hosts} nodes have not formed a cluster within {_MAX_JOIN_SECONDS} s")
            time.sleep(0.5)
        time.sleep(_SETTLE_SECONDS)
        yield addresses[0]
    finally:
        for node in nodes:
            node.kill()
            node.wait()


def _write_job(job: _Job, hosts: int, folder: Path) -> None:
    shutil.copy(Path(__file__).with_name("tasks.py"), folder)
    (folder / "gate").mkdir()
    (folder / "in").write_text("".join(json.dumps({"n": n, "s": s}) + "\n" for n, s in enumerate(job.durations)))
    environment = {
        "BENCH_GATE": str(folder / "gate"),
        "BENCH_CALLS": str(folder / "calls"),
        "BENCH_PROCESSES": str(hosts * _PROCS),
        "BENCH_SLOWDOWN": str(job.slowdown),
    }
    function = "tasks.py:batch" if "batch" in job.settings else "tasks.py:single"
    work = {"function": function, "procs": _PROCS // job.stages, "env": environment, "deadline": "5m", **job.settings}
    roles = {
        "in": {"tap": {"file": "in"}, **job.tap},
        **{f"work{stage}": work for stage in range(job.stages)},
        "out": {"sink": {"file": "out"}, **job.sink},
    }
    (folder / "weir.yaml").write_text(json.dumps({"pipeline": "bench", "graph": " -> ".join(roles), "roles": roles}))


def _measure(command: list[str], job: _Job, hosts: int, parent: Path) -> tuple[float, float]:
    """Run a job once, check its results, and return its ratio and the mean lines of a call."""
    folder = Path(tempfile.mkdtemp(dir=parent))
    _write_job(job, hosts, folder)
    run = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if run.returncode != 0:
        raise SystemExit(f"weir run has exited with code {run.returncode}:\n{run.stderr}")
    numbers = sorted(json.loads(line)["n"] for line in (folder / "out").read_text().splitlines())
    if numbers != list(range(len(job.durations))):
        raise SystemExit("the output does not have each document once")
    calls = [[float(word) for word in line.split()] for line in (folder / "calls").read_text().splitlines()]
    starts, ends, lines = zip(*calls, strict=True)
    return (max(ends) - min(starts)) / job.ideal_seconds(hosts), sum(lines) / len(lines)


def _main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--weir", required=True, help="the program to measure")
    parser.add_argument("--jobs", nargs="+", choices=list(_jobs(1)), help="default: all")
    parser.add_argument("--hosts", type=int, default=8)
    parser.add_argument("--round-trip", type=float, default=0, help="milliseconds between the command and the nodes")
    parser.add_argument("--no-data-dir", action="store_true", help="leaves out --data-dir, and the job remember")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    network.isolate()
    weir, jobs = os.path.abspath(options.weir), _jobs(options.hosts)
    with (
        tempfile.TemporaryDirectory() as folder,
        network.with_round_trip(options.round_trip / 1000) as path,
        _cluster(weir, options.hosts, path.nodes_ip, Path(folder)) as address,
    ):
        command = [*path.command_prefix, weir, "run", "weir.yaml", "--join", address, "--timeout", "200s"]
        command += [] if options.no_data_dir else ["--data-dir", "state"]
        print(f"{'job':14} {'ratio':>5} {'lines':>5}  all ratios")
        for name in options.jobs or jobs:
            if options.no_data_dir and name == "remember":
                continue
            runs = [_measure(command, jobs[name], options.hosts, Path(folder)) for _ in range(options.runs)]
            ratios, lines = zip(*runs, strict=True)
            every_ratio = " ".join(f"{ratio:.2f}" for ratio in ratios)
            print(f"{name:14} {median(ratios):5.2f} {median(lines):5.0f}  {every_ratio}", flush=True)


if __name__ == "__main__":
    _main()
