"""Persists refreshed tokens in the kubeconfig."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from unmoor.kube.rotating import read_small_file
from unmoor.kube.secret import Secret


def read_stored_tokens(file: Path, user: str) -> dict[str, str]:
    """Return the user's current auth-provider config, or {} if it is unreadable."""
    try:
        config = _find_provider_config(_parse_yaml(read_small_file(file)), user)
    except (OSError, ValueError):
        return {}
    return {key: value for key, value in config.items() if isinstance(value, str)}


def write_stored_tokens(file: Path, user: str, tokens: Mapping[str, Secret]) -> str:
    """Write the tokens to the kubeconfig. Return an error message, or "" on success."""
    resolved = file.resolve()
    lock = resolved.with_name(f"{resolved.name}.lock")
    try:
        os.close(os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        return f"{lock} exists: somebody else writes, or has died over it"
    except OSError as error:
        return f"{lock}: {error.strerror}"
    try:
        _replace_atomically(resolved, _substitute_tokens(read_small_file(resolved), user, tokens))
    except OSError as error:
        return f"{resolved}: {error.strerror}"
    except ValueError:
        return f"{resolved}: the user is no longer there"
    finally:
        lock.unlink(missing_ok=True)
    return ""


def _substitute_tokens(text: str, user: str, tokens: Mapping[str, Secret]) -> str:
    expected = _parse_yaml(text)
    config = _find_provider_config(expected, user)
    edited = text
    for key, token in tokens.items():
        if not token:
            continue
        if old := config.get(key):
            edited = edited.replace(str(old), token.reveal())
        config[key] = token.reveal()
    with suppress(ValueError):
        if _parse_yaml(edited) == expected:
            return edited
    return yaml.safe_dump(expected, sort_keys=False)


def _find_provider_config(document: Any, user: str) -> dict[str, Any]:
    try:
        for entry in document["users"]:
            if entry["name"] == user:
                config = entry["user"]["auth-provider"]["config"]
                if isinstance(config, dict):
                    return config
    except (KeyError, TypeError):
        pass
    raise ValueError("no such user")


def _parse_yaml(text: str) -> Any:
    try:
        return yaml.safe_load(text)
    except yaml.YAMLError:
        raise ValueError("not YAML") from None


def _replace_atomically(file: Path, text: str) -> None:
    old_stat = file.stat()
    temp_file = file.with_name(f"{file.name}.new")
    try:
        temp_file.touch(mode=0o600)
        with temp_file.open("w", encoding="utf-8") as out:
            out.write(text)
            out.flush()
            os.fchown(out.fileno(), old_stat.st_uid, old_stat.st_gid)
            os.fchmod(out.fileno(), old_stat.st_mode & 0o777)
            os.fsync(out.fileno())
        temp_file.replace(file)
    finally:
        temp_file.unlink(missing_ok=True)
