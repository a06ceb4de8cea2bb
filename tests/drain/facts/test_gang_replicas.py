"""The pods of a gang are counted once, whichever workload owns them."""

from tests.support.builders import moment, node
from tests.support.policy.tables import (
    ago,
    build_drain,
    build_view,
    replica,
    row,
    stateful_set,
    table,
)
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import gang_replicas
from unmoor.drain.facts.floor import get_floor
from unmoor.model import names


def member(name, gang, on="b"):
    return replica(name, kind="StatefulSet", labels={names.GANG_LABELS[0]: gang}, on=on)


WEB = [member("web-0", "x", on="a"), member("web-1", "x"), member("web-2", "y"), stateful_set(3)]


@table(
    row("a replica on the cordoned node", 1),
    row("and a worker of another gang", 2, member("job-0", "y", on="a"), stateful_set(1, "job")),
)
def test_the_pods_that_a_drain_has_yet_to_evict(objects, options, expected):
    view = build_view([WEB, node(is_cordoned=True), objects], options)
    ctx = MoveContext(view, build_drain(view, view.node("a"), "drift", ago(60)), moment())
    [pod] = (pod for pod in view.pods_on("a") if pod.name == "web-0")

    assert gang_replicas.measure(ctx, get_floor(view, pod)).queued == expected
