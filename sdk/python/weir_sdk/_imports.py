"""Imports the user's module through Python's own machinery, under the name that the user's tests would give it."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.machinery import ExtensionFileLoader, ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from types import CodeType, ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # A child process loads this module without that one.
    from ._frames import Channel

_STANDARD_LIBRARY = os.path.dirname(os.__file__) + os.sep
_PACKAGE_DIRECTORIES = {"site-packages", "dist-packages"}
# weir_sdk passes the arguments of a script in this variable, as JSON. Its name keeps them out of the role's settings.
ARGV_VARIABLE = "MAP_ARGV_SECRET"
# The path of the script that has started the run. It is no part of a role, so only local workers inherit it.
SCRIPT_VARIABLE = "PYTHON_CALLER_SCRIPT"
# In the env of a role, "filter" or "flat_map" says what the results of its function mean.
STAGE_VARIABLE = "PYTHON_STAGE"

# The user's modules that the runner is importing. weir_sdk starts no run meanwhile: their guard is missing.
open_imports: list[str] = []


def is_installed(path: str) -> bool:
    """Report whether a file belongs to the standard library or to an installed package."""
    return path.startswith(_STANDARD_LIBRARY) or not _PACKAGE_DIRECTORIES.isdisjoint(path.split(os.sep))


def is_own_code(path: str) -> bool:
    """Report whether the file name of a code object is that of the user's own code."""
    return not is_installed(path) and not path.startswith(("<frozen ", "<_weir_runner", "<weir_sdk"))


def compile_own_modules_from_source(on_load: Callable[[str, bytes], None] | None) -> None:
    """Ignore the cached bytecode of the user's own modules, which hides an edit that keeps a file's size and second.

    on_load gets the path and the source of each. This replaces a method of the loader, because editable installs create
    that loader without asking any path hook.
    """
    get_cached_code = SourceFileLoader.get_code

    def get_code(self: SourceFileLoader, fullname: str) -> CodeType | None:
        path = os.path.abspath(self.get_filename(fullname))
        if is_installed(path):
            return get_cached_code(self, fullname)
        source = self.get_data(path)
        if on_load:
            on_load(path, source)
        return self.source_to_code(source, path)

    SourceFileLoader.get_code = get_code  # type: ignore[method-assign,assignment]


def watch_own_extensions(on_load: Callable[[str, bytes], None], project_dir: str) -> None:
    """Pass the user's compiled modules to on_load, except those of a project's build, which differ between nodes."""
    create_unwatched = ExtensionFileLoader.create_module
    built = _built_files(project_dir)

    def create_module(self: ExtensionFileLoader, spec: ModuleSpec) -> ModuleType | None:
        path = os.path.abspath(self.path)
        if not is_installed(path) and os.path.realpath(path) not in built:
            with open(path, "rb") as file:
                on_load(path, file.read())
        return create_unwatched(self, spec)

    ExtensionFileLoader.create_module = create_module  # type: ignore[method-assign,assignment]


def _built_files(project_dir: str) -> set[str]:
    """Return the real paths of the files that weir's build has added to a project."""
    try:
        with open(os.path.join(project_dir, ".weir-built"), "rb") as record:
            return {os.path.realpath(os.path.join(project_dir, name)) for name in json.load(record)["Names"] or []}
    except (OSError, ValueError):
        return set()


def import_reporter(channel: Channel) -> Callable[[str, bytes], None]:
    """Return an on_load that tells weir of each module, ahead of the response of the call that has imported it."""
    from hashlib import sha256

    project = os.getcwd()
    reported: set[tuple[str, str]] = set()

    def report(path: str, source: bytes) -> None:
        directory, name = os.path.split(path)
        # Only links outside the project are resolved. One inside may get another target later, which is an edit.
        if not path.startswith(project + os.sep):
            path = os.path.join(os.path.realpath(directory), name)
        relative = os.path.relpath(path, project)
        digest = sha256(source).hexdigest()
        if (relative, digest) not in reported:
            module = {"path": os.fsencode(relative).decode(errors="replace"), "sha256": digest}
            channel.queue_report("imported", modules=[module])
            reported.add((relative, digest))

    return report


