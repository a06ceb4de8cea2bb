"""Tests how long a NotReady node counts as capacity (T313)."""

from typing import Any

import pytest

from tests.support.builders import at, condition, make_view, moment, node, replace_fields
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.taint import Taint
from unmoor.policy.provisioning.unready_nodes import find_overdue_nodes, get_node_pool_backoffs

NOT_READY = Taint(key=names.NOT_READY, effect="NoSchedule")
UNREACHABLE = Taint(key=names.UNREACHABLE, effect="NoSchedule")
UNCLAIMED = Taint(key=names.UNINITIALIZED, value="true", effect="NoSchedule")
OTHER = Taint(key="example.org/mine", effect="NoSchedule")


def unready_node(since_s: float, taint: Taint = NOT_READY, status: str = "Unknown") -> Any:
    """Return a node that was ready until ``since_s`` ago."""
    ready = condition("Ready", status, since=at(-since_s))
    return replace_fields(node("a", taints=(taint,)), status__conditions=(ready,))


def never_ready_node(age_s: float, **overrides: Any) -> Any:
    """Return a node of this age that was never ready."""
    base = node("a", taints=(NOT_READY,), created_at=at(-age_s), **overrides)
    labels = {k: v for k, v in base.metadata.labels.items() if k != names.INITIALIZED}
    return replace_fields(base, metadata__labels=labels, status__conditions=())


def unmanaged_node(age_s: float) -> Any:
    """Return a never-ready node without a provisioner."""
    base = never_ready_node(age_s)
    labels = {k: v for k, v in base.metadata.labels.items() if k != names.NODE_POOL}
    return replace_fields(base, metadata__labels=labels)


@pytest.mark.parametrize(
    ("subject", "is_overdue"),
    [
        pytest.param(unready_node(299), False, id="silent for a while"),
        pytest.param(unready_node(300), True, id="silent for long"),
        pytest.param(unready_node(300, status="False"), True, id="its kubelet says no"),
        pytest.param(unready_node(300, UNREACHABLE), True, id="unreachable"),
        pytest.param(unready_node(300, UNCLAIMED, "True"), True, id="ready and never claimed"),
        pytest.param(
            unready_node(299, status="True"), False, id="just ready again, its taint still on"
        ),
        pytest.param(unready_node(9_999, OTHER, "False"), False, id="without such a taint"),
        pytest.param(never_ready_node(899), False, id="on its way up"),
        pytest.param(never_ready_node(900), True, id="never up"),
        pytest.param(unmanaged_node(300), True, id="not ours to wait for"),
        pytest.param(unready_node(-60), False, id="a stamp of the future"),
        pytest.param(
            replace_fields(
                unready_node(0), status__conditions=(), metadata__creation_timestamp=None
            ),
            False,
            id="no timestamp",
        ),
    ],
)
def test_overdue_node_detection(subject: Any, *, is_overdue: bool) -> None:
    view = make_view(subject)

    assert find_overdue_nodes(view, moment()) == (frozenset({"a"}) if is_overdue else frozenset())


def test_timeout_is_configurable() -> None:
    short = Settings().timing.__class__(not_ready_node_timeout_s=10)
    view = make_view(unready_node(11), settings=Settings(timing=short))

    assert find_overdue_nodes(view, moment()) == {"a"}


def pool_nodes(*ages: tuple[float, bool]) -> list[Any]:
    """Return one provisioner's nodes, given each one's age and whether it was ever ready."""
    nodes = []
    for number, (age_s, was_ready) in enumerate(ages):
        base = never_ready_node(age_s)
        labels = {**base.metadata.labels, **({names.INITIALIZED: "true"} if was_ready else {})}
        changes = {"metadata__name": f"n{number}", "metadata__labels": labels}
        nodes.append(
            replace_fields(base, **changes, spec__taints=() if was_ready else (NOT_READY,))
        )
    return nodes


MIN = 60.0
FAILED, UP = False, True


@pytest.mark.parametrize(
    ("ages", "left_min"),
    [
        pytest.param([], None, id="nothing there"),
        pytest.param([(16 * MIN, FAILED)], None, id="one may be bad luck"),
        pytest.param([(60 * MIN, FAILED), (14 * MIN, FAILED)], None, id="one may still come"),
        pytest.param([(60 * MIN, FAILED), (16 * MIN, FAILED)], 14, id="two"),
        pytest.param([(60 * MIN, FAILED), (31 * MIN, FAILED)], None, id="two: it is over"),
        pytest.param([(99 * MIN, FAILED)] * 2 + [(31 * MIN, FAILED)], 29, id="three: an hour"),
        pytest.param([(31 * MIN, FAILED)] * 9, 209, id="nine: four hours are the most"),
        pytest.param(
            [(60 * MIN, FAILED), (16 * MIN, FAILED), (10 * MIN, UP)], None, id="one is up since"
        ),
        pytest.param(
            [(60 * MIN, FAILED), (20 * MIN, UP), (16 * MIN, FAILED)], None, id="not in a row"
        ),
        pytest.param(
            [(90 * MIN, UP), (60 * MIN, FAILED), (16 * MIN, FAILED)], 14, id="one was up before"
        ),
    ],
)
def test_node_pool_backs_off_when_nodes_never_become_ready(
    ages: list[tuple[float, bool]], left_min: float | None
) -> None:
    view = make_view(*pool_nodes(*ages))
    backoffs = get_node_pool_backoffs(view, find_overdue_nodes(view, moment()), moment())

    assert {name: backoff.remaining_s / 60 for name, backoff in backoffs.items()} == (
        {} if left_min is None else {"default": left_min}
    )


def test_backoff_message_names_nodes() -> None:
    view = make_view(*pool_nodes(*[(20 * MIN, FAILED)] * 5))
    [backoff] = get_node_pool_backoffs(view, find_overdue_nodes(view, moment()), moment()).values()

    assert str(backoff).startswith("its last 5 nodes never became ready (n0, n1, n2 and 2 more)")


def test_unmanaged_nodes_cause_no_backoff() -> None:
    unmanaged = [
        replace_fields(base, metadata__annotations={})
        for base in pool_nodes(*[(16 * MIN, FAILED)] * 3)
    ]
    view = make_view(*unmanaged)

    assert get_node_pool_backoffs(view, find_overdue_nodes(view, moment()), moment()) == {}
