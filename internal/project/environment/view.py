"""Finds the modules that a build has generated for a read-only project. view.go explains why."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder


class ViewFinder:
    """Looks in the view for a module that no other finder has."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, _target: object = None) -> ModuleSpec | None:
        folder = os.path.realpath(os.environ["WEIR_PROJECT"]) + os.sep
        entries = [os.path.realpath(entry) + os.sep for entry in path or sys.path]
        in_project = [entry[len(folder) :] for entry in entries if entry.startswith(folder)]
        return PathFinder.find_spec(name, [os.path.join(os.environ["WEIR_PROJECT_VIEW"], rest) for rest in in_project])


sys.meta_path.append(ViewFinder)