def expose_script_as_main(reference: str) -> None:
    """Let __main__ find the names of the user's script, to which the pickles that it has written refer.

    The script is the one that has started the run, or else the role's file. Only such a lookup imports it.
    """
    candidates = (os.environ.pop(SCRIPT_VARIABLE, ""), os.path.abspath(reference))
    script = next((path for path in candidates if path.endswith(".py") and os.path.isfile(path)), None)

    def find(name: str) -> object:
        if script is None or name.startswith("__"):
            raise AttributeError(f"module '__main__' has no attribute {name!r}")
        for module_name, module in list(sys.modules.items()):
            path = vars(module).get("__file__") if type(module) is ModuleType else None
            if module_name != "__main__" and isinstance(path, str) and _is_same_file(path, script):
                return getattr(module, name)
        return getattr(import_reference(script, ""), name)

    vars(sys.modules["__main__"])["__getattr__"] = find


def _is_same_file(a: str, b: str) -> bool:
    return os.path.basename(a) == os.path.basename(b) and os.path.realpath(a) == os.path.realpath(b)


def import_reference(reference: str, project_dir: str) -> ModuleType:
    """Import a file, or a module by its name. The working directory is that of the pipeline. project_dir may be ""."""
    open_imports.append(reference)
    try:
        return _import_reference(reference, project_dir)
    finally:
        open_imports.pop()


def _import_reference(reference: str, project_dir: str) -> ModuleType:
    is_file = reference.endswith(".py")
    folders = ([] if is_file else [os.getcwd()]) + ([os.path.realpath(project_dir)] if project_dir else [])
    candidates = [root for folder in folders for root in (folder, os.path.join(folder, "src"))]
    roots = [root for root in dict.fromkeys(candidates) if os.path.isdir(root)]
    sys.path[:0] = roots
    if not is_file:
        return _import_name(reference, roots)
    is_in_project = bool(project_dir) and os.getcwd().startswith(folders[-1] + os.sep)
    return _import_file(os.path.abspath(reference), project_dir if is_in_project else os.curdir)


def _import_name(name: str, roots: list[str]) -> ModuleType:
    top, *rest = name.split(".")
    if top in sys.modules:  # An import would return that module, whatever the project has.
        for root in roots:
            for path in (os.path.join(root, top, "__init__.py"), os.path.join(root, top + ".py")):
                if os.path.isfile(path):
                    return _import_below(top, path, rest)
    return import_module(name)


def _import_file(path: str, shipped_root: str) -> ModuleType:
    try:
        os.stat(path)
    except OSError as error:
        raise ModuleNotFoundError(error) from None
    directory, file_name = os.path.split(path)
    root, top_path, names = directory, path, [file_name.removesuffix(".py")]
    while _is_package(root, shipped_root) and "." not in names[0]:
        top_path = os.path.join(root, "__init__.py")
        root, package = os.path.split(root)
        names.insert(0, package)
    sys.path.insert(0, root)
    if root != directory:  # For `import helpers`. In front, a package's email.py would hide the standard one.
        sys.path.append(directory)
    return _import_below(names[0], top_path, [name for name in names[1:] if name != "__init__"])


def _is_package(directory: str, shipped_root: str) -> bool:
    """The outermost shipped directory does not count, because it has another name on other nodes."""
    has_init = os.path.isfile(os.path.join(directory, "__init__.py"))
    return has_init and os.path.basename(directory) != "" and not os.path.samefile(directory, shipped_root)


def _import_below(top: str, top_path: str, rest: list[str]) -> ModuleType:
    """Import the top-level module or package at top_path, and then its submodule."""
    if getattr(sys.modules.get(top), "__file__", None) != top_path:
        if top in sys.modules or "." in top:  # A file such as token.py must not replace what others have imported.
            top = top.replace(".", "_") + "_function"
        spec = spec_from_file_location(top, top_path)
        assert spec and spec.loader  # The name ends in .py.
        module = sys.modules[top] = module_from_spec(spec)
        spec.loader.exec_module(module)
    return import_module(".".join([top, *rest]))
