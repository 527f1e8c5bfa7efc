"""What weir tells a runner about its role."""

from __future__ import annotations

from typing import TypedDict


class PickedColumn(TypedDict):
    """A member of the role's body."""

    name: str
    column: str


class TableSettings(TypedDict):
    """The further settings of a role that gets slices. Times are in seconds."""

    input: str
    merges: bool
    under: str
    picked: list[PickedColumn] | None
    picks_value: bool
    batch: int
    concurrency: int
    attempts: int
    min_backoff: float
    max_backoff: float
    deadline: float
    detects_outages: bool
    max_slice_bytes: int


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
    has_result_port: bool
    reports_imports: bool
    aligns_results: bool
    stops_at_bug: bool
    merges: bool
    gives_back: bool
    splits_files: bool
    has_batch: bool
    batch_input: str
    table: TableSettings | None
    typed_prefix: str
    has_under: bool
