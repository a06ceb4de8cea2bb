"""Faults that real clusters have every day, and that must not hang a drain which could surge.

Each is set up before the drains of a case. A failing replica is one more than the case has, so
that the case's own number of pods is still available.
"""

from tests.promise import manifests
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE, rfc3339_micro
from unmoor.runtime.ports import Query
from unmoor.sim import fixtures
from unmoor.sim.node import pod_start

AGE_S = 6 * MINUTE
"""By then, a pod that is not ready counts as failed."""
WITHOUT_LEASE_S = 2 * MINUTE


async def add_crashing_replica(run):
    await _add_replica(run, {pod_start.STUCK: pod_start.CRASH_LOOP}, {})


async def add_pending_replica(run):
    await _add_replica(run, {}, {"nodeSelector": {"disk": "missing"}})


async def _add_replica(run, annotations, spec):
    """Create the pod of a scale-up before the ReplicaSet does, so that only this one fails."""
    api = run.api
    [replica_set] = (await api.list(kinds.REPLICA_SETS.raw(), Query(namespace=run.name))).items
    template, meta = replica_set["spec"]["template"], replica_set["metadata"]
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "controller": True}
    pod = fixtures.manifest(
        kinds.PODS,
        f"{meta['name']}-faulty",
        template["spec"] | spec,
        run.name,
        labels=template["metadata"]["labels"],
        annotations=template["metadata"]["annotations"] | annotations,
        ownerReferences=[owner | {key: meta[key] for key in ("name", "uid")}],
    )
    run.cluster.delay_replica_sets(1)
    await api.patch(run.workload, {"spec": {"replicas": run.case.replicas + 1}})
    await api.create(*pod)
    await run.cluster.clock.sleep(AGE_S)
    pods = (await api.list(kinds.PODS, Query(namespace=run.name))).items
    assert [other.name for other in pods if not other.is_ready] == [pod[0].name]


async def fail_release(run):
    patch = manifests.build_deploy_patch(run.name, 2, pod_start.CRASH_LOOP)
    await run.api.patch(run.workload, patch, patch_type="strategic")
    await run.cluster.clock.sleep(2 * AGE_S)


async def fail_pull_of_stranger(run):
    """A workload of another namespace cannot pull the same image."""
    template = manifests.build_template(run.case, run.name, run.name)
    template["metadata"]["labels"] = {"app": "stranger"}
    template["metadata"]["annotations"][pod_start.STUCK] = pod_start.IMAGE_PULL
    await run.api.create(*fixtures.manifest(kinds.NAMESPACES, "stranger"))
    await run.api.create(*fixtures.workload(kinds.DEPLOYMENTS, "stranger", "stranger", template))
    await run.cluster.clock.sleep(AGE_S)


async def fill_quota(run):
    await run.api.create(*manifests.build_quota(run.name, run.case.replicas))


async def take_lease(run):
    """Give the Lease to a replica that does not exist, so that none leads until it expires."""
    if run.actor != "webhook":
        return
    spec = {
        "holderIdentity": "unreachable",
        "leaseDurationSeconds": round(WITHOUT_LEASE_S),
        "renewTime": rfc3339_micro(run.cluster.clock.wall()),
    }
    lease = kinds.LEASES.ref(names.WEBHOOK_LEASE, run.cluster.settings_namespace)
    await run.api.patch(lease, {"spec": spec})
    await run.cluster.clock.sleep(10)


FAULTS = {
    "crashing replica": add_crashing_replica,
    "pending replica": add_pending_replica,
    "failed release": fail_release,
    "stranger's pull": fail_pull_of_stranger,
    "full quota": fill_quota,
    "no Lease": take_lease,
}
