"""The life of a worker process: load the function, serve requests, close it, and exit. weir is told of each step.

A synchronous function runs without asyncio, and nothing is read while it works, so weir sees that the process is busy.
Only with batch, the next request is read meanwhile.
The same coroutines serve both kinds of function: the plain loop resumes each by hand, and the first one that suspends
moves the process into an event loop. Calls then run concurrently, and weir limits their number.
"""

from __future__ import annotations

import inspect
import json
import os
import sys
from functools import partial
from importlib import import_module
from typing import NoReturn

from ._calls import Call, Caller, FileCaller, require_event_loop, run_until_suspended
from ._failures import format_error, shorten
from ._frames import Channel, to_os_path
from ._imports import (
    ARGV_VARIABLE,
    STAGE_VARIABLE,
    compile_own_modules_from_source,
    import_reporter,
    watch_own_extensions,
)
from ._loader import Target
from ._settings import Settings
from ._shutdown import Shutdown

# EX_CONFIG tells weir that another start on this node would fail too.
_EXIT_NOT_LOADABLE = 78
# EX_TEMPFAIL tells weir to try again later, without counting an attempt.
_EXIT_TRY_LATER = 75
# The first release that reads and writes Parquet's types UUID and JSON, and the last one for Python 3.9.
_MIN_PYARROW_VERSION = 21
_INPUT_LIBRARIES = {"numpy": ["numpy"], "pandas": ["pandas"], "arrow": ["pyarrow"], "polars": ["polars", "pyarrow"]}
# weir sets this variable in a run with a data directory.
_READS_VARIABLE = "WEIR_RUNNER_READS"
# weir sets this variable unless the fields of _exact_numbers.Columns are all false.
_COLUMNS_VARIABLE = b"WEIR_RUNNER_COLUMNS"


def main(settings: Settings) -> NoReturn:
    """Serve the role's function until weir closes the input."""
    channel, shutdown = Channel(settings["stdout_pipe"], settings["typed_prefix"]), Shutdown()
    try:
        serving = _serve(channel, shutdown, settings)
        if not run_until_suspended(serving):
            from ._event_loop import run  # Only here, because the import of asyncio delays the start.

            run(serving, shutdown)
    except Exception as error:
        _crash(channel, error)
    finally:
        channel.flush()
    shutdown.exit()


def _crash(channel: Channel, error: BaseException) -> NoReturn:
    """End the process without waiting for other threads."""
    code = 1
    try:
        channel.flush()
        if isinstance(error, SystemExit) and not isinstance(error.code, str):
            code = error.code or 0
        else:
            print(format_error(error), file=sys.stderr, flush=True)
    finally:  # After a MemoryError, even the report may fail.
        os._exit(code)


async def _serve(channel: Channel, shutdown: Shutdown, settings: Settings) -> None:
    report_import = import_reporter(channel) if settings["reports_imports"] else None
    compile_own_modules_from_source(report_import)
    if report_import:
        watch_own_extensions(report_import, to_os_path(settings["project_dir"]))
    sys.argv = [to_os_path(settings["file"]), *json.loads(os.environ.pop(ARGV_VARIABLE, "[]"))]
    stage = os.environ.pop(STAGE_VARIABLE, "")
    columns = json.loads(os.environb.pop(_COLUMNS_VARIABLE, b"null"))
    if os.environ.pop(_READS_VARIABLE, ""):
        from ._reads import start_in_runner

        start_in_runner(channel)
    try:
        target = Target(settings)
        if table_settings := settings["table"]:
            _import_table_libraries(table_settings["input"])
        elif settings["batch_input"]:
            _import_input_libraries(settings["batch_input"])
            import_module("._csv_cells", __package__).read_as_values(settings["batch_input"])
        if target.is_async_class():
            await require_event_loop()
        target.prepare()
        if stage:
            from ._stage_calls import adapt

            adapt(target, settings, stage)
    except BaseException as error:
        _fail_to_load(channel, error, settings)
    reads_ahead = settings["has_batch"] and not table_settings and settings["threads"] <= 1
    channel.report("ready", **({"reads_ahead": True} if reads_ahead else {}))

    caller = (FileCaller if settings["output_files"] else Caller)(target, channel, settings)
    if os.environ.get("WEIR_PIPELINE", "").startswith("weir-sdk-map"):
        from ._map_calls import make_caller

        caller = make_caller(target, channel, settings)
    channel.forms_blocks, channel.gives_back = not target.takes_context, settings["gives_back"]
    if columns and columns["keeps_digits"]:
        from ._exact_numbers import make_decoder_adapter, with_long_numbers

        channel.adapt_decoder = make_decoder_adapter(columns)
        caller.encode_result = with_long_numbers(caller.encode_result)
    if table_settings:
        from ._table_calls import SliceServer

        await SliceServer(target, channel, settings, table_settings).serve()
    elif reads_ahead:
        from ._read_ahead import serve_batches

        await serve_batches(channel, caller)
    elif settings["threads"] > 1:
        from ._threads import serve_with_threads

        serve_with_threads(channel, caller, settings["threads"], partial(_crash, channel))
    elif suspended := _serve_synchronously(channel, caller):
        from ._event_loop import ConcurrentCalls

        await require_event_loop()
        await ConcurrentCalls(channel, caller, shutdown).serve(suspended)

    if errors := await _close(target):
        shutdown.exit_code = 1
        channel.report("failed", error=shorten("\n".join(errors)))
    else:
        channel.report("closed")


