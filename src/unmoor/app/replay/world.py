"""Exports names of the documented Python API (docs/reference/compatibility.md)."""

from unmoor.sim.replay.world import Restored

__all__ = ["Restored"]
