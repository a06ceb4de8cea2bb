"""Exports names of the documented Python API (docs/reference/compatibility.md)."""

from unmoor.runtime.shutdown.ports import Killer, LocalNode, ShutdownPorts

__all__ = ["Killer", "LocalNode", "ShutdownPorts"]
