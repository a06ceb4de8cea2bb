"""Released import path, kept for compatibility (docs/compatibility.md)."""

from unmoor.runtime.shutdown.driver import ShutdownDriver

__all__ = ["ShutdownDriver"]
