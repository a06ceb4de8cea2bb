"""Released import path, kept for compatibility (docs/compatibility.md)."""

from unmoor.runtime.shutdown.ports import Killer, LocalNode, ShutdownPorts

__all__ = ["Killer", "LocalNode", "ShutdownPorts"]
