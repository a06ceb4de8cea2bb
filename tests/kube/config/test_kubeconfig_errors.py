"""Kubeconfig errors name the file, field, problem and remedy, and never a secret."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.kube.kubeconfigs import PEM, SECRET_MARKER, inline, kubeconfig, load_file, write
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.config.loader import ConfigError, load

INVALID_CONFIGS: dict[str, tuple[Any, str, str, str]] = {
    # name: (file, field, part of the problem, part of the remedy)
    "no server": (kubeconfig(cluster={"server": ""}), "server", "not set", "https://host:port"),
    "no scheme": (kubeconfig(cluster={"server": "api:6443"}), "server", "'api:6443'", "https://"),
    "other scheme": (
        kubeconfig(cluster={"server": "ftp://api"}),
        "server",
        "'ftp://api'",
        "https://",
    ),
    "no host": (
        kubeconfig(cluster={"server": "https://"}),
        "server",
        "not a valid API server URL",
        "https://",
    ),
    "bad port": (kubeconfig(cluster={"server": "https://a:x"}), "server", "not a URL", "https://"),
    "query": (
        kubeconfig(cluster={"server": f"https://a?b={SECRET_MARKER}"}),
        "server",
        "query",
        "https://",
    ),
    "user in URL": (
        kubeconfig(cluster={"server": f"https://u:{SECRET_MARKER}@api"}),
        "server",
        "contains credentials",
        "move",
    ),
    "user without a scheme": (
        kubeconfig(cluster={"server": f"u:{SECRET_MARKER}@api"}),
        "server",
        "contains credentials",
        "move",
    ),
    "token is a number": (kubeconfig({"token": 12345}), "token", "Expected `str", "quotes"),
    "token is a list": (kubeconfig({"token": [SECRET_MARKER]}), "token", "Expected `str", "quotes"),
    "token with spaces": (kubeconfig({"token": f"a {SECRET_MARKER}"}), "token", "spaces", "copy"),
    "token with a newline": (
        kubeconfig({"token": f"a\n{SECRET_MARKER}"}),
        "token",
        "invalid characters",
        "copy",
    ),
    "no token file": (
        kubeconfig({"tokenFile": "none"}),
        "tokenFile",
        "No such file",
        "check the path",
    ),
    "empty token file": (kubeconfig({"tokenFile": "config.empty"}), "tokenFile", "empty", "write"),
    "CA missing": (
        kubeconfig(cluster={"certificate-authority": "none.crt"}),
        "certificate-authority",
        "none.crt: No such file",
        "check the path",
    ),
    "CA not base64": (
        kubeconfig(cluster={"certificate-authority-data": "%%%"}),
        "certificate-authority-data",
        "not base64-encoded PEM",
        "base64 -w0",
    ),
    "key not base64": (
        kubeconfig(
            {"client-certificate-data": inline(PEM), "client-key-data": f"{SECRET_MARKER}!"}
        ),
        "client-key-data",
        "not base64-encoded PEM",
        "base64 -w0",
    ),
    "key missing": (
        kubeconfig({"client-certificate": "client.crt"}),
        "client-key",
        "not set",
        "set both client-certificate and client-key",
    ),
    "certificate missing": (
        kubeconfig({"client-key-data": inline(SECRET_MARKER)}),
        "client-certificate",
        "not set",
        "set both client-certificate and client-key",
    ),
    "insecure with a CA": (
        kubeconfig(
            cluster={"insecure-skip-tls-verify": True, "certificate-authority-data": inline(PEM)}
        ),
        "insecure-skip-tls-verify",
        "conflicts with certificate-authority",
        "remove one",
    ),
    "insecure is a string": (
        kubeconfig(cluster={"insecure-skip-tls-verify": "yes"}),
        "insecure-skip-tls-verify",
        "Expected `bool",
        "",
    ),
    "no such user": (kubeconfig(context={"user": "bob"}), "user", "user 'bob' not found", "alice"),
    "no such cluster": (
        kubeconfig(context={"cluster": "c9"}),
        "cluster",
        "cluster 'c9' not found",
        "c1",
    ),
    "no cluster": (kubeconfig(context={"cluster": ""}), "cluster", "not set", "c1"),
    "no current context": (
        kubeconfig(current=""),
        "current-context",
        "not set",
        "prod",
    ),
    "current context unknown": (
        kubeconfig(current="dev"),
        "current-context",
        "context 'dev' not found",
        "prod",
    ),
    "duplicate name": (
        kubeconfig(users=[{"name": "alice", "user": {"token": SECRET_MARKER}}] * 2),
        "users",
        "duplicate name 'alice'",
        "rename",
    ),
    "users is a mapping": (
        kubeconfig(users={"alice": SECRET_MARKER}),
        "users",
        "not a list",
        "list",
    ),
    "a user without a name": (
        kubeconfig(users=[{"user": {}}]),
        "users[0].name",
        "not a string",
        "name",
    ),
    "not YAML": (f"a: [\ntoken: *{SECRET_MARKER}", "line 2, column 8", "not YAML", "correct"),
    "a tag": (f"token: !{SECRET_MARKER} x", "line 1, column 8", "not YAML", "correct"),
    "a control character": (
        f"token: \x01{SECRET_MARKER * 20}",
        "kubeconfig",
        "not YAML",
        "correct",
    ),
    "binary": (f"token: \x01{SECRET_MARKER}", "kubeconfig", "not a text file", "check the path"),
    "not a mapping": (f"- {SECRET_MARKER}", "kind", "not a kubeconfig", "kind: Config"),
    "another kind": (
        {"kind": "Pod", "x": SECRET_MARKER},
        "kind",
        "not a kubeconfig",
        "kind: Config",
    ),
    "empty": ("", "current-context", "not set", "(none defined)"),
}


@pytest.mark.parametrize("case", INVALID_CONFIGS)
def test_error_names_file_field_problem_and_remedy(file: Path, case: str) -> None:
    content, field, problem, remedy = INVALID_CONFIGS[case]
    write(file, content)
    write(file.parent / "config.empty", "")

    with pytest.raises(ConfigError) as caught:
        load_file(file)

    error = caught.value
    assert error.field == field
    assert problem in error.problem
    assert remedy in error.remedy
    assert str(file) in error.location
    assert SECRET_MARKER not in str(error)


@pytest.mark.parametrize("case", ["token is a list", "token is a number", "key missing"])
def test_user_error_names_context_and_user(file: Path, case: str) -> None:
    with pytest.raises(ConfigError, match="context 'prod': user 'alice'"):
        load_file(write(file, INVALID_CONFIGS[case][0]))


def test_unknown_context_is_rejected(file: Path) -> None:
    with pytest.raises(ConfigError, match=r"context: context 'dev' not found; .*: prod"):
        load_file(write(file, kubeconfig()), "dev")


@pytest.mark.parametrize("source", ["path", "KUBECONFIG"])
def test_missing_file_is_rejected(tmp_path: Path, source: str) -> None:
    missing = str(tmp_path / "none")

    with pytest.raises(ConfigError, match=r"none: .*: [Nn]o such file"):
        load(path=missing if source == "path" else "", environ={"KUBECONFIG": missing})


def test_directory_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="Is a directory"):
        load(path=str(tmp_path), environ={})


def test_unused_invalid_entry_is_ignored(file: Path) -> None:
    content = kubeconfig({"token": "t"})
    content["users"] += [{"name": "bob", "user": {"exec": {"command": "x"}}}, {"name": "eve"}]
    content["clusters"] += [{"name": "odd", "cluster": {"server": 7}}]

    assert load_file(write(file, content)).auth == TokenAuth(Secret("t"))


# Secrets


@pytest.mark.parametrize(
    "user",
    [
        {"token": SECRET_MARKER},
        {"username": "ann", "password": SECRET_MARKER},
        {"client-certificate-data": inline(PEM), "client-key-data": inline(SECRET_MARKER)},
    ],
)
def test_secrets_are_masked(file: Path, user: dict[str, str]) -> None:
    config = load_file(write(file, kubeconfig(user)))

    for text in (repr(config), str(config), f"{config}", repr(config.auth), f"{config.key}"):
        assert SECRET_MARKER not in text


def test_error_is_truncated_and_masks_url_userinfo() -> None:
    url = f"https://ann:{SECRET_MARKER}@host"
    message = str(ConfigError(f"{url} {'w' * 5_000}", "server", f"{url} {'p' * 5_000}", "fix it"))

    assert len(message) < 1_200
    assert "https://***@host" in message
    assert SECRET_MARKER not in message
