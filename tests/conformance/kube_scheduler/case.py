"""A scheduling case that runs against both the real kube-scheduler and the engine."""

from collections.abc import Sequence
from dataclasses import dataclass

from unmoor.model.core.meta import JSON


@dataclass(frozen=True)
class ConformanceCase:
    """``pod`` fits exactly the nodes of ``cluster`` that ``fits`` names.

    ``message`` is a substring of kube-scheduler's message for the other nodes.
    """

    cluster: Sequence[JSON]
    pod: JSON
    fits: str
    message: str = ""

    @property
    def feasible(self) -> frozenset[str]:
        return frozenset(self.fits.split())

    @property
    def infeasible(self) -> frozenset[str]:
        names = {body["metadata"]["name"] for body in self.cluster if body["kind"] == "Node"}
        return frozenset(names - self.feasible)
