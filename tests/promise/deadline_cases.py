"""Draws rollouts with blockers and a deadline, for ``tests.promise.deadline``.

The pool has the defaults of a new adoption, apart from the controls that a case draws. Deadlines
range from too short to ample, so that the forecast has to tell them apart.
"""

from dataclasses import dataclass
from math import exp, log
from random import Random

from tests.promise.cases import Case
from unmoor.model.moment import MINUTE

PROTECTIONS = ("pdb", "do-not-disrupt", "window", "job")
DEADLINE_RANGE_S = (8 * MINUTE, 60 * MINUTE)


@dataclass(frozen=True)
class Workload:
    """With the protection "job", the pods of ``case`` belong to a Job that runs for days."""

    case: Case
    protection: str = ""

    def __str__(self):
        kind = "Job" if self.protection == "job" else self.case.kind.partition("/")[0]
        protection = f" ({self.protection})" if self.protection not in {"", "job"} else ""
        return f"{kind} x{self.case.replicas}{protection}"


@dataclass(frozen=True)
class RolloutCase:
    workloads: tuple[Workload, ...]
    deadline_s: int
    is_time: bool = False
    """The annotation is a time, and not a duration from each node's drift."""
    budget: str = ""
    pace: str = ""
    is_by_zone: bool = False

    def __str__(self):
        controls = [self.budget and f"budget {self.budget}", self.pace and f"pace {self.pace}"]
        controls += ["by zone" if self.is_by_zone else "", *map(str, self.workloads)]
        return ", ".join(filter(None, controls))


def generate(seed):
    rng = Random(f"deadline/{seed}")
    protections = rng.choices(PROTECTIONS, k=rng.randint(1, 3)) + [""] * rng.randint(1, 2)
    return RolloutCase(
        tuple(_draw_workload(rng, protection) for protection in protections),
        deadline_s=round(exp(rng.uniform(*map(log, DEADLINE_RANGE_S))) / MINUTE) * 60,
        is_time=rng.random() < 0.5,
        budget=rng.choice(("", "", "2", "50%")),
        pace=rng.choice(("", "", "", "3m")),
        is_by_zone=rng.random() < 0.2,
    )


def _draw_workload(rng, protection):
    kind = rng.choice(("Deployment", "StatefulSet/OrderedReady", "StatefulSet/Parallel"))
    replicas = rng.choice((1, 2) if protection == "job" else (1, 2, 3, 5))
    stop_s, grace_s = rng.choice(((1, 30), (15, 30), (30, 30), (15, 120), (60, 120)))
    case = Case(
        kind=kind,
        replicas=replicas,
        pdb=rng.choice(("none", "max-1")) if protection in {"", "window"} else "none",
        min_ready_s=rng.choice((0, 10)),
        start_s=rng.choice((2, 12, 45)),
        stop_s=stop_s,
        pod_grace_s=grace_s,
        placement=rng.choice(("none", "none", "zone-spread")),
        pods_per_node=rng.choice((2, 4, 8)),
    )
    return Workload(case, protection)
