"""Detects PDB violations independently of both unmoor and the API server."""

from typing import Any

from unmoor.model import kinds
from unmoor.model.core.label_selector import SelectorError, matches
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


class PdbViolationTracker:
    """Collects violations. Call ``check`` whenever a pod or a PDB changes."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self._was_healthy: set[str] = set()

    def check(self, view: View) -> None:
        """Record a violation for each PDB that was satisfied earlier and now lacks healthy pods."""
        for pdb in view.sorted(kinds.PDBS):
            name = f"{pdb.namespace}/{pdb.name}"
            needed = pdb.status.desired_healthy
            healthy = sum(
                _is_healthy_match(pod, pdb.spec.selector)
                for pod in view.sorted(kinds.PODS)
                if pod.namespace == pdb.namespace
            )
            if healthy >= needed > 0:
                self._was_healthy.add(name)
            elif name in self._was_healthy and healthy < needed:
                self.violations.append(f"{name} had {healthy} healthy pods, needs {needed}")


def _is_healthy_match(pod: Pod, selector: Any) -> bool:
    try:
        return pod.is_ready and not pod.is_deleting and matches(selector, pod.metadata.labels)
    except SelectorError:
        return False
