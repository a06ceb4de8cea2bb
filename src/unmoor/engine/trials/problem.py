"""The input of the trials. All prices, values and costs are in USD per hour."""

from collections.abc import Sequence
from typing import NamedTuple

from unmoor.engine.binpacking.instance_types import Costs, Counts, Flags
from unmoor.engine.results import NewNodeClaim
from unmoor.model.core.pod import Pod


class Move(NamedTuple):
    """The eviction of a pod. Those of a lower ``batch`` come first in a drain."""

    pod: Pod
    cost: float
    batch: float
    may_make_room: bool
    is_single_replica: bool = False
    pdb_share: float = 0.0
    """The eviction's share of what its PDB, or else its rolling update, allows at once."""


class Removable(NamedTuple):
    """A node that a trial may partly drain, or remove if it has a ``price``.

    ``budget`` is the number of its pool's nodes that one command may take. ``overlap`` is the share
    of a replacement's price that is lost while both nodes run. With ``may_displace``, other pods
    may be moved to make room for the node's own. Without ``may_repack``, it gets at most one
    replacement.
    """

    name: str
    pool: str
    budget: int
    price: float
    overlap: float
    is_replaceable: bool
    may_displace: bool
    moves: Sequence[Move]
    may_repack: bool = True
    outage_cost: float = 0.0
    """The further cost of its pods that are down while they move."""


class Replicas(NamedTuple):
    """Equal pods of one owner.

    ``nodes`` and ``offerings`` say where they may run. ``by_node`` and ``by_zone`` count the
    owner's pods. ``max_per_node`` and ``max_skew`` treat a preference as a requirement.
    """

    owner: str
    requests: Costs
    size_class: int
    nodes: Flags
    offerings: Flags
    may_use_spot: bool
    by_node: Counts
    by_zone: Counts
    zones: Flags
    max_per_node: float
    max_skew: float
    value: float = 0.0


class TrialPod(NamedTuple):
    """A pod of the node with the index ``node``."""

    move: Move
    replicas: Replicas
    node: int


class Capacities(NamedTuple):
    """Nodes or offerings. Amounts have a row for each resource, beginning with CPU and memory.

    Select their columns with ``take``. Indexing returns a column-major array, on which reducing
    over the resources is several times slower.
    """

    allocatable: Costs
    free: Costs
    zones: Counts
    is_spot: Flags
    prices: Costs


class TrialProblem(NamedTuple):
    """The first ``nodes`` are the ``removable`` ones, and ``pods`` has their pods.

    ``node_claims`` has a NodeClaim without pods for each of the ``offerings``. It has the price
    of the instance, while the prices of nodes and offerings include ``node_cost``.
    """

    removable: Sequence[Removable]
    pods: Sequence[Sequence[TrialPod]]
    nodes: Capacities
    offerings: Capacities
    node_claims: Sequence[NewNodeClaim]
    scoring: str
    node_cost: float
