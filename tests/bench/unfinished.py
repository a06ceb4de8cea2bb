"""Records and describes why a rollout was not over when its time ran out."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from tests.bench.harness import Figure
from unmoor.drain.pdbs import pdb_checks
from unmoor.model import kinds
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.state.snapshot import View

BLOCKING_PDBS = "blockingPdbs"
"""The key of a run's ``find_blocking_pdbs``. Older results lack it."""
RUNS, NODES = "runs that did not finish", "nodes left drifted"
BLOCKED_NODES = "nodes left blocked by a PDB"


def find_blocking_pdbs(view: View) -> dict[str, list[str]]:
    """Return, by drifted node, the PDBs that reject the eviction of one of its pods."""
    blocking: dict[str, set[str]] = {}
    for claim in view.sorted(kinds.NODE_CLAIMS):
        drifted = claim.condition(CLAIM_DRIFTED)
        if not (drifted and drifted.is_true and claim.node_name):
            continue
        for pod in view.pods_on(claim.node_name):
            if pdb_checks.is_blocked_by_pdbs(pod, pdbs := pdb_checks.get_pdbs(view, pod)):
                blocking.setdefault(claim.node_name, set()).update("/".join(p.key) for p in pdbs)
    return {node: sorted(names) for node, names in blocking.items()}


def list_figures(prefix: str, seeds: Sequence[Mapping[str, Any]]) -> Iterator[Figure]:
    """Unlike the other figures of a rollout, these are sums over the seeds."""
    stopped = [run for run in seeds if not run["isFinished"]]
    yield Figure(f"{prefix}: {RUNS}", len(stopped), "")
    if all(BLOCKING_PDBS in run for run in seeds):
        yield Figure(f"{prefix}: {BLOCKED_NODES}", sum(len(r[BLOCKING_PDBS]) for r in stopped), "")


class UnfinishedRuns(NamedTuple):
    """The runs of one controller and case that were stopped. ``cause`` is "" if none was."""

    count: int
    total: int
    cause: str

    def __str__(self) -> str:
        return f"{self.count} of {self.total}"


def summarize(figures: Mapping[str, Figure], case: str, name: str) -> UnfinishedRuns:
    """Read the published figures of the controller ``name``."""
    prefix, total = f"{case}, {name}: ", round(figures[f"{case}: seeds"].value)
    if not (count := round(figures[prefix + RUNS].value)):
        return UnfinishedRuns(0, total, "")
    if not (nodes := round(figures[prefix + NODES].value * total)):
        cause = "workloads still down" if case == "bad" else "consolidation cut short"
        return UnfinishedRuns(count, total, cause)
    cause = f"{pluralize(nodes, 'bad node' if case == 'bad' else 'old node')} left"
    if (blocked := figures.get(prefix + BLOCKED_NODES)) and blocked.value:
        cause += f" ({blocked} blocked by a PDB)"
    return UnfinishedRuns(count, total, cause)
