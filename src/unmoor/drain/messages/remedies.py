"""Names what a user must change so that a client's drain can go on, by the state of the new pod."""

from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.facts.pod_facts import PodFacts
from unmoor.drain.messages import floors
from unmoor.drain.surges import full_quotas, surge, surge_failure
from unmoor.drain.workloads import workload_health
from unmoor.model.config.settings import ALLOW_PENDING
from unmoor.model.core.pod import Pod


def find(facts: PodFacts) -> str:
    """Return "" if no new pod shows a problem yet."""
    view, pod = facts.view, facts.pod
    if not facts.ctx.drain.has_client or (floor := get_workload_floor(view, pod)) is None:
        return ""
    if pod.is_released and full_quotas.is_refused(view, pod):
        return f"raise the ResourceQuota of namespace {pod.namespace}"
    if facts.successor_lacks_room or facts.partner_lacks_room:
        return _describe_room_remedy(facts)
    if not pod.is_released:
        return ""
    if any(workload_health.describe_refusal(view, rs) for rs in surge.list_replica_sets(view, pod)):
        return f"fix what keeps {floor.workload} from creating pods"
    new_pods = surge.list_new_pods(view, pod)
    slow = (new for new in new_pods if floors.describe_slow_start(view, new, facts.ctx.moment))
    return _describe_start_remedy(facts, new) if (new := next(slow, None)) else ""


def _describe_room_remedy(facts: PodFacts) -> str:
    remedy = "add or uncordon a node on which the new pod fits"
    if facts.is_single_replica and facts.node_may_return and not facts.allows_pending:
        remedy += (
            ", or let single replicas be down until this node returns with "
            f"`unmoor drain --allow-pending` or the setting {ALLOW_PENDING}"
        )
    return remedy


def _describe_start_remedy(facts: PodFacts, new: Pod) -> str:
    if new.is_gated:
        return "fix the controller that removes that gate"
    if new.status.phase == "Pending" and not workload_health.has_error(new):
        return (
            "fix what the new pod's events name, or cordon its node and delete that pod, so that "
            "it starts elsewhere"
        )
    return surge_failure.describe_remedy(facts.view, facts.pod)
