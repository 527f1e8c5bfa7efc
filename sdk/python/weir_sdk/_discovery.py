"""Finds the sockets of local nodes, by the same rules as the command `weir`."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from .errors import WeirError

_SERVICE_SOCKET = "/run/weir/node.sock"


def socket_directory() -> Path:
    """Return the directory in which this user's nodes create their sockets."""
    if runtime_dir := os.environ.get("XDG_RUNTIME_DIR"):
        directory = Path(runtime_dir, "weir")
        existing = next(path for path in (directory, *directory.parents) if os.path.exists(path))
        if os.access(existing, os.W_OK | os.X_OK):
            return directory
    return Path(os.environ.get("TMPDIR") or "/tmp", f"weir-{os.getuid()}")


def user_addresses() -> list[str]:
    """Return the addresses of this user's nodes, including any that were killed."""
    directory = socket_directory()
    paths = sorted(directory.glob("*.sock"))
    if paths:
        info = directory.lstat()
        if not stat.S_ISDIR(info.st_mode) or info.st_uid != os.getuid() or info.st_mode & 0o077:
            raise WeirError(f"{directory} must be a directory that only you can access")
    return [f"unix:{path}" for path in paths]


def service_addresses() -> list[str]:
    """Return the address of the system service, unless a custom XDG_RUNTIME_DIR selects other nodes."""
    is_standard = os.environ.get("XDG_RUNTIME_DIR", "") in ("", f"/run/user/{os.getuid()}")
    return [f"unix:{_SERVICE_SOCKET}"] if is_standard else []
