"""Exports names of the documented Python API (docs/reference/compatibility.md)."""

from unmoor.runtime.shutdown.driver import ShutdownDriver

__all__ = ["ShutdownDriver"]
