"""The table of unmoor's annotations, labels, taints and tags, and of Karpenter's that it honors.

It generates their reference page, and tells ``key_mistakes`` where each one takes effect.
"""

from enum import StrEnum
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.config.scopes import ALL_MODES, DISRUPTING, STANDALONE


class KeyForm(StrEnum):
    """The part of an object that holds a key."""

    ANNOTATION = "annotation"
    LABEL = "label"
    TAINT = "taint"
    TAG = "tag"


class KeySpec(NamedTuple):
    """One key, and the kinds of object on which it is read.

    If a key that ``is_safeguard`` is ignored, a protection is void or a pool is frozen. A key that
    users set is read in ``modes``, by the release ``since`` and later ones. With
    ``needs_adoption``, it does nothing for a pool that Karpenter disrupts. On ``label_kinds``, it
    is a label whatever its ``form``.
    """

    key: str
    kinds: tuple[str, ...]
    description: str
    form: KeyForm = KeyForm.ANNOTATION
    is_safeguard: bool = False
    modes: tuple[str, ...] = ALL_MODES
    since: str = ""
    needs_adoption: bool = False
    label_kinds: tuple[str, ...] = ()

    def get_form(self, kind: str) -> KeyForm:
        return KeyForm.LABEL if kind in self.label_kinds else self.form


POOL = ("NodePool", "Provisioner")
NODE, CLAIM, POD = ("Node",), ("NodeClaim",), ("Pod",)
WORKLOAD = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob")
_CLASS, _COMMAND, _INSTANCE = ("EC2NodeClass",), ("Disruption",), ("Instance",)
_LABEL, _TAINT, _TAG = KeyForm.LABEL, KeyForm.TAINT, KeyForm.TAG


def _safeguard(key: str, kinds: tuple[str, ...], description: str) -> KeySpec:
    return KeySpec(key, kinds, description, is_safeguard=True)


def _control(key: str, kinds: tuple[str, ...], description: str, since: str = "") -> KeySpec:
    """Return a safeguard that only limits or starts unmoor's own commands."""
    return KeySpec(key, kinds, description, is_safeguard=True, since=since, needs_adoption=True)


def _surge_default(key: str, description: str) -> KeySpec:
    """Return a safeguard on a pool. ``--mode webhook`` reads no pools."""
    return KeySpec(key, POOL, description, is_safeguard=True, modes=DISRUPTING)


