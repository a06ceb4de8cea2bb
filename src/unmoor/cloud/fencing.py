"""Fencing plug-ins: how one is found, and how somebody else's code is held to the port.

| ``--fencing`` | is |
|---|---|
| ``exec:PROGRAM`` | run with node name and provider id; it prints ``off``, ``on`` or ``unknown`` |
| ``module:factory`` | a callable without arguments that returns a ``Fencing`` |
| ``NAME`` | such a callable, registered as an entry point of the group ``unmoor.fencing`` |

Must not: switch a machine off. A plug-in only reports.
"""

from __future__ import annotations

import asyncio
import os
import pkgutil
import shutil
import signal
from contextlib import suppress
from importlib.metadata import entry_points

from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.model.validation import cut
from unmoor.runtime.ports import CloudError, Fencing, PortError, Unreachable

GROUP = "unmoor.fencing"
TIMEOUT_S = 10.0


class PluginError(Exception):
    """A plug-in cannot be loaded; the text says why and what to do."""


def load(name: str, *, timeout_s: float = TIMEOUT_S) -> Fencing:
    """Return the plug-in that ``name`` stands for (see above). Raises PluginError."""
    kind, has_colon, program = name.partition(":")
    if kind == "exec":
        if shutil.which(program) is None:
            raise PluginError(f"{program!r} is not an executable file: check its path and mode")
        return _Guarded(_Program(program), timeout_s)
    installed = entry_points(group=GROUP)
    if not has_colon and name not in installed.names:
        known = ", ".join(sorted(installed.names)) or "none"
        raise PluginError(
            f"no plug-in {name!r} is installed (there are: {known}): install it, or write "
            "exec:PROGRAM or module:factory"
        )
    try:
        plugin = (pkgutil.resolve_name(name) if has_colon else installed[name].load())()
    except Exception as error:
        raise PluginError(f"{name!r} cannot be loaded: {error!r}") from error
    if not callable(getattr(plugin, "power_state", None)):
        raise PluginError(f"{name!r} must return an object with the method power_state(target)")
    return _Guarded(plugin, timeout_s)


class _Guarded:
    """Whatever a plug-in raises or returns, the caller gets a PowerState or a port error."""

    def __init__(self, plugin: Fencing, timeout_s: float) -> None:
        self._plugin = plugin
        self._timeout_s = timeout_s

    async def power_state(self, target: FencingTarget) -> PowerState:
        try:
            async with asyncio.timeout(self._timeout_s):
                return PowerState(await self._plugin.power_state(target))
        except PortError:
            raise
        except TimeoutError:
            raise Unreachable(f"no answer within {self._timeout_s:g} s") from None
        except Exception as error:
            raise CloudError("failed", cut(repr(error))) from error


class _Program:
    def __init__(self, path: str) -> None:
        self._path = path

    async def power_state(self, target: FencingTarget) -> PowerState:
        process = await asyncio.create_subprocess_exec(
            self._path,
            target.name,
            target.provider_id,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
        try:
            out, err = await process.communicate()
        except asyncio.CancelledError:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
            raise
        if process.returncode:
            said = cut(err.decode(errors="replace").strip())
            raise CloudError("failed", f"{self._path} exited with {process.returncode}: {said}")
        return PowerState(out.decode(errors="replace").strip())
