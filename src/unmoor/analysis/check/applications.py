"""Checks for the outages that no drain can prevent, which ``check`` and ``adopt`` both report.

Each rule has one finding for all its workloads, so the output does not grow with the cluster.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec.structs import replace

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import owners
from unmoor.drain.workloads.workload_health import Workload, get_workload
from unmoor.model import descheduler, kinds
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.state.snapshot import View

READINESS_GATE_LABEL = "elbv2.k8s.aws/pod-readiness-gate-inject"
AUTO_MODE_READINESS_GATE_LABEL = "eks.amazonaws.com/pod-readiness-gate-inject"
TEXTS = {
    "descheduler-evicts": (
        "the descheduler runs",
        (
            f"add {', '.join(descheduler.EXCLUDED_TAINTS)} to the excludedTaints of "
            "RemovePodsViolatingNodeTaints; unmoor cannot see whether you have"
        ),
    ),
    "statefulset-without-probe": ("a StatefulSet has no readiness probe", "add one"),
    "webhook-blocks-itself": (
        "the only pod of a webhook must admit its own replacement",
        "exclude its pods with a namespaceSelector, and run 2 replicas",
    ),
    "rollout-single-replica": ("an Argo Rollout has one replica", "run two"),
    "data-on-emptydir": (
        "a single replica behind a Service may keep data on an emptyDir",
        "use a PersistentVolumeClaim, or the strategy Recreate for a cache",
    ),
    "majority-on-one-node": ("most members of a StatefulSet share a node", "add anti-affinity"),
    "prestop-missing": (
        "pods behind a load balancer have no preStop hook",
        "add a sleep that outlasts the balancer's delay, as in examples/prestop-sleep.yaml",
    ),
    "readiness-gate-missing": (
        "a single replica behind a load balancer has no readiness gate",
        (
            f"for IP targets, set unmoor.loadBalancerWait, or label the namespace "
            f"{READINESS_GATE_LABEL}=enabled ({AUTO_MODE_READINESS_GATE_LABEL} on EKS Auto Mode)"
        ),
    ),
    "webhook-single-replica": ("a webhook with failurePolicy Fail has one pod", "run two"),
}
"""The cause and the fix for each rule, most severe first."""


def check_applications(
    cluster: CheckContext, pods: Sequence[Pod], ignored: Collection[str] = (), *, is_old_dump: bool
) -> Iterator[Finding]:
    """Report the workloads of these pods, except those that match an ``ignored`` RULE:OBJECT."""
    view, keys = cluster.view, {pod.key for pod in pods}
    backends, affected = _find_backends(cluster), defaultdict[str, list[Pod]](list)
    # Dumps have had probes since 0.5.0, but do not say which release wrote them.
    knows_probes = not is_old_dump or any(map(_has_probe, cluster.pods))
    by_owner = {o.uid: pod for pod in pods if (o := pod.metadata.controller)}
    workloads = [*filter(None, dict.fromkeys(get_workload(view, p) for p in by_owner.values()))]
    for rule, pod in (
        *_check_backends(view, backends),
        *_check_webhooks(view, backends),
        *_check_stateful_sets(view, workloads, knows_probes=knows_probes),
        *_check_single_replicas(view, workloads),
    ):
        if pod.key in keys:
            affected[rule].append(pod)
    found = {rule: set(cluster.group_by_workload(members)) for rule, members in affected.items()}
    found["descheduler-evicts"] = set(_find_deschedulers(cluster))
    for rule, (cause, fix) in TEXTS.items():
        if named := sorted(
            name
            for name in found.get(rule, ())
            if not any(fnmatchcase(f"{rule}:{name}", pattern) for pattern in ignored)
        ):
            message = f"{cause}: {format_names(named)}"
            finding = cluster.make_finding(rule, "cluster", message, fix)
            yield replace(finding, workloads=tuple(named))


def _find_backends(cluster: CheckContext) -> dict[Key, list[Pod]]:
    """Return the pods of each Service that has a selector."""
    services = [s for s in cluster.view.sorted(kinds.SERVICES) if s.spec.selector]
    by_label: dict[tuple[str, tuple[str, str]], list[Pod]] = {
        (s.namespace, label): [] for s in services for label in s.spec.selector.items()
    }
    for pod in (p for p in cluster.pods if not (p.is_terminal or p.is_deleting or p.is_released)):
        for label in pod.metadata.labels.items():
            if (labeled := by_label.get((pod.namespace, label))) is not None:
                labeled.append(pod)
    backends = {}
    for service in services:
        selector = service.spec.selector.items()
        fewest = min((by_label[service.namespace, label] for label in selector), key=len)
        backends[service.key] = [pod for pod in fewest if selector <= pod.metadata.labels.items()]
    return backends


def _is_single_replica(view: View, pod: Pod, backends: Sequence[Pod]) -> bool:
    workload = get_workload(view, pod)
    is_read = workload is not None and not workload.is_counted
    return ((workload.replicas if workload and is_read else None) or len(backends)) == 1


def _check_backends(view: View, backends: dict[Key, list[Pod]]) -> Iterator[tuple[str, Pod]]:
    """A dump that lacks hooks and readiness gates also lacks the types of Services."""
    for key, pods in backends.items():
        is_balanced = view.all(kinds.SERVICES)[key].spec.type == "LoadBalancer"
        needs_gate = is_balanced and not view.settings.load_balancer_wait_s
        for pod in pods:
            if is_balanced and not any(c.has_pre_stop for c in pod.spec.containers):
                yield "prestop-missing", pod
            if not _is_single_replica(view, pod, pods):
                continue
            if (
                needs_gate
                and not pod.spec.readiness_gates
                and surge_eligibility.will_surge(view, pod)
            ):
                yield "readiness-gate-missing", pod
            if _may_keep_data_on_empty_dir(pod):
                yield "data-on-emptydir", pod


def _may_keep_data_on_empty_dir(pod: Pod) -> bool:
    volumes = pod.spec.volumes
    has_claim = any(volume.persistent_volume_claim for volume in volumes)
    return not has_claim and any(v.empty_dir and not v.has_scratch_name for v in volumes)


def _check_webhooks(view: View, backends: dict[Key, list[Pod]]) -> Iterator[tuple[str, Pod]]:
    configurations = (c for resource in kinds.WEBHOOK_RESOURCES for c in view.sorted(resource))
    found: dict[Key, tuple[str, Pod]] = {}
    for webhook in (w for c in configurations for w in c.webhooks):
        service = webhook.client_config.service
        if service is None or webhook.failure_policy != "Fail" or not webhook.rules:
            continue
        pods = backends.get((service.namespace, service.name), [])
        if len(pods) == 1 and _is_single_replica(view, pod := pods[0], pods):
            found.setdefault(pod.key, ("webhook-single-replica", pod))
            if webhook.must_admit(pod.metadata.labels, view.get(kinds.NAMESPACES, pod.namespace)):
                found[pod.key] = "webhook-blocks-itself", pod
    yield from found.values()


def _has_probe(pod: Pod) -> bool:
    containers = (*pod.spec.containers, *pod.spec.init_containers)
    return any(c.readiness_probe or c.startup_probe for c in containers)


def _check_single_replicas(view: View, workloads: Sequence[Workload]) -> Iterator[tuple[str, Pod]]:
    """Find the owners whose own update starts the new pod first, while a drain cannot."""
    for workload in (w for w in workloads if w.desired == 1 and not w.can_surge):
        if owners.get_row(workload.kind).has_revisions:
            yield from (("rollout-single-replica", pod) for pod in workload.list_pods(view))


def _check_stateful_sets(
    view: View, workloads: Sequence[Workload], *, knows_probes: bool
) -> Iterator[tuple[str, Pod]]:
    for workload in (w for w in workloads if w.keeps_names and w.desired > 1):
        members = [*workload.list_pods(view)]
        counts = Counter(pod.node_name for pod in members)
        for pod in members:
            if knows_probes and not (_has_probe(pod) or pod.spec.readiness_gates):
                yield "statefulset-without-probe", pod
            if 0 < workload.majority <= counts[pod.node_name]:
                yield "majority-on-one-node", pod


def _find_deschedulers(cluster: CheckContext) -> Iterator[str]:
    """Jobs and pods stand in for an owner that the input lacks."""
    view, is_descheduler = cluster.view, descheduler.is_descheduler
    found = [
        f"deployment/{deployment.namespace}/{deployment.name}"
        for deployment in view.all(kinds.DEPLOYMENTS).values()
        if deployment.spec.desired and is_descheduler(deployment)
    ]
    found += (
        f"cronjob/{cron_job.namespace}/{cron_job.name}"
        for cron_job in view.all(kinds.CRON_JOBS).values()
        if not cron_job.spec.suspend and is_descheduler(cron_job)
    )
    for job in filter(is_descheduler, view.all(kinds.JOBS).values()):
        owner = job.metadata.controller
        if owner and not view.get(kinds.CRON_JOBS, owner.name, job.namespace):
            found.append(f"{owner.kind.lower()}/{job.namespace}/{owner.name}")
    running = (pod for pod in cluster.pods if not (pod.is_terminal or pod.is_deleting))
    yield from found or cluster.group_by_workload(filter(is_descheduler, running))
