"""Times Python functions in weir, in multiprocessing.Pool, and in Dask, Celery, Ray Data and Daft if installed.

The tools take turns, each run has a new directory, and every output must equal the pool's. weir runs with --data-dir.
"""

import argparse
import json
import math
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from typing import Any

import inference
import measure
import plain_rows
import tables
import thumbnails
import vectorized
from workloads import CORES, WORKLOADS, Variant, Workload

_SOURCE = Path(__file__).resolve().parent
_MODEL = "Xenova/all-MiniLM-L6-v2"
_MAX_NODE_MIB = 100
_MAX_TABLE_NODE_MIB = 200
_MAX_SLICE_NODE_MIB = 300
_BAD_ROWS = "weir, table, 1 % bad"
_ROW = "  {:22} {:>7} {:>7} {:>17} {:>10} {:>8} {:>9}  {}"


@dataclass
class _Tool:
    name: str
    command: list[str]
    runs: int
    variant: Variant | None = None  # only for weir
    pipeline: str = ""  # only for weir, in a job that is no Workload
    measurements: list[measure.Measurement] = field(default_factory=list)


def _is_installed(subject: str, modules: list[str], program: str = "") -> bool:
    missing = [module for module in modules if not find_spec(module)]
    if program and not shutil.which(program):
        missing.append(program)
    if missing:
        print(f"  {subject} is skipped: install {' and '.join(missing)}")
    return not missing


def _choose_tools(workload: Workload, options: argparse.Namespace) -> list[_Tool]:
    """Return the tools that can run, with the pool first."""

    def other_tool(name: str, runs: int) -> _Tool:
        arguments = [name, workload.function, str(workload.processes), str(workload.chunk_rows)]
        return _Tool(name, [sys.executable, str(_SOURCE / "other_tools.py"), *arguments], runs)

    tools = [other_tool("pool", options.runs)]
    for variant in workload.variants:
        if not variant.uses_orjson or _is_installed(variant.name, ["orjson"]):
            tools.append(
                _Tool(variant.name, [options.weir, "run", "weir.yaml", "--data-dir", "data"], options.runs, variant)
            )
    if options.peer_runs > 0 and _is_installed("Dask", ["distributed"]):
        tools.append(other_tool("Dask", options.peer_runs))
    if options.peer_runs > 0 and _is_installed("Celery", ["celery", "redis"], "redis-server"):
        tools.append(other_tool("Celery", options.peer_runs))
    return tools


def _write_project(directory: Path, pipeline: str, variant: Variant) -> None:
    shutil.copy(inference.TASKS if inference.TASKS.name in pipeline else _SOURCE / "tasks.py", directory)
    (directory / "weir.yaml").write_text(pipeline)
    if not variant.uses_orjson:
        (directory / "orjson.py").write_text("raise ImportError('hidden by the benchmark')\n")


def _run_once(workload: Workload, tool: _Tool, input_path: Path, checker: measure.OutputChecker) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        env = {**os.environ, "OMP_NUM_THREADS": "1", "ORT_DISABLE_TELEMETRY": "1", "PYTHONPATH": name}
        os.link(input_path, directory / "in.jsonl")
        if tool.variant:
            _write_project(directory, workload.pipeline(), tool.variant)
        try:
            tool.measurements.append(measure.run(tool.command, directory, env))
            checker.check(directory / "out.jsonl")
        except measure.RunError as error:
            sys.exit(f"{tool.name}: {error}")


