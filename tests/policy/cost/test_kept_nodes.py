"""How many pods have left a node that its command keeps."""

from msgspec.structs import replace

from tests.support.builders import NOW
from tests.support.policy.tables import build_view, command, host, released, replica
from unmoor.policy.cost.savings import NodePricer, record_kept_nodes


def test_a_pod_whose_surge_is_undone_has_not_moved():
    running = command()
    before = build_view([host("a"), replica("web-0"), replica("db-0")], {})
    actual = NodePricer(before).record_actual(running, NOW)
    running = replace(running, status=replace(running.status, actual=actual))

    [node] = record_kept_nodes(build_view([host("a"), released()], {}), running, {"a"}).nodes

    assert (node.pods, node.pods_moved) == (2, 1)
