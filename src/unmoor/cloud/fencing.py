"""Loads fencing plug-ins and isolates unmoor from their failures.

| ``--fencing`` | is |
|---|---|
| ``exec:PROGRAM`` | run with node name and provider id; it prints ``off``, ``on`` or ``unknown`` |
| ``module:factory`` | a callable without arguments that returns a ``Fencing`` |
| ``NAME`` | such a callable, registered as an entry point of the group ``unmoor.fencing`` |

Each call of a Python plug-in has its own thread and event loop, so it may block. It must be
thread-safe and keep no loop-bound state between calls. A plug-in only reports the power state; it
never powers a machine off.
"""

import asyncio
import os
import pkgutil
import shutil
import signal
import threading
from concurrent.futures import Future
from contextlib import closing, suppress
from importlib.metadata import entry_points
from weakref import WeakValueDictionary

from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import CloudError, Fencing, PortError, Unreachable

GROUP = "unmoor.fencing"
TIMEOUT_S = 10.0
MAX_OUTPUT_BYTES = 65_536
"""A plug-in program is killed if its stdout and stderr together exceed this size."""


class PluginError(Exception):
    """A plug-in cannot be loaded; the message gives the cause and the fix."""


def load(name: str, *, timeout_s: float = TIMEOUT_S) -> Fencing:
    """Load the plug-in that ``name`` specifies. Raises PluginError."""
    kind, has_colon, program = name.partition(":")
    if kind == "exec":
        if shutil.which(program) is None:
            raise PluginError(f"{program!r} is not an executable file: check its path and mode")
        return _Guarded(_Program(program), timeout_s)
    installed = entry_points(group=GROUP)
    if not has_colon and name not in installed.names:
        if name == "redfish":
            raise PluginError("redfish needs the list of BMCs: add --redfish-config FILE")
        available = ", ".join(sorted(installed.names)) or "none"
        raise PluginError(
            f"plug-in {name!r} is not installed (available: {available}): install it, or use "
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
    """Maps any plug-in result or exception to a PowerState or a port error."""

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
            raise Unreachable(f"timed out after {self._timeout_s:g} s") from None
        except Exception as error:
            raise CloudError("failed", truncate_text(repr(error))) from error


class _Threaded:
    """Runs each call in a daemon thread, at most one per node, since threads cannot be stopped."""

    def __init__(self, plugin: Fencing, timeout_s: float) -> None:
        self._plugin = _Guarded(plugin, timeout_s)
        # A running thread refers to its future, so an entry lasts at least as long as its call.
        self._calls = WeakValueDictionary[FencingTarget, Future[PowerState]]()

    async def power_state(self, target: FencingTarget) -> PowerState:
        if (previous := self._calls.get(target)) and not previous.done():
            raise Unreachable(f"the previous call for node {target.name} has not returned")
        future: Future[PowerState] = Future()
        future.set_running_or_notify_cancel()
        self._calls[target] = future
        try:
            threading.Thread(target=self._call, args=(target, future), daemon=True).start()
        except RuntimeError as error:  # The system has no more threads.
            future.set_exception(error)
        return await asyncio.wrap_future(future)

    def _call(self, target: FencingTarget, future: Future[PowerState]) -> None:
        try:
            future.set_result(asyncio.run(self._plugin.power_state(target)))
        except PortError as error:
            future.set_exception(error)
        except BaseException as error:  # noqa: BLE001 - its sys.exit() must not end the process
            future.set_exception(CloudError("failed", truncate_text(repr(error))))


class _Output(asyncio.SubprocessProtocol):
    """Collects a program's output.

    ``done`` is set once the program has exited and closed its streams, or has printed too much.
    """

    def __init__(self) -> None:
        self.out, self.err = bytearray(), bytearray()
        self.done, self.exited = asyncio.Event(), asyncio.Event()

    @property
    def is_too_long(self) -> bool:
        return len(self.out) + len(self.err) > MAX_OUTPUT_BYTES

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
            raise CloudError("failed", f"{self._path} printed over {MAX_OUTPUT_BYTES} bytes")
        if code := process.get_returncode():
            text = truncate_text(output.err.decode(errors="replace").strip())
            raise CloudError("failed", f"{self._path} exited with {code}: {text}")
        text = output.out.decode(errors="replace").strip()
        try:
            return PowerState(text)
        except ValueError:
            message = (
                f"{self._path} printed {truncate_text(text)!r}, but must print only off, on or "
                "unknown"
            )
            raise CloudError("failed", message) from None