def _print_row(tool: _Tool, pool: _Tool, max_node_mib: int = _MAX_NODE_MIB) -> None:
    runs = tool.measurements
    seconds = median(run.seconds for run in runs)
    # A machine's speed drifts, so each run is compared with the pool's run of the same round.
    rounds = list(zip(runs, pool.measurements, strict=False))  # Some tools have fewer runs.
    ratio = median(run.seconds / base.seconds for run, base in rounds)
    working_ratio = median(run.working_seconds / base.working_seconds for run, base in rounds)
    cpu_ratio = median(run.cpu_seconds / base.cpu_seconds for run, base in rounds)
    total_mib, main_mib = max(run.total_mib for run in runs), max(run.main_mib for run in runs)
    notes = []
    if tool.variant and (target := tool.variant.target):
        notes.append(f"{target}: {'met' if ratio <= target else 'MISSED'}")
    if tool.variant and main_mib > max_node_mib:
        notes.append(f"{max_node_mib} MiB: MISSED")
    cells = [f"{value:.2f}" for value in (seconds, ratio, working_ratio, cpu_ratio)]
    print(_ROW.format(tool.name, *cells, round(total_mib), round(main_mib), ", ".join(notes)).rstrip(), flush=True)


def _run_workload(workload: Workload, options: argparse.Namespace) -> None:
    scale = f", times {options.scale:g}" if options.scale != 1 else ""
    print(f"{workload.title}{scale}, on {workload.processes} processes", flush=True)
    if workload.function == "embed":
        if not _is_installed("the job", ["huggingface_hub", "onnxruntime", "tokenizers"]):
            return
        download = import_module("huggingface_hub").hf_hub_download
        os.environ["BENCH_TOKENIZER"] = download(_MODEL, "tokenizer.json")
        os.environ["BENCH_MODEL"] = download(_MODEL, "onnx/model.onnx")
    tools, checker = _choose_tools(workload, options), measure.OutputChecker(workload.rows)
    with tempfile.TemporaryDirectory() as directory:
        input_path = Path(directory, "in.jsonl")
        workload.write_input(input_path)
        for round_number in range(options.runs):
            for tool in tools:
                if round_number < tool.runs:
                    _run_once(workload, tool, input_path, checker)
    for tool in tools:
        _print_row(tool, tools[0])


def _run_thumbnails(options: argparse.Namespace) -> None:
    print(f"{thumbnails.IMAGES} thumbnails, on {CORES} processes", flush=True)
    if not _is_installed("the job", ["PIL"]):
        return
    pool = _Tool("ProcessPoolExecutor", [sys.executable, str(_SOURCE / "thumbnails.py")], options.runs)
    weir = _Tool("weir", [options.weir, "run", "weir.yaml", "--data-dir", "data"], options.runs, Variant("weir", 1.3))
    outputs = set()
    with tempfile.TemporaryDirectory() as images:
        thumbnails.write_images(Path(images))
        for tool in [pool, weir] * options.runs:
            with tempfile.TemporaryDirectory() as name:
                directory = Path(name)
                shutil.copytree(images, directory / "in", copy_function=os.link)
                shutil.copy(_SOURCE / "tasks.py", directory)
                (directory / "weir.yaml").write_text(thumbnails.pipeline())
                try:
                    tool.measurements.append(measure.run(tool.command, directory, dict(os.environ), "out"))
                except measure.RunError as error:
                    sys.exit(f"{tool.name}: {error}")
                outputs.add(frozenset((path.name, path.read_bytes()) for path in (directory / "out").glob("*.jpg")))
    if [len(files) for files in outputs] != [thumbnails.IMAGES]:
        sys.exit("the runs have written different thumbnails, or too few")
    for tool in (pool, weir):
        _print_row(tool, pool)


def _run_over_file(
    tools: list[_Tool],
    write_input: Callable[[Path], None],
    output: str,
    check: Callable[[_Tool, Path], bool],
    input_name: str = "in.parquet",
    max_node_mib: int = _MAX_TABLE_NODE_MIB,
) -> None:
    """Time tools on one file or folder. check reports whether an output is right, and sees the first tool's first."""
    with tempfile.TemporaryDirectory() as inputs:
        write_input(Path(inputs, input_name))
        for tool in tools * tools[0].runs:
            with tempfile.TemporaryDirectory() as name:
                directory = Path(name)
                shutil.copytree(inputs, directory, copy_function=os.link, dirs_exist_ok=True)
                if tool.variant:
                    _write_project(directory, tool.pipeline, tool.variant)
                try:
                    env = {**os.environ, "PYTHONPATH": name}
                    tool.measurements.append(measure.run(tool.command, directory, env, output))
                except measure.RunError as error:
                    sys.exit(f"{tool.name}: {error}")
                if not check(tool, directory / output):
                    sys.exit(f"{tool.name}: the output differs from that of {tools[0].name}")
    for tool in tools:
        has_slices = tool.variant is not None and tool.variant.records == "table"
        _print_row(tool, tools[0], _MAX_SLICE_NODE_MIB if has_slices else max_node_mib)


