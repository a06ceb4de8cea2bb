"""The PodGroups of three schedulers. Only what makes a group a gang is read."""

from unmoor.model.core.meta import Object, Struct


class MinMemberSpec(Struct):
    """The spec of a PodGroup of Volcano or of the coscheduling plugin."""

    min_member: int = 0


class CoschedulingPodGroup(Object):
    """API reference: scheduling.x-k8s.io/v1alpha1 PodGroup."""

    spec: MinMemberSpec = MinMemberSpec()

    @property
    def is_gang(self) -> bool:
        return self.spec.min_member > 1


class VolcanoPodGroup(CoschedulingPodGroup):
    """API reference: scheduling.volcano.sh/v1beta1 PodGroup."""


class GangSchedulingPolicy(Struct):
    """The policy of a group whose pods are scheduled all at once."""

    min_count: int = 0


class PodGroupSchedulingPolicy(Struct):
    """Without ``gang``, the pods of the group are scheduled one by one."""

    gang: GangSchedulingPolicy | None = None


class AllDisruptionMode(Struct):
    """Marks a group whose pods can only be disrupted together."""


class DisruptionMode(Struct):
    """Without ``all``, each pod of the group can be disrupted by itself."""

    all: AllDisruptionMode | None = None


class PodGroupSpec(Struct):
    """The spec of Kubernetes' own PodGroup."""

    scheduling_policy: PodGroupSchedulingPolicy = PodGroupSchedulingPolicy()
    disruption_mode: DisruptionMode | str | None = None
    """In v1alpha2, this is ``Pod`` or ``PodGroup``."""


class PodGroup(Object):
    """The PodGroup of scheduling.k8s.io."""

    spec: PodGroupSpec = PodGroupSpec()

    @property
    def is_gang(self) -> bool:
        gang, mode = self.spec.scheduling_policy.gang, self.spec.disruption_mode
        if gang is not None and gang.min_count > 1:
            return True
        return mode.all is not None if isinstance(mode, DisruptionMode) else mode == "PodGroup"
