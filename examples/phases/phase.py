"""Three phases of a job. Each receives the job's document, and its result is merged into that document."""

from __future__ import annotations

import hashlib
import uuid
from pathlib import Path

from weir_sdk import Context


def generate(doc: dict[str, int], context: Context) -> dict[str, str | int] | None:
    """Write a file of `size` lines."""
    if not doc.get("size"):
        return None
    path = Path(f"{context.job_id}.txt").absolute()  # the same on each attempt
    path.write_text("\n".join(str(uuid.uuid5(uuid.NAMESPACE_DNS, str(n))) for n in range(doc["size"])))
    return {"file_path": str(path), "bytes": path.stat().st_size}


def calculate_hash(doc: dict[str, str]) -> dict[str, str] | None:
    """Hash the file, if there is one."""
    if "file_path" not in doc:
        return None
    return {"hash": hashlib.sha1(Path(doc["file_path"]).read_bytes()).hexdigest()}


def delete(doc: dict[str, str]) -> dict[str, str]:
    """Delete the file, which must exist."""
    path = doc.get("file_path")
    if not path or not Path(path).exists():
        raise FileNotFoundError(f"file already deleted: {path}")
    Path(path).unlink()
    return {"deleted_path": path}