USER_KEYS = (
    _safeguard(names.ADOPTED, ("NodePool",), "With a budget of 0, it hands the pool to unmoor."),
    _control(
        names.MAINTENANCE_WINDOWS, (*POOL, "Namespace", *POD), "It lists the maintenance windows."
    ),
    _control(names.PACE, POOL, "It sets the least time between two drains."),
    _control(
        names.ROLLOUT_AFTER, POOL, "Drift waits for the rollouts of these pools.", since="0.10.0"
    ),
    _control(
        names.ROLLOUT_DEADLINE,
        POOL,
        "Drifted nodes go by this time, or this long after their drift.",
        since="0.9.0",
    ),
    _control(
        names.ROLLOUT_TOPOLOGY_KEY, POOL, "Drains stay in one value of this node label at a time."
    ),
    _control(names.REPAIR, POOL, "It lists the conditions for which a node is replaced."),
    _safeguard(names.BUDGETS, ("Provisioner",), "It lists the disruption budgets."),
    _safeguard(names.OBSERVE, POOL, "`true` records commands without running them."),
    _safeguard(
        names.PAUSED, POOL + NODE, "`true` or `by=..., until=..., reason=...` pauses disruption."
    ),
    KeySpec(
        names.WEBHOOK,
        (*NODE, "Namespace"),
        "`false` makes the webhook admit every eviction there. On a namespace, it is a label.",
        since="0.9.0",
        label_kinds=("Namespace",),
    ),
    KeySpec(names.RESUME_ROLLOUT, POOL, "The Disruption of this name no longer halts the rollout."),
    KeySpec(
        names.RESUME_DESPITE,
        POOL,
        "These Disruptions have halted other pools, but do not hold this one.",
        since="0.10.0",
    ),
    KeySpec(
        names.SOFT_TAINTS,
        POOL,
        "`true` ranks the pool's nodes, `auto` taints only leaving ones, and `false` none.",
        needs_adoption=True,
    ),
    _surge_default(
        names.SURGE_BY_DEFAULT,
        "`true`, which `unmoor adopt` sets, lets pods surge that their Deployments cannot spare.",
    ),
    _surge_default(
        names.SURGE_SINGLE_REPLICAS,
        "`true` lets single replicas surge, and `false` turns off the pool's default surges.",
    ),
    _surge_default(
        names.SURGE_PASSES_PDBS,
        "`true` lets those pass a PDB with `minAvailable: 1`, and `false` lets none pass a PDB.",
    ),
    KeySpec(names.REPLACE, NODE, "`true` has the node replaced.", needs_adoption=True),
    KeySpec(
        names.DRAIN_DEADLINE,
        NODE,
        "The drain is forced at this time or after this duration.",
        modes=(STANDALONE,),
    ),
    _safeguard(
        names.SURGE,
        ("Deployment", "Namespace", *POD),
        "`true` or `best-effort` starts a replacement before the eviction, and `false` opts out.",
    ),
    KeySpec(
        names.WORKLOAD_PROTECTION,
        ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", *POD),
        "`false` gives up the protections that the workload did not ask for.",
    ),
    KeySpec(names.RESTART_COST, POD, "It states what one eviction costs, in USD."),
)
KARPENTER_KEYS = (
    _safeguard(names.DO_NOT_DISRUPT, POD + NODE, "`true`, or a duration on a pod, keeps the node."),
    _safeguard(names.DO_NOT_EVICT, POD, "`true` keeps the node. Karpenter v1 does not read it."),
    _safeguard(
        names.DO_NOT_CONSOLIDATE,
        NODE,
        "`true` prevents consolidation. Karpenter v1 does not read it.",
    ),
    _safeguard(names.DO_NOT_REPAIR, NODE + CLAIM, "`true` prevents a repair."),
    KeySpec(names.DISRUPTION_COST, POD, "A higher integer makes the pod more costly to evict."),
)
STATE_KEYS = (
    KeySpec(names.DISRUPTED, NODE, "Beside Karpenter, a command is removing the node.", _TAINT),
    KeySpec(names.MAKING_ROOM, NODE, "A few pods are leaving to make room for others.", _TAINT),
    KeySpec(names.LESS_PREFERRED, NODE, "Other nodes are better for a new pod.", _TAINT),
    KeySpec(names.SOFT_TAINT, NODE, "The node is likely to be removed next.", _TAINT),
    KeySpec(names.WAITING, NODE, "The node is replaced once its work has finished.", _TAINT),
    KeySpec(names.SHUTTING_DOWN, NODE, "The machine is shutting down.", _TAINT),
    KeySpec(names.DISRUPTION, NODE, "It names the command that acts on the node."),
    KeySpec(names.DELETED_BY, NODE, "This command deleted the node before its drain had ended."),
    KeySpec(names.DRAINING, NODE, "This command drains the node while load balancers need it."),
    KeySpec(names.SWITCHOVER_SINCE, NODE, "A command has waited for a switchover since this time."),
    KeySpec(names.CORDONED, NODE, "It names the command or the operation that cordoned the node."),
    KeySpec(
        names.VOLUNTARY_DISRUPTION,
        NODE,
        "In standalone mode, it says that the node is `expired` or `drifted`. Any other value "
        "counts as another controller's, and blocks expiration, drift and repair.",
    ),
    KeySpec(names.ZONE_OUTAGES, NODE, "It records when zones failed. Remove it to forget that."),
    KeySpec(
        names.ENFORCED_DEADLINE, NODE, "Its pods' protections have given way to this deadline."
    ),
    KeySpec(
        names.WAITING_FOR, NODE, "It records each wait: its cause, its start and its progress."
    ),
    KeySpec(names.WAITING_SINCE, NODE, "Releases up to 0.9.0 stored the start of a wait."),
    KeySpec(names.STATUS_CHECK_FAILED, NODE, "A status check has been failing since this time."),
    KeySpec(names.MAINTENANCE, NODE, "It has the node's progress in `unmoor drain --exec`."),
    KeySpec(names.MOVED, NODE, "It lists the workloads for which `unmoor apply` waits."),
    KeySpec(names.HELD_SINCE, NODE, "Release 0.9.0 stored the first refusal of a drain."),
    KeySpec(names.HELD_WORKLOADS, NODE, "Release 0.9.0 stored the counts before it."),
    KeySpec(names.SHUTDOWN_CONFIG, NODE, "It has the configuration of the node's agent."),
    KeySpec(names.OUT_OF_SERVICE_RECORD, NODE, "It records why the out-of-service taint was set."),
    KeySpec(
        names.MANAGED_BY,
        CLAIM + NODE,
        "It names the managing cluster. Set it yourself to hand a NodeClaim to standalone mode.",
    ),
    KeySpec(names.NODE_POOL_HASH, POOL + CLAIM, "It is the pool's drift hash."),
    KeySpec(names.NODE_CLASS_HASH, _CLASS + CLAIM, "It is the node class's drift hash."),
    KeySpec(names.STATIC_FIELDS, CLAIM, "It has the values from which the hashes were computed."),
    KeySpec(names.INHERITED_DRIFT, CLAIM, "It says why the node had drifted before a takeover."),
    KeySpec(names.LAUNCH_ATTEMPT, CLAIM, "It counts the attempts to launch the instance."),
    KeySpec(names.CREATED_FOR, CLAIM, "It lists the pods for which the node was launched."),
    KeySpec(names.REPLACEMENT, CLAIM, "A command launched the node."),
    KeySpec(names.REPLACEMENT_FOR, CLAIM, "It names the command that waits for the node."),
    KeySpec(names.REPLACED_TYPES, CLAIM, "It lists the instance types that the node replaced."),
    KeySpec(names.PRICE, CLAIM, "It is the hourly price at the launch."),
    KeySpec(names.PRICE_BOOK, CLAIM, "It names the source of that price."),
    KeySpec(names.RECLAIM_AT, CLAIM, "The cloud reclaims the spot instance at this time."),
    KeySpec(names.INTERRUPTED, CLAIM, "It names an interruption that arrived during a drain."),
    KeySpec(names.DEVICES, POOL, "It records the DRA devices that the pool's nodes have had."),
    KeySpec(names.SURGING, POD, "A surge has released the pod from its ReplicaSet.", _LABEL),
    KeySpec(names.SURGE_HASH, POD, "It keeps the `pod-template-hash` of a released pod."),
    KeySpec(names.SURGE_KEPT_OUT, POD, "The pod has kept its successor out."),
    KeySpec(names.SURGE_FOR_AUTOSCALER, POD, "The surge outlasts a scale-down attempt."),
    KeySpec(names.SURGE_SINCE, POD, "The pod was released or restored at this time."),
    KeySpec(names.SURGE_REPLICAS, POD, "This many replicas were ready before the surge."),
    KeySpec(names.SURGE_DELETION_COST, POD, "It keeps the deletion cost during a surge's undo."),
    KeySpec(names.SURGE_TARGET, POD, "The new pod surges too, to even out a topology spread."),
    KeySpec(names.SURGE_SAFE_TO_EVICT, POD, "An undo removes the pod's `safe-to-evict`."),
    KeySpec(names.OBSERVED, _COMMAND, "The command was recorded, but not run.", _LABEL),
    KeySpec(names.OBSERVER, _COMMAND, "A process with `--observe` recorded the command.", _LABEL),
    KeySpec(names.HAS_PARTIAL_DRAINS, _COMMAND, "The command includes a partial drain."),
    KeySpec(names.REPLANS, _COMMAND, "It counts how often the command was planned again."),
    KeySpec(names.PLAN, _COMMAND, "It is the digest of the plan that `unmoor apply` runs."),
    KeySpec(names.STUCK_INSTANCES, POOL, "It lists instances that do not finish terminating."),
    KeySpec(names.ALERT_STATUS, ("ConfigMap",), "It has the last result of the alert query."),
    KeySpec(names.WEBHOOK_ADDRESS, ("Lease",), "The leader's webhook listens at this address."),
    KeySpec(names.WEBHOOK_COUNTS, ("Lease",), "The next leader counts these admitted evictions."),
    KeySpec(names.MODE, ("Lease",), "It names the mode in which the controller runs."),
    KeySpec(names.SELF_REPORT, ("Lease",), "It has the controller's version and its own problems."),
    KeySpec(names.MOVE, ("Event",), "It has the record of a pod's move."),
    KeySpec(names.WEBHOOK_STATUS, ("Lease",), "It has the result of the webhook's self-check."),
    KeySpec(names.PRICE_SOURCE, ("Lease",), "It names the source of the controller's prices."),
    KeySpec(names.SPOT_PRICES, ("Lease",), "It says whether the controller has real spot prices."),
    KeySpec("unmoor.dev/machine", _INSTANCE, "It names the NodeClaim of an EC2 instance.", _TAG),
    KeySpec("unmoor.dev/launch-token", _INSTANCE, "It identifies the launch attempt.", _TAG),
)
REPORT_KEYS = (
    KeySpec(names.MIN_NODES, NODE + POOL, "It is the minimum size of a node group."),
    KeySpec(names.NODE_CLASS, POOL, "It has what a plan needs to know of the node class."),
    KeySpec("unmoor.dev/approximated-from", POD, "A simulation approximates the pod.", _LABEL),
    KeySpec(names.CONVERTED_FROM, POOL + CLAIM, "It names the kind that the object stands for."),
    KeySpec(names.NODE_LABELS, POOL, "It lists further labels of the pool's nodes."),
    KeySpec(names.CONSOLIDATE_AFTER, POOL, "It stands for `consolidateAfter`."),
    KeySpec(names.MIN_VALUES, POOL, "It stands for the `minValues` of the requirements."),
    KeySpec(names.MAX_NODES, POOL, "It stands for `limits.nodes`."),
    KeySpec(names.LAST_POD_EVENT, CLAIM, "It stands for `status.lastPodEventTime`."),
    KeySpec(names.EXPIRE_AFTER, CLAIM, "It stands for `expireAfter`."),
)
_WORKLOAD = (*POD, "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job")
SIMULATOR_KEYS = tuple(
    spec._replace(key=f"{names.SIM_GROUP}/{spec.key}")
    for spec in (
        KeySpec("stop-seconds", _WORKLOAD, "The containers take this long to exit after SIGTERM."),
        KeySpec("run-seconds", POD, "The containers exit after this long."),
        KeySpec("exit-code", POD, "The containers exit with this code."),
        KeySpec("ready", POD, "`false` keeps the pod unready. It also works as a node's label."),
        KeySpec(
            "lock",
            POD,
            "The pod is stuck for this reason until older pods with its label `app` have stopped.",
        ),
        KeySpec("start-seconds", _WORKLOAD, "The pods take this long to become ready."),
        KeySpec(
            "stuck",
            _WORKLOAD,
            "Pods that have not been ready yet wait for this reason, such as `ImagePullBackOff`, "
            "or run but stay `Unready`. It also works as a node's label.",
        ),
        KeySpec(
            "older-updates",
            ("StatefulSet",),
            "It is updated as without the feature gate MaxUnavailableStatefulSet.",
        ),
        KeySpec(
            "refuse-pods",
            (*_WORKLOAD[1:], "Namespace"),
            "Admission refuses new pods with this explanation.",
        ),
        KeySpec("pod-quota", _WORKLOAD[2:], "Admission refuses more pods than this."),
        KeySpec("hollow", NODE, "`true` gives the node a simulated kubelet.", _LABEL),
        KeySpec("kubelet-config", NODE, "It has a KubeletConfiguration for graceful shutdown."),
        KeySpec("shutdown", NODE, "It starts an action such as `reboot` or `poweroff`."),
        KeySpec("spot-warning", _INSTANCE, "`now` or a Unix time sends a spot warning.", _LABEL),
        KeySpec("rebalance", _INSTANCE, "A Unix time sends a rebalance notice.", _LABEL),
        KeySpec("maintenance", _INSTANCE, "A Unix time sends a maintenance notice.", _LABEL),
        KeySpec("cluster", _INSTANCE, "It names the cluster that launched it.", _LABEL),
        KeySpec("evening-replicas", ("Deployment",), "The demo scales it down to this size."),
        KeySpec(
            "evening-spot-interruption",
            ("Deployment",),
            "The demo scales it to this size before a spot interruption.",
        ),
        KeySpec(
            "evening-expiration",
            ("Deployment",),
            "The demo scales it to this size before an expiration.",
        ),
        KeySpec("evening-image", _CLASS, "The demo publishes this image."),
        KeySpec("stand-in", WORKLOAD, "A replay added this owner, which its dump lacks.", _LABEL),
        KeySpec("revision", POD, "A trace changes it to start a rollout."),
        KeySpec("karpenter-*", POOL + _CLASS + CLAIM, "They hold the simulated Karpenter's state."),
    )
)

BY_KEY = {
    spec.key: spec
    for spec in (*USER_KEYS, *KARPENTER_KEYS, *STATE_KEYS, *REPORT_KEYS, *SIMULATOR_KEYS)
}
