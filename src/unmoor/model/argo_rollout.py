"""The Rollout of Argo Rollouts, with the fields that say how many of its pods may be away.

Its pods belong to ReplicaSets. With ``workloadRef``, only their template comes from a Deployment.
"""

from unmoor.model.core.meta import Object, Struct
from unmoor.model.core.workload import PodTemplate, WorkloadSpec, scale_max_unavailable


class UpdateLimits(Struct):
    """The part that the canary and the blue-green strategy have in common."""

    max_unavailable: int | str = "25%"


class RolloutStrategy(Struct):
    """API reference: argoproj.io/v1alpha1 RolloutStrategy."""

    canary: UpdateLimits | None = None
    blue_green: UpdateLimits | None = None


class RolloutSpec(WorkloadSpec):
    """API reference: argoproj.io/v1alpha1 RolloutSpec."""

    template: PodTemplate | None = None
    strategy: RolloutStrategy = RolloutStrategy()

    @property
    def max_unavailable(self) -> int:
        """How many pods a restart takes down at once. A canary's update has the same limit."""
        limits = self.strategy.canary or self.strategy.blue_green or UpdateLimits()
        return scale_max_unavailable(limits.max_unavailable, self.desired)


class Rollout(Object):
    """API reference: argoproj.io/v1alpha1 Rollout."""

    spec: RolloutSpec = RolloutSpec()
