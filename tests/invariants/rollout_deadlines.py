"""What a pool's rollout deadline permits, read from the server's true state."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    GroundTruth,
    get_annotations,
    get_status,
    pdb_selects,
    uid_of,
)
from tests.invariants.tally import Check
from unmoor.model import duration, names
from unmoor.model.config.settings import DEADLINE_DELETES_PODS
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

LEADER_ROLES = frozenset({"primary", "master"})


class RolloutDeadlineInvariant(WriteInvariant):
    """The protections on a node give way only to a deadline that applies to it."""

    name = "protections-give-way-only-to-a-deadline"
    checked_kinds: tuple[str, ...] = ("Node",)
    recorded_kinds: tuple[str, ...] = ("Node", "NodeClaim", "Machine", "NodePool", "Provisioner")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._deadlines: dict[str, dict[datetime, float]] = {}
        """By node UID: each deadline that it has had, and when that ceased to apply."""

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        old, node = entry.old, entry.obj
        text = get_annotations(node).get(names.ENFORCED_DEADLINE)
        if not (text and old) or get_annotations(old).get(names.ENFORCED_DEADLINE) == text:
            return
        yield Check.APPLIES
        truth, stored = self._truth, datetime.fromisoformat(text)
        ended_s = self._deadlines.get(uid_of(node), {}).get(stored, -inf)
        is_recent = ended_s >= truth.time_s() - self._history.tolerances.staleness_s
        if not is_recent and stored != get_deadline(truth, node):
            yield f"the node does not have the deadline {text}"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        truth = self._truth
        for node in [entry.obj] if entry.obj["kind"] == "Node" else truth.all("Node"):
            known = self._deadlines.setdefault(uid_of(node), {})
            known |= {at: min(ended_s, truth.time_s()) for at, ended_s in known.items()}
            if deadline := get_deadline(truth, node):
                known[deadline] = inf


def get_drift_time(truth: GroundTruth, node: JSON, *types: str) -> str:
    """Return since when a condition of one of these types is true, or ""."""
    claims = truth.node_claims_of(node)
    conditions = (c for claim in claims for c in get_status(claim).get("conditions") or ())
    drifts = (c for c in conditions if c["type"] in types and c["status"] == "True")
    return next((str(condition["lastTransitionTime"]) for condition in drifts), "")


def get_deadline(truth: GroundTruth, node: JSON) -> datetime | None:
    """Return when the node must be gone. An invalid value sets no deadline."""
    text = get_annotations(truth.node_pool_for(node) or {"metadata": {}}).get(
        names.ROLLOUT_DEADLINE
    )
    drift_time = get_drift_time(truth, node, "Drifted", "MachineDrifted") if text else ""
    if not (text and drift_time):
        return None
    drifted_at = datetime.fromisoformat(drift_time)
    if text.endswith("Z"):
        at = datetime.fromisoformat(text)
        return at.replace(microsecond=0) if drifted_at < at else None
    try:
        return drifted_at.replace(microsecond=0) + timedelta(seconds=duration.parse_lenient(text))
    except duration.DurationError:
        return None


def has_given_way(node: JSON) -> bool:
    """``RolloutDeadlineInvariant`` checks that unmoor marks a node only for its deadline."""
    return names.ENFORCED_DEADLINE in get_annotations(node)


def overrides_pdb(node: JSON, pdb: JSON) -> bool:
    labels = (pdb["spec"].get("selector") or {}).get("matchLabels", {})
    is_database = "critical-operation" in labels or not LEADER_ROLES.isdisjoint(labels.values())
    return has_given_way(node) and not (is_database or pdb["metadata"].get("ownerReferences"))


def may_delete_pod(truth: GroundTruth, node: JSON | None, pod: JSON) -> bool:
    """Only a pod that has PDBs may be deleted, and only on request."""
    settings = (config.get("data") or {} for config in truth.all("ConfigMap"))
    if node is None or not any(s.get(DEADLINE_DELETES_PODS) == names.TRUE for s in settings):
        return False
    pdbs = [pdb for pdb in truth.all("PodDisruptionBudget") if pdb_selects(pdb, pod)]
    return bool(pdbs) and all(overrides_pdb(node, pdb) for pdb in pdbs)
