"""Reads the paths of ``--from``: files, directories, archives and standard input."""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import IO

from unmoor.errors import Failure
from unmoor.inputs import archives
from unmoor.inputs.files import InputError, LimitError, is_special, open_file, to_utf8
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.snapshot.sources import documents
from unmoor.snapshot.types import InputLocation, Inventory

STDIN = "-"


def read_paths(paths: Sequence[str | Path], inventory: Inventory) -> None:
    """Add every object of these paths; ``-`` is standard input.

    Raises Failure when a path does not exist or exceeds a limit, or none holds a usable object.
    """
    unique = list(dict.fromkeys(map(str, paths)))
    inventory.source = ", ".join("standard input" if path == STDIN else path for path in unique)
    inventory.named_files = {"standard input", *(str(Path(path)) for path in unique)}
    for path in unique:
        if path != STDIN and not os.path.exists(path):  # noqa: PTH110 - never raises
            raise Failure(
                f"--from {path} does not exist; specify a file, a directory, or - for stdin"
            )
    requested = inventory.settings_key
    for path in unique:
        inventory.start_path()
        if path == STDIN:
            _read_stream(sys.stdin.buffer, "standard input", inventory)
            continue
        for file in _list_files(Path(path), inventory):
            try:
                with open_file(file) as stream:
                    _read_stream(stream, str(file), inventory)
            except InputError as error:
                inventory.report_unusable(InputLocation(str(file)), error.problem)
    # A dump's header names its settings, but the flags may choose another ConfigMap of the input.
    if requested != (NAMESPACE, CONFIG_MAP_NAME) and requested in inventory.objects["ConfigMap"]:
        inventory.settings_key = requested
    if not inventory and not inventory.listed:
        summary = (
            f"{inventory.source} contains no nodes, pods or other usable objects; create a dump "
            "with `unmoor dump`, or "
            "`kubectl get nodes,pods,ns,pdb,ds,rs,deploy,sts,jobs,pvc,pv -A -o json`"
        )
        first, *rest = (*map(str, inventory.skipped[:5]), summary)  # The cause comes first.
        raise Failure(first, rest)


def _list_files(path: Path, inventory: Inventory) -> list[Path]:
    if not path.is_dir():
        return [path]

    def report(error: OSError) -> None:
        inventory.report_unusable(
            InputLocation(str(error.filename)),
            f"{error.strerror}; check the directory's permissions",
        )

    matches = []
    for folder, folders, files in os.walk(path, onerror=report):
        folders[:] = [name for name in folders if not name.startswith(".")]
        matches += [Path(folder, name) for name in files if archives.FILE_NAME.fullmatch(name)]
    return sorted(file for file in matches if not is_special(file))


def _read_stream(stream: IO[bytes], name: str, inventory: Inventory) -> None:
    def report(part: str, error: InputError) -> None:
        inventory.report_unusable(InputLocation(part), error.problem)

    try:
        for part, data in archives.Unpacker(report, inventory.progress).unpack(stream, name):
            documents.read_documents(to_utf8(data), part, inventory)
    except LimitError as error:
        raise Failure(f"--from {name}: {error}") from None
