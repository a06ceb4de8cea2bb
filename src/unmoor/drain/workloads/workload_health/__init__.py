"""A workload's health: which replicas serve, how long a new pod needs, and whether one can start.

The controller, ``drain``, ``plan``, ``explain`` and ``check`` all take these answers from here.
They are read from the pods and their owners alone, so they hold before any eviction, survive a
restart, and change as soon as the cluster does.

| principle | modules |
|---|---|
| one function says what a pod belongs to | ``resolution`` |
| an owner that is not read keeps its count | ``owner_counts`` |
| Ready is trusted only if the pod's node and its restarts agree | ``pod_status``, ``replicas`` |
| a failure that follows the node blames the node | ``stuck_nodes`` |
| a failure that follows the image blames the image, whatever the owner | ``image_pulls`` |
| a failure keeps a pod only if its successor would meet it | ``start_failures``, ``refusals`` |
| a wait is as long as a start needs, and must be able to end | ``start_time``, ``shared_volumes`` |
| a workload may decline all of this | ``opt_out`` |
"""

from unmoor.drain.workloads.workload_health.opt_out import (
    OPT_OUT_REMEDY,
    describe_opt_out,
    is_opted_out,
)
from unmoor.drain.workloads.workload_health.owner_counts import count_present
from unmoor.drain.workloads.workload_health.pod_status import (
    CRASH_LOOP,
    MIN_FAILING_S,
    describe_failure,
    describe_unschedulable,
    get_failed_at,
    get_start_error,
    get_unready_s,
    has_error,
    has_failed_late,
    has_new_error,
    keeps_crashing,
)
from unmoor.drain.workloads.workload_health.refusals import (
    describe_refusal,
    frees_quota,
    get_quota_refusal,
)
from unmoor.drain.workloads.workload_health.replicas import (
    MIN_QUORUM_SIZE,
    Workload,
    count_ready,
    get_majority,
    is_reliable,
    is_serving,
    list_replicas,
)
from unmoor.drain.workloads.workload_health.resolution import (
    get_workload,
    has_healthy_partners,
    has_healthy_pods,
    is_complete,
    list_partners,
    resize,
    resolve_controller,
)
from unmoor.drain.workloads.workload_health.shared_volumes import (
    find_claim_of_all_replicas,
    list_shared_volumes,
)
from unmoor.drain.workloads.workload_health.start_failures import (
    StartFailure,
    StartFailures,
    count_broken,
    find_start_failure,
    has_failed_to_start,
    is_starting,
    is_stuck_release,
    may_fail_for_own_volume,
)
from unmoor.drain.workloads.workload_health.start_time import (
    MAX_START_S,
    START_MARGIN,
    StartTime,
    describe_timeout,
    get_start_limit_s,
    get_start_time,
    get_timeout_s,
    measure_start_s,
)
from unmoor.drain.workloads.workload_health.stuck_nodes import STUCK_NODE_REMEDY, StuckNodes

__all__ = [
    "CRASH_LOOP",
    "MAX_START_S",
    "MIN_FAILING_S",
    "MIN_QUORUM_SIZE",
    "OPT_OUT_REMEDY",
    "START_MARGIN",
    "STUCK_NODE_REMEDY",
    "StartFailure",
    "StartFailures",
    "StartTime",
    "StuckNodes",
    "Workload",
    "count_broken",
    "count_present",
    "count_ready",
    "describe_failure",
    "describe_opt_out",
    "describe_refusal",
    "describe_timeout",
    "describe_unschedulable",
    "find_claim_of_all_replicas",
    "find_start_failure",
    "frees_quota",
    "get_failed_at",
    "get_majority",
    "get_quota_refusal",
    "get_start_error",
    "get_start_limit_s",
    "get_start_time",
    "get_timeout_s",
    "get_unready_s",
    "get_workload",
    "has_error",
    "has_failed_late",
    "has_failed_to_start",
    "has_healthy_partners",
    "has_healthy_pods",
    "has_new_error",
    "is_complete",
    "is_opted_out",
    "is_reliable",
    "is_serving",
    "is_starting",
    "is_stuck_release",
    "keeps_crashing",
    "list_partners",
    "list_replicas",
    "list_shared_volumes",
    "may_fail_for_own_volume",
    "measure_start_s",
    "resize",
    "resolve_controller",
]
