"""Runs client-go exec credential plugins.

The plugin receives its input in ``KUBERNETES_EXEC_INFO`` and prints an ``ExecCredential``. Its
stderr is passed through to the user. Its stdout is secret and is never shown.
"""

import asyncio
import json
import os
import signal
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime

import msgspec

from unmoor.kube.auth.refresh import CredentialFetcher, IssuedCredentials, RequestCredentials
from unmoor.kube.auth.tls import is_valid_key_pair
from unmoor.kube.auth.types import AuthError, ExecAuth, is_valid_token
from unmoor.kube.secret import Secret

API_VERSIONS = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")
EXEC_INFO_ENV = "KUBERNETES_EXEC_INFO"
TIMEOUT_S = 60.0
INTERACTIVE_TIMEOUT_S = 600.0
"""An interactive plugin may wait for the user to enter a second factor."""
DRAIN_TIMEOUT_S = 1.0
"""Time allowed for draining stdout after the plugin is killed."""
MAX_OUTPUT_BYTES = 2**20


class _ExecCredentialStatus(msgspec.Struct, frozen=True, rename="camel"):
    token: str = ""
    client_certificate_data: str = ""
    client_key_data: str = ""
    expiration_timestamp: datetime | None = None


class _ExecCredential(msgspec.Struct, frozen=True, rename="camel"):
    kind: str = ""
    api_version: str = ""
    status: _ExecCredentialStatus | None = None


def new_fetcher(
    plugin: ExecAuth,
    environ: Mapping[str, str],
    is_terminal: Callable[[], bool],
    timeout_s: float = TIMEOUT_S,
) -> CredentialFetcher:

    async def fetch() -> IssuedCredentials:
        has_terminal = is_terminal()
        if plugin.interactive_mode == "Always" and not has_terminal:
            raise _plugin_error(
                plugin,
                "interactiveMode is Always, and standard input is not a terminal",
                "run unmoor in a terminal, or use a non-interactive plugin",
            )
        is_interactive = has_terminal and plugin.interactive_mode != "Never"
        env = dict(environ) | {name: value.reveal() for name, value in plugin.environment}
        env[EXEC_INFO_ENV] = build_exec_info(plugin, is_interactive=is_interactive)
        limit_s = INTERACTIVE_TIMEOUT_S if is_interactive else timeout_s
        proc = await _start_process(plugin, env, is_interactive=is_interactive)
        output = await _collect_output(plugin, proc, limit_s, has_process_group=not is_interactive)
        return parse_exec_credential(plugin, output)

    return fetch


def build_exec_info(plugin: ExecAuth, *, is_interactive: bool) -> str:
    spec: dict[str, object] = {"interactive": is_interactive}
    if plugin.cluster_info:
        spec["cluster"] = json.loads(plugin.cluster_info.reveal())
    return json.dumps({"kind": "ExecCredential", "apiVersion": plugin.api_version, "spec": spec})


def parse_exec_credential(plugin: ExecAuth, output: bytes) -> IssuedCredentials:
    """Parse the plugin's output. Raises AuthError, which never quotes the output."""
    remedy = "run the plugin manually and check that it prints an ExecCredential"
    try:
        response = msgspec.json.decode(output, type=_ExecCredential)
    except msgspec.ValidationError as error:
        # msgspec errors contain types and the path, never the value.
        raise _plugin_error(plugin, f"output is not an ExecCredential: {error}", remedy) from None
    except msgspec.DecodeError, UnicodeDecodeError:
        raise _plugin_error(plugin, "output is not JSON", remedy) from None
    if response.kind != "ExecCredential":
        raise _plugin_error(plugin, f"output is of kind {response.kind!r}", remedy)
    if response.api_version != plugin.api_version:
        raise _plugin_error(
            plugin,
            f"expected apiVersion {plugin.api_version!r}, got {response.api_version!r}",
            "set apiVersion to the version that the plugin supports",
        )
    status = response.status or _ExecCredentialStatus()
    pair = status.client_certificate_data, Secret(status.client_key_data)
    if bool(pair[0]) != bool(pair[1]):
        raise _plugin_error(plugin, "output has only one of certificate and key", remedy)
    if pair[0] and not is_valid_key_pair(*pair):
        raise _plugin_error(plugin, "certificate and key are not a matching PEM pair", remedy)
    if status.token and not is_valid_token(status.token):
        raise _plugin_error(plugin, "token contains spaces or invalid characters", remedy)
    if not status.token and not pair[0]:
        raise _plugin_error(plugin, "output has neither a token nor a certificate", remedy)
    expires_at = status.expiration_timestamp
    if expires_at is not None and expires_at.tzinfo is None:
        raise _plugin_error(plugin, "expirationTimestamp has no time zone", remedy)
    header = Secret(f"Bearer {status.token}" if status.token else "")
    credentials = RequestCredentials(header=header, certificate=pair[0], key=pair[1])
    return IssuedCredentials(credentials=credentials, expires_at=expires_at)


async def _collect_output(
    plugin: ExecAuth,
    process: asyncio.subprocess.Process,
    timeout_s: float,
    *,
    has_process_group: bool,
) -> bytes:
    try:
        async with asyncio.timeout(timeout_s):
            output = await _read_stdout(process)
            is_within_limit = len(output) <= MAX_OUTPUT_BYTES
            code = await process.wait() if is_within_limit else 0
    except TimeoutError:
        raise _plugin_error(
            plugin, f"timed out after {timeout_s:g} s", "run it manually to see what blocks it"
        ) from None
    finally:
        if process.returncode is None:
            await _kill_process(process, has_process_group=has_process_group)
    if not is_within_limit:
        raise _plugin_error(plugin, "output is too large", "check exec.command")
    if code:
        exit_status = f"exit code {code}" if code > 0 else signal.Signals(-code).name
        raise _plugin_error(plugin, f"failed with {exit_status}", "see the plugin's standard error")
    return output


async def _start_process(
    plugin: ExecAuth, env: dict[str, str], *, is_interactive: bool
) -> asyncio.subprocess.Process:
    starting = asyncio.ensure_future(
        asyncio.create_subprocess_exec(
            plugin.command,
            *(argument.reveal() for argument in plugin.arguments),
            stdin=None if is_interactive else asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            env=env,
            # In its own session the plugin can be killed with its children, but it cannot use the
            # terminal.
            start_new_session=not is_interactive,
        )
    )
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        # asyncio would kill the plugin, but not the children that it has started.
        process = await starting
        await _kill_process(process, has_process_group=not is_interactive)
        raise
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "cannot start the plugin"
        raise _plugin_error(
            plugin,
            str(reason),
            plugin.install_hint or "install the plugin and add it to unmoor's PATH",
        ) from None


async def _read_stdout(process: asyncio.subprocess.Process) -> bytes:
    assert process.stdout is not None
    output = b""
    while len(output) <= MAX_OUTPUT_BYTES and (chunk := await process.stdout.read(2**16)):
        output += chunk
    return output


async def _kill_process(process: asyncio.subprocess.Process, *, has_process_group: bool) -> None:
    with suppress(ProcessLookupError):
        if has_process_group:
            os.killpg(process.pid, signal.SIGKILL)
        else:
            process.kill()
    await process.wait()
    with suppress(TimeoutError):  # A child outside the group may keep stdout open.
        async with asyncio.timeout(DRAIN_TIMEOUT_S):
            while await _read_stdout(process):
                pass


def _plugin_error(plugin: ExecAuth, problem: str, remedy: str) -> AuthError:
    return AuthError(f"{plugin.origin}: exec: {plugin.command}: {problem}; {remedy}")
