"""What weir tells a runner about its role."""

from __future__ import annotations

from typing import TypedDict


class Settings(TypedDict):
    """internal/worker/function defines and explains these."""

    file: str
    name: str
    record_max: int
    one_call: bool
    tombstones: bool
    stdout_pipe: bool
    project_dir: str
    missing_file_hint: str
    args: str
    variable_args: list[str] | None
    threads: int
    output_files: bool
    reports_imports: bool
    aligns_results: bool
