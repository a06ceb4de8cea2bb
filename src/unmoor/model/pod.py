"""Released import path, kept for compatibility (docs/compatibility.md)."""

from unmoor.model.core.pod import Pod, PodSpec, PodStatus

__all__ = ["Pod", "PodSpec", "PodStatus"]