def _weir_tool(variant: Variant, pipeline: str, options: argparse.Namespace) -> _Tool:
    command = [options.weir, "run", "weir.yaml", "--data-dir", "data"]
    return _Tool(variant.name, command, options.runs, variant, pipeline)


def _run_plain_rows(suffix: str, target: float, options: argparse.Namespace) -> None:
    rows = round(plain_rows.ROWS * options.scale)
    print(f"two fields merged into {rows:,} rows of in.{suffix}, on {CORES} processes", flush=True)
    if not _is_installed("the job", ["orjson"]):
        return
    tools = [
        _Tool("pool", [sys.executable, str(_SOURCE / "plain_rows.py"), str(CORES), suffix], options.runs),
        _weir_tool(Variant("weir", target, uses_orjson=True), plain_rows.pipeline(suffix), options),
    ]
    digests = set()

    def check(_tool: _Tool, path: Path) -> bool:
        digests.add(plain_rows.digest(path))
        return len(digests) == 1

    _run_over_file(tools, partial(plain_rows.write_input, rows=rows), f"out.{suffix}", check, f"in.{suffix}")


def _run_table(options: argparse.Namespace) -> None:
    rows = round(tables.ROWS * options.scale)
    print(f"two columns added to {rows:,} rows of Parquet, on {CORES} processes", flush=True)
    if not _is_installed("the job", ["pyarrow", "orjson"]):
        return
    tools = [
        _Tool("pool with pyarrow", [sys.executable, str(_SOURCE / "tables.py"), str(CORES)], options.runs),
        _weir_tool(Variant("weir", 1.3, "line", True), tables.score_pipeline(CORES), options),
        _weir_tool(Variant("weir, table", 1.15, "table", True), tables.slices_pipeline(CORES, "score"), options),
        _weir_tool(Variant(_BAD_ROWS, None, "table", True), tables.slices_pipeline(CORES, "score_or_fail"), options),
    ]
    tools[-1].command += ["--max-dead", str(rows)]
    expected: list[Any] = []

    def check(tool: _Tool, path: Path) -> bool:
        table = tables.read_scored(path)
        if not expected:
            expected.append(table)
        keeps_types = tool.variant is None or tool.variant.records != "line"
        names = expected[0].column_names if keeps_types else ["id", "words", "slow"]
        wanted = expected[0].filter([row % 100 > 0 for row in range(rows)]) if tool.name == _BAD_ROWS else expected[0]
        return bool(table.select(names).equals(wanted.select(names)))

    _run_over_file(tools, lambda path: tables.write_orders(path, rows), "out.parquet", check)


def _run_vectorized(job: vectorized.Job, options: argparse.Namespace) -> None:
    rows = round(job.rows * options.scale)
    print(f"a column added to {rows:,} {job.title} with pyarrow, on {CORES} processes", flush=True)
    if not _is_installed("the job", ["pyarrow", "numpy"]):
        return
    arguments = [str(CORES), job.function, str(math.ceil(rows / job.group_rows))]
    tools = [
        _Tool("pool with pyarrow", [sys.executable, str(_SOURCE / "vectorized.py"), *arguments], options.runs),
        _weir_tool(Variant("weir", job.target, "table", True), job.pipeline(CORES), options),
    ]
    expected: list[Any] = []

    def check(_tool: _Tool, path: Path) -> bool:
        table = tables.read_scored(path)
        if not expected:
            expected.append(table)
        return bool(table.equals(expected[0]))

    _run_over_file(tools, lambda path: job.write_input(path, options.scale), "out", check)


