"""Finds the program weir."""

from __future__ import annotations

import os
import shutil

from .errors import WeirError


def find_weir() -> str:
    """Return the absolute path of the weir that was installed with this package, or else of the one on the PATH."""
    from importlib import metadata  # Its import is slow, and workers do not need it.

    is_on_disk = "__file__" in globals()  # A worker gets this package from its node, without files.
    site_packages = [os.path.dirname(os.path.dirname(__file__))] if is_on_disk else []
    for distribution in metadata.distributions(name="weir-sdk", path=site_packages):
        for file in distribution.files or []:
            if file.name == "weir" and os.path.isfile(file.locate()):
                return os.path.realpath(file.locate())
    on_path = shutil.which("weir")
    if on_path is None:
        raise WeirError("weir_sdk needs the program weir, which is not on the PATH")
    return os.path.abspath(on_path)
