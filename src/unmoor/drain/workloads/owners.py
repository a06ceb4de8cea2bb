"""The table of owners: what unmoor knows about each kind of controller that runs replicas.

The last two rows make any owner safe without a permission. A kind needs a row of its own only if
those are harsher than its own update.

The floor, recovery, plans, ``check`` and ``status`` all follow from a row. To add one, write:

1. One ``OwnerKind`` in ``OWNERS``, such as ``OwnerKind("Ensemble", max_unavailable=1,
   is_quorum=True)`` for pods that must move one by one even without claims. unmoor counts the pods
   of such an owner, and needs no permission.
2. One case in ``FLOORS`` of ``tests/drain/workloads/test_owners.py``, which fails without it. Take
   the floor from the owner's documentation or its real controller.

If users can set a stricter limit in the owner's spec, unmoor has to read it. Then also add its kind
to ``CUSTOM_OWNER_RESOURCES``, and pass it as the row's ``resource``. Its spec extends
``WorkloadSpec`` with ``max_unavailable``, as in ``model/argo_rollout.py``. The controller watches
it once it owns a ReplicaSet, so it needs no entry in ``WATCHED_KINDS``.
"""

from typing import NamedTuple

from unmoor.model import kinds
from unmoor.model.kinds import AnyResource


class OwnerKind(NamedTuple):
    """One row of the table.

    ``kind`` is spelled as in ``OwnerReference.qualified_kind``, and ``*`` stands for any group.
    """

    kind: str
    resource: AnyResource | None = None
    """Its spec has the replicas and ``minReadySeconds``. Without it, the pods are counted."""
    max_unavailable: int | str = 1
    """This applies if the owner is not read, or if its spec has no such field."""
    max_unavailable_without_claims: int | str | None = None
    """It replaces that value for counted pods that have no PersistentVolumeClaims."""
    has_revisions: bool = False
    """Its pods belong to ReplicaSets, which together are one workload."""
    splits_traffic: bool = False
    """Each revision may serve other clients, so none has extra pods, and each keeps a ready one."""
    is_quorum: bool = False
    """Three or more pods may need their majority. A PDB may say how many of them move at once."""
    keeps_names: bool = False
    """A new pod has the name of the old one, so it is created only when that is gone."""
    can_surge: bool = False

    @property
    def is_always_read(self) -> bool:
        """Whether the kind is built in. If such an owner is missing, it has been deleted."""
        return self.resource is not None and self.resource.is_built_in


REPLICA_SET = OwnerKind(kinds.REPLICA_SETS.kind, kinds.REPLICA_SETS, "25%")
"""Under an unknown parent or none, it is a default Deployment that cannot surge."""
STATEFUL_SET = OwnerKind(
    kinds.STATEFUL_SETS.kind, kinds.STATEFUL_SETS, is_quorum=True, keeps_names=True
)
OTHER = OwnerKind("", max_unavailable_without_claims="10%", is_quorum=True)
"""It is a default StatefulSet. But twenty or more pods without data are no members of a database,
and would take too long one by one.
"""

OWNERS = (
    OwnerKind(kinds.DEPLOYMENTS.kind, kinds.DEPLOYMENTS, "25%", has_revisions=True, can_surge=True),
    STATEFUL_SET,
    OwnerKind(kinds.ROLLOUTS.kind, kinds.ROLLOUTS, "25%", has_revisions=True, splits_traffic=True),
    OwnerKind("StatefulSet.*", is_quorum=True, keeps_names=True),  # OpenKruise has one.
    REPLICA_SET,
    OTHER,
)
RESOURCES = tuple(row.resource for row in OWNERS if row.resource)
_BY_KIND = {row.kind: row for row in OWNERS}


def get_row(qualified_kind: str) -> OwnerKind:
    kind, _, group = qualified_kind.partition(".")
    return _BY_KIND.get(qualified_kind) or _BY_KIND.get(f"{kind}.*" if group else "", OTHER)
