"""What is paused, which brakes are on, and which commands run? For the metrics.

Every series is given every time, so that what has ended reads 0.

Must not: decide anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from unmoor.lifecycle.effects import Fact
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES, PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View
from unmoor.policy import methods, pause


def paused(view: View, moment: Moment) -> Iterator[Fact]:
    """Count the pauses in force, by what they are set on."""
    found = {
        "cluster": [pause.of_cluster(view, moment)],
        "provisioner": [pause.of_provisioner(one, moment) for one in view.sorted(PROVISIONERS)],
        "node": [pause.of_node(one, moment) for one in view.all(NODES).values()],
    }
    for scope, pauses in found.items():
        yield Fact("deprovisioning_paused", {"scope": scope}, len(pauses) - pauses.count(None))


def braked(brakes: Mapping[str, str]) -> Iterator[Fact]:
    """1 for each brake that is on; ``brakes``: of ``policy.brakes.by_name``."""
    for name, why in brakes.items():
        yield Fact("deprovisioning_braked", {"brake": name}, float(bool(why)))


def running(commands: Iterable[Disruption]) -> Iterator[Fact]:
    """Count these running commands by method."""
    count = Counter(one.spec.method for one in commands)
    for method in (str(row.method) for row in methods.METHODS):
        yield Fact("deprovisioning_running_commands", {"deprovisioner": method}, count[method])