def _import_library(module: str, setting: str) -> None:
    """Raise an ImportError that names the setting which needs a missing library."""
    try:
        import_module(module)
    except ImportError as error:
        package = module.partition(".")[0]
        raise ImportError(f"{setting} needs the package {package}: install it ({error})") from None


def _import_input_libraries(input_name: str) -> None:
    for module in _INPUT_LIBRARIES[input_name]:
        _import_library(module, f"input: {input_name}")


def _import_table_libraries(input_name: str) -> None:
    _import_library("pyarrow.parquet", "records: table")
    if input_name:
        _import_input_libraries(input_name)
    version = sys.modules["pyarrow"].__version__
    if int(version.partition(".")[0]) < _MIN_PYARROW_VERSION:
        raise ImportError(f"records: table needs pyarrow {_MIN_PYARROW_VERSION} or later, not {version}: upgrade it")


def _fail_to_load(channel: Channel, error: BaseException, settings: Settings) -> NoReturn:
    """Report the error, and end the process without waiting for the threads that the user's code has started."""
    code = _EXIT_NOT_LOADABLE if isinstance(error, (ImportError, SyntaxError)) else 1
    if isinstance(error, SystemExit) and error.code in (_EXIT_TRY_LATER, _EXIT_NOT_LOADABLE):
        code = int(error.code)
    try:
        channel.report("failed", error=format_error(error, settings["missing_file_hint"]))
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)


def _serve_synchronously(channel: Channel, caller: Caller) -> Call | None:
    """Handle requests one by one. Return the first call that suspends, or None at the end of the input."""
    while channel.read(is_sequential=True):
        if call := caller.handle_block(channel.block) if channel.block else _handle_queued(channel, caller):
            channel.end_sequential_calls()
            if "last" not in call.frame:  # weir sends no second slow record until it knows that calls overlap.
                channel.respond(call.frame, concurrent=True)
                channel.flush()
            return call
        channel.flush()
    return None


def _handle_queued(channel: Channel, caller: Caller) -> Call | None:
    """Handle the queued requests that are not given back, up to the first call that suspends, and return that."""
    while True:
        try:
            frames, decode = channel.requests.popleft()
        except IndexError:
            return None
        coroutine = caller.begin(frames, decode)
        if coroutine and not run_until_suspended(coroutine):
            return Call(frames[0], coroutine)


async def _close(target: Target) -> list[str]:
    """Call every `close`, and return the tracebacks of those that fail."""
    errors = []
    for close in target.close_functions():
        try:
            if inspect.isawaitable(result := close()):
                await require_event_loop()
                await result
        except BaseException as error:
            if not isinstance(error, SystemExit) or error.code:
                errors.append(format_error(error))
    return errors
