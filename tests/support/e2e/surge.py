"""Workloads that surge beside real Karpenter, each with a namespace and a NodePool of its own."""

import asyncio
import re
from contextlib import asynccontextmanager
from itertools import filterfalse

from tests.support.e2e.beside import Beside, get_phase
from tests.support.e2e.karpenter import conditions, deployment, node_pool
from tests.support.e2e.raw_client import RawClient, RequestError
from tests.support.real_time import wait_until
from unmoor.model import handover, names
from unmoor.sim.node.kubelet import READY

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
POLL_S = 0.5


class SurgeCase:
    """One namespace. ``fewest_ready`` is updated at every change of its pods."""

    def __init__(self, client: RawClient, beside: Beside, name: str) -> None:
        self.client, self.beside, self.name = client, beside, name
        self.core, self.apps = f"/api/v1/namespaces/{name}", f"/apis/apps/v1/namespaces/{name}"
        self.pool = f"/apis/karpenter.sh/v1/nodepools/{name}"
        self.pods, self.old, self.node, self.fewest_ready = {}, [], "", 0

    async def watch_pods(self) -> None:
        async for event in self.client.watch(f"{self.core}/pods", ""):
            pod, meta = event["object"], event["object"]["metadata"]
            self.pods.pop(meta["name"], None)
            is_gone = event["type"] == "DELETED" or "deletionTimestamp" in meta
            if not is_gone and "workload" in meta["labels"]:
                self.pods[meta["name"]] = pod
            self.fewest_ready = min(self.fewest_ready, len(self.ready()))

    def ready(self) -> list[str]:
        return sorted(n for n, pod in self.pods.items() if conditions(pod).get("Ready") == "True")

    def marked(self) -> list[str]:
        return [n for n, pod in self.pods.items() if names.SURGING in pod["metadata"]["labels"]]

    def get_owners(self, pod: str) -> set[str]:
        return {owner["kind"] for owner in self.pods[pod]["metadata"]["ownerReferences"]}

    async def until(self, what: str, probe):
        return await wait_until(what, probe, poll_s=POLL_S)

    def describe(self) -> str:
        log = [line for line in self.beside.log_file.read_text().splitlines() if self.name in line]
        pods = f"pods: {sorted(self.pods)}, ready: {self.ready()}, released: {self.marked()}"
        return "\n".join((f"{pods}, at the start: {self.old}", *log[-25:]))

    async def wait_until_initialized(self) -> None:
        """Pods can run on a node before it is initialized, but unmoor does not count on it yet."""

        async def are_ready():
            claims = await self.list_in_pool("/apis/karpenter.sh/v1/nodeclaims")
            return all(conditions(claim).get("Ready") == "True" for claim in claims)

        await self.until("initialized NodeClaims", are_ready)

    async def deploy(self, replicas=1, *, surge="true", pdb=None, apps=("web",), **spec) -> None:
        """Start the Deployments on one node of an adopted pool. ``spec`` extends their spec."""
        pool = node_pool(self.name, types=["c6a.large"])
        pool["spec"]["disruption"] = {"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]}
        if period := spec.pop("terminationGracePeriod", None):
            pool["spec"]["template"]["spec"]["terminationGracePeriod"] = period
        await self.client.post(self.pool.rpartition("/")[0], pool)
        for app in apps:
            workload = deployment(app, pool=self.name, replicas=replicas, cpu="100m")
            workload["metadata"] = {"name": app, "annotations": {names.SURGE: surge}}
            workload["spec"] |= spec
            workload["spec"]["template"]["metadata"]["labels"]["workload"] = app
            await self.client.post(f"{self.apps}/deployments", workload)
        if pdb:
            spec = {"selector": {"matchLabels": {"app": "web"}}, **pdb}
            path = f"/apis/policy/v1/namespaces/{self.name}/poddisruptionbudgets"
            await self.client.post(path, {"metadata": {"name": "web"}, "spec": spec})
        await self.until("ready pods", lambda: len(self.ready()) == replicas * len(apps))
        await self.wait_until_initialized()
        self.old, self.fewest_ready = self.ready(), len(self.ready())
        # Karpenter adds the pods of a later batch to the node that it has already launched.
        [self.node] = {pod["spec"]["nodeName"] for pod in self.pods.values()}
        await self.client.patch(self.pool, handover.adopt_patch(await self.client.get(self.pool)))

    async def drift(self, *, new_pods_start=True) -> None:
        labels = {"edition": "2"} | ({} if new_pods_start else {READY: "false"})
        await self.client.patch(self.pool, {"spec": {"template": {"metadata": {"labels": labels}}}})

    async def start_slow_surge(self) -> None:
        """Return once a pod is released, and its replacement runs but is not ready."""

        def is_waiting():
            running = [pod for pod in self.pods.values() if pod["status"]["phase"] == "Running"]
            return self.marked() and len(running) > len(self.old)

        await self.drift(new_pods_start=False)
        await self.until("the new pod", is_waiting)

    async def let_pods_start(self) -> None:
        """Once one pod is ready, the others and the old node may be deleted at any time."""
        nodes = (node["metadata"]["name"] for node in await self.list_in_pool("/api/v1/nodes"))
        fields = {f"/api/v1/nodes/{name}": "labels" for name in nodes}
        fields |= {
            f"{self.core}/pods/{name}": "annotations" for name in self.pods.keys() - self.old
        }
        for path, field in fields.items():
            try:
                await self.client.patch(path, {"metadata": {field: {READY: "true"}}})
            except RequestError as error:
                if error.status != 404:
                    raise

    async def annotate(self, pod: str, annotations) -> None:
        body = {"metadata": {"annotations": annotations}}
        await self.client.patch(f"{self.core}/pods/{pod}", body)

    async def protect_node(self) -> None:
        body = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}}
        await self.client.patch(f"/api/v1/nodes/{self.node}", body)

    async def edit(self, spec) -> None:
        await self.client.patch(f"{self.apps}/deployments/web", {"spec": spec})

    async def roll_out(self, edition: str, *, is_ready: bool) -> None:
        annotations = {"edition": edition, READY: str(is_ready).lower()}
        await self.edit({"template": {"metadata": {"annotations": annotations}}})

        def has_pod():
            annotated = (pod["metadata"].get("annotations", {}) for pod in self.pods.values())
            return any(own.get("edition") == edition for own in annotated)

        await self.until("the rollout", has_pod)

    async def roll_out_twice(self) -> None:
        """Start two rollouts that never finish. The second scales the first ReplicaSet to zero."""
        for edition in ("1", "2"):
            await self.roll_out(edition, is_ready=False)

    async def set_quota(self, pods: int) -> None:
        quota = {"metadata": {"name": "pods"}, "spec": {"hard": {"pods": pods}}}
        await self.client.post(f"{self.core}/resourcequotas", quota)

        async def is_counted():
            return (await self.client.get(f"{self.core}/resourcequotas/pods"))["status"].get("used")

        await self.until("the quota", is_counted)

    async def deny(self, condition: str, operation="UPDATE") -> None:
        """Install a policy that refuses the requests for pods which meet a CEL condition."""
        expression = f"request.kind.kind == 'Pod' && !({condition})"
        validation = {"expression": expression, "message": "refused by the test"}
        spec = {"validations": [validation]}
        await self.add_policy("Validating", operation, spec, {"validationActions": ["Deny"]})

    async def add_policy(self, kind: str, operation: str, spec, binding) -> None:
        """Install a policy for pods. Its effect on a new Secret shows when it has been loaded."""
        core = {"apiGroups": [""], "apiVersions": ["v1"]}
        constraints = {
            "resourceRules": [
                core | {"resources": ["pods"], "operations": [operation]},
                core | {"resources": ["secrets"], "operations": ["CREATE"]},
            ],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": self.name}},
        }
        path, meta = f"{ADMISSION}/{kind.lower()}admissionpolic", {"metadata": {"name": self.name}}
        await self.client.post(
            f"{path}ies", meta | {"spec": spec | {"matchConstraints": constraints}}
        )
        await self.client.post(
            f"{path}ybindings", meta | {"spec": binding | {"policyName": self.name}}
        )
        await self.until("the policy", self._is_policy_loaded)

    async def _is_policy_loaded(self) -> bool:
        try:
            probe = await self.client.post(
                f"{self.core}/secrets?dryRun=All", {"metadata": {"name": "probe"}}
            )
        except RequestError as error:
            return "refused by the test" in str(error)
        return "labels" in probe["metadata"]

    async def is_creation_failing(self) -> bool:
        replica_sets = (await self.client.get(f"{self.apps}/replicasets"))["items"]
        return any("ReplicaFailure" in conditions(replica_set) for replica_set in replica_sets)

    async def remove_policy(self) -> None:
        await self.client.delete(f"{ADMISSION}/validatingadmissionpolicybindings/{self.name}")

        async def is_unloaded():
            return not await self._is_policy_loaded()

        await self.until("the removal of the policy", is_unloaded)

    async def resync_replica_sets(self) -> None:
        """End the backoff of the ReplicaSet controller, which doubles with each refusal."""
        path, body = f"{self.apps}/replicasets", {"metadata": {"annotations": {"resync": "now"}}}
        for replica_set in (await self.client.get(path))["items"]:
            await self.client.patch(f"{path}/{replica_set['metadata']['name']}", body)

    async def list_in_pool(self, path: str):
        return (await self.client.get(f"{path}?labelSelector={names.NODE_POOL}={self.name}"))[
            "items"
        ]

    async def list_commands(self):
        commands = (await self.client.get("/apis/unmoor.dev/v1alpha1/disruptions"))["items"]
        return [c for c in commands if self.node in {node["name"] for node in c["spec"]["nodes"]}]

    async def events(self, reason: str) -> list[str]:
        selector = f"fieldSelector=involvedObject.name={self.node},reason={reason}"
        events = await self.client.get(f"/api/v1/namespaces/default/events?{selector}")
        return [event["message"] for event in events["items"]]

    async def expect_event(self, reason: str) -> str:
        messages = await self.until(f"the event {reason}", lambda: self.events(reason))
        assert len(messages) == 1, messages
        return messages[0]

    async def list_cancellations(self) -> list[str]:
        commands = await self.list_commands()
        return [c["status"].get("message", "") for c in commands if get_phase(c) == "Cancelled"]

    async def expect_moved(self) -> None:
        """Wait until the first command has removed the node."""

        async def is_gone():
            try:
                await self.client.get(f"/api/v1/nodes/{self.node}")
            except RequestError as error:
                return error.status == 404
            return False

        await self.until("the removal of the node", is_gone)
        # The cases share a cluster, so the unready pods of other cases can hold this one's command.
        held_by_others = re.compile(rf"have not recovered from (?!.* {self.name}/)")
        cancelled = filterfalse(held_by_others.search, await self.list_cancellations())
        failures = [*await self.events("SurgeFailed"), *cancelled]
        assert not failures, failures

    async def expect_undone(self) -> None:
        await self.until("the undo", lambda: sorted(self.pods) == self.old and not self.marked())
        assert all(self.get_owners(pod) == {"ReplicaSet"} for pod in self.old)
        assert self.fewest_ready == len(self.old)

    async def expect_replaced(self) -> None:
        await self.until("the eviction", lambda: self.pods.keys().isdisjoint(self.old))
        assert self.fewest_ready == len(self.old)

    async def expect_refused_before_launch(self) -> str:
        message = await self.expect_event("SurgeFailed")
        await self.until("the cancellation", self.list_cancellations)
        [command] = await self.list_commands()
        assert command["spec"]["replacements"]
        assert not command["status"].get("launched")
        assert len(await self.list_in_pool("/apis/karpenter.sh/v1/nodeclaims")) == 1
        await self.expect_undone()
        return message


@asynccontextmanager
async def open_case(beside: Beside, name: str):
    async with RawClient(beside.plane) as client:
        await client.post("/api/v1/namespaces", {"metadata": {"name": name}})
        case = SurgeCase(client, beside, name)
        watch = asyncio.create_task(case.watch_pods())
        try:
            yield case
            assert not watch.done(), watch.exception()
        except Exception as error:
            error.add_note(case.describe())
            raise
        finally:
            watch.cancel()
            await asyncio.wait([watch])