def _run_inference(job: inference.Job, options: argparse.Namespace) -> None:
    rows = round(job.rows * options.scale)
    print(f"{rows:,} {job.title}, in batches of {job.batch_rows}", flush=True)
    if not _is_installed("the job", ["pyarrow", "numpy", "orjson", "PIL"]):
        return
    command = [sys.executable, str(inference.TASKS), str(CORES), job.model, job.prepare]
    tools = [
        _Tool("pool" if job.prepare else "loop", command, options.runs),
        _weir_tool(Variant("weir", job.target, uses_orjson=True), job.pipeline(), options),
    ]
    if job.nodes > 1:
        tools[1].command = [str(_SOURCE / "two_hosts.sh"), options.weir]
    for name, module in (("Ray Data", "ray"), ("Daft", "daft")):
        if job.has_peers and options.peer_runs > 0 and _is_installed(name, [module]):
            peer = [sys.executable, str(_SOURCE / "inference_peers.py"), module, job.source, str(CORES)]
            tools.append(_Tool(name, peer, options.runs))
    outputs = set()

    def check(tool: _Tool, path: Path) -> bool:
        labels = inference.read_labels(path)
        if tool.name == "Daft" and job.source == "images":  # Its own resizing gives other pixels.
            return [row_id for row_id, _ in labels] == list(range(rows))
        outputs.add(labels)
        return [len(labels) for labels in outputs] == [rows]

    _run_over_file(tools, partial(job.write_input, rows=rows), "out", check, "in", job.max_node_mib())


def _run_sum(options: argparse.Namespace) -> None:
    rows = round(tables.REQUESTS * options.scale)
    print(f"count and sum over {rows:,} rows of Parquet", flush=True)
    if not _is_installed("the job", ["pyarrow"], "duckdb"):
        return
    tools = [
        _Tool("DuckDB", ["duckdb", "-init", os.devnull, "-c", tables.SUM_SQL], options.runs),
        _weir_tool(Variant("weir", 4), tables.sum_pipeline(), options),
    ]
    outputs = set()

    def check(_tool: _Tool, path: Path) -> bool:
        outputs.add(frozenset(tuple(json.loads(line).items()) for line in path.read_text().splitlines()))
        return len(outputs) == 1

    _run_over_file(tools, lambda path: tables.write_requests(path, rows), "out.jsonl", check)


def _main() -> None:
    other_jobs: dict[str, Callable[[argparse.Namespace], None]] = {"thumbnail": _run_thumbnails, "table": _run_table}
    other_jobs |= {"jsonl": partial(_run_plain_rows, "jsonl", 0.65), "csv": partial(_run_plain_rows, "csv", 0.75)}
    other_jobs |= {name: partial(_run_vectorized, job) for name, job in vectorized.JOBS.items()} | {"sum": _run_sum}
    other_jobs |= {name: partial(_run_inference, job) for name, job in inference.JOBS.items()}
    functions = [workload.name or workload.function for workload in WORKLOADS] + list(other_jobs)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--weir", default="weir", help="the program")
    parser.add_argument("--jobs", nargs="+", choices=functions, default=functions, help="the jobs to run")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the number of rows")
    parser.add_argument("--runs", type=int, default=3, help="rounds, of which the median is printed")
    parser.add_argument("--peer-runs", type=int, default=1, help="rounds of Dask and Celery; 0 skips all peers")
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    options.weir = os.path.abspath(shutil.which(options.weir) or parser.error(f"there is no program {options.weir}"))
    print(_ROW.format("", "seconds", "ratio", "without start-up", "CPU ratio", "all MiB", "main MiB", "target"))
    for workload in WORKLOADS:
        if (workload.name or workload.function) in options.jobs:
            _run_workload(replace(workload, rows=max(1, round(workload.rows * options.scale))), options)
    for name, run_job in other_jobs.items():
        if name in options.jobs:
            run_job(options)


if __name__ == "__main__":
    _main()
