"""Any value in any kubeconfig field either works or raises an error that names it.

No other exception may occur on load or on the first request, and no message may leak a secret.
"""

import asyncio
import datetime as dt
import re
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.kube.fake_server import ManualClock
from tests.support.kube.kubeconfigs import SECRET_MARKER, inline, kubeconfig, load_file, write
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.config.entry import _NON_SECRET_FIELDS
from unmoor.kube.config.loader import ConfigError, RestConfig
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import PortError

CLOSED_PORT_URL = "https://127.0.0.1:1"
TIMEOUT_S = 30.0
MAX_MESSAGE_CHARS = 1600
SHORT_TIMEOUTS = ClientSettings(timeout_s=1.0)

RECURSIVE_LIST: list[Any] = []
RECURSIVE_LIST.append(RECURSIVE_LIST)

UNUSUAL_VALUES: dict[str, Any] = {
    "a number": 7,
    "a huge number": 10**40,
    "a fraction": 1.5,
    "NaN": float("nan"),
    "a boolean": True,
    "a date": dt.date(2026, 1, 5),
    "a set": {SECRET_MARKER},
    "bytes": b"\xff\x00",
    "an empty string": "",
    "a space": " ",
    "a NUL": f"{SECRET_MARKER}\0",
    "two lines": f"{SECRET_MARKER}\r\nX: {SECRET_MARKER}",
    "a control character": f"\x7f{SECRET_MARKER}",
    "non-ASCII": f"\N{SNOWMAN}{SECRET_MARKER}",
    "a lone surrogate": f"\udc80{SECRET_MARKER}",
    "a long string": SECRET_MARKER * 1_000,
    "a dot": ".",
    "a leading dot": f".{SECRET_MARKER}",
    "a long label": f"{'a' * 64}.{SECRET_MARKER}",
    "a directory": "/",
    "an invalid path": f"../{SECRET_MARKER}/no\x01thing",
    "a URL": f"https://ann:{SECRET_MARKER}@host:1/path?query#fragment",
    "an invalid port": "https://host:99999",
    "an invalid host": "https://.host",
    "a host with a space": "https://a b",
    "a host with a long label": f"https://{'a' * 64}",
    "a truncated address": "https://[::1",
    "braces": "https://{host}",
    "a list": [SECRET_MARKER],
    "an empty list": [],
    "a list of lists": [[SECRET_MARKER]],
    "a list of mappings": [{SECRET_MARKER: SECRET_MARKER}],
    "a recursive list": RECURSIVE_LIST,
    "a mapping": {"name": "thing", "value": SECRET_MARKER},
    "an empty mapping": {},
    "a mapping of numbers": {7: SECRET_MARKER},
}


@dataclass(frozen=True)
class FieldLocation:
    """The path of a value in the file (``steps``), and its name in errors (``field``)."""

    base: str
    steps: tuple[Any, ...]
    field: str
    is_in_entry: bool = True


PLUGIN = {
    "apiVersion": "client.authentication.k8s.io/v1",
    "command": "/bin/true",
    "args": [SECRET_MARKER],
    "env": [{"name": "KEY", "value": SECRET_MARKER}],
    "interactiveMode": "Never",
    "provideClusterInfo": True,
}
OIDC = {
    "idp-issuer-url": "https://127.0.0.1:1",
    "client-id": "unmoor",
    "client-secret": SECRET_MARKER,
    "refresh-token": SECRET_MARKER,
}
AUTHORITY = "idp-certificate-authority"
EXTENSION = {"name": "client.authentication.k8s.io/exec", "extension": {"key": SECRET_MARKER}}
BASES: dict[str, dict[str, Any]] = {
    "token": kubeconfig({"token": "t0ken"}),
    "anonymous": kubeconfig(),
    "password": kubeconfig({"username": "ann", "password": SECRET_MARKER}),
    "plugin": kubeconfig({"exec": PLUGIN}, {"extensions": [EXTENSION]}),
    "oidc": kubeconfig({"auth-provider": {"name": "oidc", "config": OIDC}}),
    "as": kubeconfig({"token": "t0ken", "as": "bob", "as-groups": ["x"], "as-user-extra": {}}),
}
CLUSTER, USER, CONTEXT = (
    ("clusters", 0, "cluster"),
    ("users", 0, "user"),
    ("contexts", 0, "context"),
)


CLUSTER_FIELDS = (
    "server",
    "certificate-authority",
    "certificate-authority-data",
    "insecure-skip-tls-verify",
    "tls-server-name",
    "proxy-url",
    "extensions",
)
USER_FIELDS = (
    "token",
    "tokenFile",
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
    "username",
    "password",
    "exec",
    "auth-provider",
    "as",
    "as-uid",
    "as-groups",
    "as-user-extra",
)


