"""Fencing plug-ins: how one is found, and how somebody else's code is held to the port.

| ``--fencing`` | is |
|---|---|
| ``exec:PROGRAM`` | run with node name and provider id; it prints ``off``, ``on`` or ``unknown`` |
| ``module:factory`` | a callable without arguments that returns a ``Fencing`` |
| ``NAME`` | such a callable, registered as an entry point of the group ``unmoor.fencing`` |

Each call of a Python plug-in has its own thread and event loop, so it may block. It must be thread
safe, and keep nothing between calls that is bound to a loop.

Must not: switch a machine off. A plug-in only reports.
"""

from __future__ import annotations

import asyncio
import os
import pkgutil
import shutil
import signal
import threading
from concurrent.futures import Future
from contextlib import closing, suppress
from importlib.metadata import entry_points

from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.model.validation import cut
from unmoor.runtime.ports import CloudError, Fencing, PortError, Unreachable

GROUP = "unmoor.fencing"
TIMEOUT_S = 10.0
OUTPUT_MAX_BYTES = 65_536
"""A program that prints more, on both streams together, is killed."""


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
    except (Exception, SystemExit) as error:
        raise PluginError(f"{name!r} cannot be loaded: {error!r}") from error
    if not callable(getattr(plugin, "power_state", None)):
        raise PluginError(f"{name!r} must return an object with the method power_state(target)")
    return _Guarded(_Threaded(plugin, timeout_s), timeout_s)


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


class _Threaded:
    """A thread cannot be stopped, so each is a daemon, and a node has at most one."""

    def __init__(self, plugin: Fencing, timeout_s: float) -> None:
        self._plugin = _Guarded(plugin, timeout_s)
        self._busy: set[FencingTarget] = set()

    async def power_state(self, target: FencingTarget) -> PowerState:
        if target in self._busy:
            raise Unreachable(f"the previous call for node {target.name} has not returned")
        answer: Future[PowerState] = Future()
        answer.set_running_or_notify_cancel()
        answer.add_done_callback(lambda _: self._busy.discard(target))
        self._busy.add(target)
        try:
            threading.Thread(target=self._call, args=(target, answer), daemon=True).start()
        except RuntimeError as error:  # the system has no more threads
            answer.set_exception(error)
        return await asyncio.wrap_future(answer)

    def _call(self, target: FencingTarget, answer: Future[PowerState]) -> None:
        try:
            answer.set_result(asyncio.run(self._plugin.power_state(target)))
        except PortError as error:
            answer.set_exception(error)
        except BaseException as error:  # noqa: BLE001 - its sys.exit() must not end the process
            answer.set_exception(CloudError("failed", cut(repr(error))))


class _Output(asyncio.SubprocessProtocol):
    """``done``: the program has exited and closed its streams, or has printed too much."""

    def __init__(self) -> None:
        self.out, self.err = bytearray(), bytearray()
        self.done, self.exited = asyncio.Event(), asyncio.Event()

    @property
    def is_too_long(self) -> bool:
        return len(self.out) + len(self.err) > OUTPUT_MAX_BYTES

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if not self.done.is_set():
            (self.out if fd == 1 else self.err).extend(data)
        if self.is_too_long:
            self.done.set()

    def process_exited(self) -> None:
        self.exited.set()

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self.done.set()


class _Program:
    def __init__(self, path: str) -> None:
        self._path = path

    async def power_state(self, target: FencingTarget) -> PowerState:
        process, output = await asyncio.get_running_loop().subprocess_exec(
            _Output,
            self._path,
            target.name,
            target.provider_id,
            stdin=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        with closing(process):
            try:
                await output.done.wait()
            finally:
                if output.is_too_long or not output.done.is_set():
                    with suppress(ProcessLookupError):
                        os.killpg(process.get_pid(), signal.SIGKILL)
                    await output.exited.wait()
        if output.is_too_long:
            raise CloudError("failed", f"{self._path} printed over {OUTPUT_MAX_BYTES} bytes")
        if code := process.get_returncode():
            said = cut(output.err.decode(errors="replace").strip())
            raise CloudError("failed", f"{self._path} exited with {code}: {said}")
        said = output.out.decode(errors="replace").strip()
        try:
            return PowerState(said)
        except ValueError:
            why = f"{self._path} printed {cut(said)!r}, but must print only off, on or unknown"
            raise CloudError("failed", why) from None
