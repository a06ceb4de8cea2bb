"""Marks the nodes whose protections give way to the deadline of their pool, and announces that."""

from typing import Any

from unmoor.lifecycle.disruption.running_work import MAX_WRITES_PER_PASS
from unmoor.model import names
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import deadlines
from unmoor.steps.effects import AnyEffect, Publish, patch_metadata
from unmoor.steps.step import Step


def reconcile(view: View, moment: Moment) -> Step[Any]:
    effects: list[AnyEffect] = []
    changes = [*deadlines.find_enforcements(DisruptionContext(view, moment))]
    for node, deadline in changes[:MAX_WRITES_PER_PASS]:
        cause = "its deadline is near" if deadline else "its protections apply again"
        annotations = {names.ENFORCED_DEADLINE: deadline}
        effects.append(patch_metadata(node, annotations=annotations, cause=cause))
        if deadline:
            message = (
                f"node {node.name} must be gone by {deadline} ({names.ROLLOUT_DEADLINE}), so the "
                "protections that a deadline overrides no longer keep its pods"
            )
            effects.append(
                Publish(
                    regarding=object_ref(node),
                    reason="RolloutDeadlineEnforced",
                    message=message,
                    is_warning=True,
                )
            )
    return Step(effects=tuple(effects))