def all_locations() -> list[FieldLocation]:
    locations = [FieldLocation("token", (*CLUSTER, field), field) for field in CLUSTER_FIELDS]
    locations += [FieldLocation("anonymous", (*USER, field), field) for field in USER_FIELDS]
    locations += [
        FieldLocation("plugin", (*USER, "exec", key), f"exec.{key}")
        for key in (*PLUGIN, "installHint")
    ]
    locations += [
        FieldLocation("plugin", (*USER, "exec", "args", 0), "exec.args[0]"),
        FieldLocation("plugin", (*USER, "exec", "env", 0), "exec.env[0]"),
        FieldLocation("plugin", (*USER, "exec", "env", 0, "name"), "exec.env[0].name"),
        FieldLocation("plugin", (*USER, "exec", "env", 0, "value"), "exec.env[0].value"),
        FieldLocation("plugin", (*CLUSTER, "extensions", 0), "extensions[0]"),
        FieldLocation("plugin", (*CLUSTER, "extensions", 0, "name"), "extensions[0].name"),
        FieldLocation(
            "plugin", (*CLUSTER, "extensions", 0, "extension"), "extensions[0].extension"
        ),
        FieldLocation("oidc", (*USER, "auth-provider", "name"), "auth-provider.name"),
        FieldLocation("oidc", (*USER, "auth-provider", "config"), "auth-provider.config"),
        FieldLocation("password", (*USER, "username"), "username"),
        FieldLocation("password", (*USER, "password"), "password"),
        FieldLocation("as", (*USER, "as"), "as"),
        FieldLocation("as", (*USER, "as-uid"), "as-uid"),
        FieldLocation("as", (*USER, "as-groups", 0), "as-groups[0]"),
        FieldLocation("as", (*USER, "as-user-extra", "scopes"), "as-user-extra[...]"),
    ]
    locations += [
        FieldLocation(
            "oidc", (*USER, "auth-provider", "config", field), f"auth-provider.config.{field}"
        )
        for field in (*OIDC, "id-token", AUTHORITY, f"{AUTHORITY}-data")
    ]
    locations += [
        FieldLocation("token", (*CONTEXT, key), key) for key in ("cluster", "user", "namespace")
    ]
    locations += [
        FieldLocation("token", CLUSTER, "cluster"),
        FieldLocation("token", USER, "user"),
        FieldLocation("token", CONTEXT, "context"),
    ]
    for section in ("clusters", "users", "contexts"):
        locations += [
            FieldLocation("token", (section,), section, is_in_entry=False),
            FieldLocation("token", (section, 0), f"{section}[0]", is_in_entry=False),
            FieldLocation("token", (section, 0, "name"), f"{section}[0].name", is_in_entry=False),
        ]
    for field in ("current-context", "kind", "apiVersion", "preferences"):
        locations.append(FieldLocation("token", (field,), field, is_in_entry=False))
    return locations


def with_value(body: Any, steps: tuple[Any, ...], value: Any) -> Any:
    """Return a copy of the file with one value replaced."""
    if not steps:
        return value
    changed = copy(body)
    first, *remaining = steps
    child = changed[first] if isinstance(changed, list) or first in changed else {}
    changed[first] = with_value(child, tuple(remaining), value)
    return changed


async def first_request(config: RestConfig) -> str:
    """Return the error from creating the client or from its first request."""
    async with asyncio.timeout(TIMEOUT_S):
        try:
            async with KubeApi(
                config, clock=ManualClock(), random=Random(1), settings=SHORT_TIMEOUTS
            ) as api:
                await api.get(NODES.ref("a"))
        except (PortError, ConfigError) as error:
            return str(error)
    raise AssertionError("unexpected response")


@pytest.mark.parametrize(
    "location", all_locations(), ids=lambda location: f"{location.base}: {location.field}"
)
@pytest.mark.slow
async def test_unusual_value_works_or_is_rejected(file: Path, location: FieldLocation) -> None:
    tried: list[RestConfig] = []
    for value_name, value in UNUSUAL_VALUES.items():
        write(file, with_value(BASES[location.base], location.steps, value))
        try:
            config = load_file(file)
        except ConfigError as caught:
            error: ConfigError | None = caught
            message = str(caught)
        else:
            error = None
            if location.field != "server":
                config = msgspec.structs.replace(config, server=CLOSED_PORT_URL)
            if config in tried:
                continue
            tried.append(config)
            message = await first_request(config)
        if error is not None:
            assert identifies_field(error, location, file), (value_name, message[:200])
        assert len(message) < MAX_MESSAGE_CHARS, value_name
        assert f"ann:{SECRET_MARKER}" not in message, value_name
        if is_secret(location):
            assert SECRET_MARKER not in message, value_name
            assert inline(SECRET_MARKER)[:8] not in message, value_name


def identifies_field(error: ConfigError, location: FieldLocation, file: Path) -> bool:
    """Check that the error names the file, the context and the field."""
    if str(file) not in error.location or not error.problem or not error.remedy:
        return False
    if error.problem == "not YAML":
        return error.field.startswith("line ")
    if location.is_in_entry and "context 'prod'" not in error.location:
        return False
    # a whole entry, or a dangling reference
    entry_fields = {"cluster", "user", "context", "current-context"}
    if error.field in entry_fields or location.field in entry_fields:
        return True
    base_field = location.field.partition("[")[0]
    return error.field.startswith(base_field) or location.field.startswith(error.field)


def is_secret(location: FieldLocation) -> bool:
    name = re.sub(r"\[.*?\]", "", location.field).rpartition(".")[2]
    return location.is_in_entry and name not in {*_NON_SECRET_FIELDS, "proxy-url"}
