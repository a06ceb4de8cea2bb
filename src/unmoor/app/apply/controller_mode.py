"""Submits a command to the running controller as a Disruption, and waits for it to finish."""

from http import HTTPStatus

from unmoor.app.apply.cluster import POLL_S, TargetCluster
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.steps.effects import Create


async def submit(target: TargetCluster, create: Create, digest: str) -> None:
    """Create the Disruption. Its name derives from its nodes, so it cannot be duplicated."""
    annotations = create.body["metadata"].get("annotations", {}) | {names.PLAN: digest}
    meta = create.body["metadata"] | {"annotations": annotations}
    try:
        await target.api.create(create.ref, create.body | {"metadata": meta})
    except ApiError as error:
        if error.reason != "AlreadyExists":
            raise
        target.report(f"{create.ref} was just created by another client")


async def _wait_until_finished(target: TargetCluster, name: str) -> Disruption:
    while True:
        try:
            disruption = await target.get(DISRUPTIONS, name)
        except (ApiError, Unreachable) as error:
            if isinstance(error, ApiError) and error.code < HTTPStatus.TOO_MANY_REQUESTS:
                raise
            target.report(f"cannot read disruption/{name}, retrying: {error}")
        else:
            if disruption is None or disruption.is_deleting:
                raise Failure(f"disruption/{name} was deleted")
            target.report(f"disruption/{name} is {disruption.phase}")
            if not disruption.is_running:
                return disruption
        await target.clock.sleep(POLL_S)


async def wait_for_disruption(target: TargetCluster, name: str) -> None:
    """Wait for the Disruption to finish.

    Raises Failure unless its nodes are gone and the pods that it moved are ready.
    """
    disruption = await _wait_until_finished(target, name)
    staying = {drain.node.name for drain in disruption.spec.partial_drains}
    reasons = [disruption.status.message] if disruption.status.message else []
    reasons += [
        f"node {node} was not removed: {exclusion.message}"
        for node, exclusion in disruption.status.excluded.items()
        if node not in staying
    ]
    if reasons or disruption.phase is not DisruptionPhase.SUCCEEDED:
        reasons += [
            f"no room was made on node {node}: {exclusion.message}"
            for node, exclusion in disruption.status.excluded.items()
            if node in staying
        ]
        raise Failure(
            f"disruption/{name} did not complete as planned ({disruption.phase})", reasons
        )
