"""Disruption gauges."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from unmoor.lifecycle.effects import MetricSample
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES, PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View
from unmoor.policy import methods, pause


def pause_gauges(view: View, moment: Moment) -> Iterator[MetricSample]:
    """Count the active pauses by scope."""
    by_scope = {
        "cluster": [pause.get_cluster_pause(view, moment)],
        "provisioner": [
            pause.get_provisioner_pause(provisioner, moment)
            for provisioner in view.sorted(PROVISIONERS)
        ],
        "node": [pause.get_node_pause(node, moment) for node in view.all(NODES).values()],
    }
    for scope, pauses in by_scope.items():
        yield MetricSample(
            "deprovisioning_paused", {"scope": scope}, len(pauses) - pauses.count(None)
        )


def circuit_breaker_gauges(breakers: Mapping[str, str]) -> Iterator[MetricSample]:
    """Yield 1 for each open circuit breaker and 0 for the others."""
    for name, cause in breakers.items():
        yield MetricSample("deprovisioning_braked", {"brake": name}, float(bool(cause)))


def running_command_gauges(commands: Iterable[Disruption]) -> Iterator[MetricSample]:
    """Count these running commands by method."""
    count = Counter(command.spec.method for command in commands)
    for method in (str(method_spec.method) for method_spec in methods.METHODS):
        yield MetricSample(
            "deprovisioning_running_commands", {"deprovisioner": method}, count[method]
        )
