"""Shared objects for the tests of `explain`."""

from typing import Any

from tests.support.builders import NOW, disruption, replace_fields, with_budgets
from tests.support.policy.priced_cluster import consolidating_pool, node, pod
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.moment import rfc3339

NODE_A, WEB = node("a"), pod("web-1", "a")
SSD_SELECTOR = {"nodeSelector": {"disk": "ssd"}}


def annotated_node_pool(key: str, value: str) -> Any:
    return replace_fields(consolidating_pool(), metadata__annotations={key: value})


def budgeted_node_pool(*entries: dict[str, Any]) -> Any:
    return with_budgets(consolidating_pool(), *entries)


SUCCEEDED_COMMAND = disruption(nodes=("old",), phase=DisruptionPhase.SUCCEEDED, finished_at=NOW)

TIMED_PROTECTION: dict[str, Any] = {
    "annotations": {names.DO_NOT_DISRUPT: "1h"},
    "status": {"startTime": rfc3339(NOW)},
}
