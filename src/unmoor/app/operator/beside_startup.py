"""The checks and warnings at the start of a controller in a cluster that has Karpenter."""

from contextlib import suppress

import structlog

from unmoor.app import karpenter
from unmoor.app.connect import check_served, is_served
from unmoor.app.operator.permissions import Permission, review_access
from unmoor.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.model import kinds
from unmoor.model.formatting import format_names
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import permission
from unmoor.runtime.ports import Api, Clock, PortError

log = structlog.get_logger()


async def suggest_beside_mode(api: KubeApi, clock: Clock) -> None:
    """Warn a standalone observer if Karpenter runs, since ``--mode`` was probably forgotten."""
    if not await review_access(api, Permission("list", kinds.LEASES)):
        return
    with suppress(PortError):
        if (await karpenter.read_status(api, clock)).state == "alive":
            log.warning(
                "Karpenter is running, but unmoor observes in standalone mode",
                remedy="pass --mode beside, unless unmoor is to replace Karpenter",
            )


async def check_crds(api: Api) -> set[str]:
    """Raise Failure if a required kind is not served, and return the optional ones that are not."""
    for resource in (kinds.NODE_POOLS, kinds.NODE_CLAIMS):
        if not await is_served(api, resource):
            raise Failure(
                f"the API server does not serve {resource.plural}.{resource.api_version}: "
                "--mode beside needs Karpenter 1.1 or later; check --context"
            )
    await check_served(api, (kinds.DISRUPTIONS,))
    return set() if await is_served(api, kinds.NODE_CLASSES) else {kinds.NODE_CLASSES.kind}


def log_handover(view: View) -> None:
    if pools := [p.name for p in view.sorted(kinds.NODE_POOLS) if permission.is_handed_over(p)]:
        log.info("NodePools are handed over", pools=format_names(pools))
        if view.identity.is_observing:
            log.warning(
                "this process only observes, and Karpenter does not disrupt handed-over NodePools",
                remedy="unless another unmoor acts, remove --observe or run unmoor release --all",
            )
    elif not view.identity.is_observing:
        log.warning(
            "no NodePool is handed over yet, so no node is disrupted",
            remedy="run unmoor adopt nodepool/NAME",
        )
