"""The entry point of a worker process, which makes the copy of this package in weir's binary importable.

weir passes each module's source in a variable, and the role's settings in another. The runner is imported under a
private name, so it always matches the binary. `import weir_sdk` finds the same source, unless the package is installed.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_RUNNER_PACKAGE = "_weir_runner"
_MODULE_VARIABLE_PREFIX = b"WEIR_RUNNER_MODULE_"


class _EmbeddedImporter:
    def __init__(self, sources: dict[str, str]) -> None:
        self.sources = sources

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        package, _, module = name.partition(".")
        if package not in (_RUNNER_PACKAGE, "weir_sdk") or _file_name(name) not in self.sources:
            return None
        # Deriving from importlib.abc.Loader would satisfy the type checker, but that module is slow to import.
        return ModuleSpec(name, self, is_package=not module)  # type: ignore[arg-type]

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if module.__name__ != _RUNNER_PACKAGE:  # The runner needs no client, which __init__.py would import.
            source = self.sources[_file_name(module.__name__)]
            exec(compile(source, f"<{module.__name__}>", "exec"), vars(module))


def _file_name(module_name: str) -> str:
    return (module_name.partition(".")[2] or "__init__") + ".py"


def _take_sources() -> dict[str, str]:
    """Return the source of each module by its file name, and remove the variables, which no child should inherit."""
    variables = [name for name in os.environb if name.startswith(_MODULE_VARIABLE_PREFIX)]
    return {
        name.removeprefix(_MODULE_VARIABLE_PREFIX).decode() + ".py": os.environb.pop(name).decode()
        for name in variables
    }


if __name__ == "__main__":
    # The variables are UTF-8, whatever the locale.
    _settings = json.loads(os.environb.pop(b"WEIR_RUNNER_SETTINGS"))["settings"]
    sys.meta_path.append(_EmbeddedImporter(_take_sources()))
    # The runner's modules are never garbage, so no collection needs to visit them: neither now, nor at the exit.
    gc.disable()
    _runner = import_module(f"{_RUNNER_PACKAGE}._runner")
    gc.freeze()
    gc.enable()
    _runner.main(_settings)
