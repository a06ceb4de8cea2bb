"""Exports names of the documented Python API (docs/reference/compatibility.md)."""

from unmoor.model.core.pod import Pod, PodSpec, PodStatus

__all__ = ["Pod", "PodSpec", "PodStatus"]
