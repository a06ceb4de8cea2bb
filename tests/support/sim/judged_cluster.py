"""Writes made-up objects to the judge of evictions, without a server."""

from datetime import UTC, datetime
from itertools import count

from tests.invariants.ground_truth import InvariantTolerances
from tests.invariants.judge.table import Judge
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.moment import HOUR, rfc3339
from unmoor.sim.apiserver.json_patch import merge

LATENCY_S = 1.0
START_S = 20
"""The time that the first pods needed to become ready."""
READY = {"type": "Ready", "status": "True"}
UNSCHEDULABLE = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}


class JudgedCluster:
    """One workload, whose pods ``p0``, ``p1`` and so on are ready on the nodes ``on``.

    A kind that is not built in stands for an operator. The node ``new`` runs another ready pod.
    """

    def __init__(self, kind, on, *, spec=None, pod_spec=None, start_s=START_S):
        limits = InvariantTolerances(watch_lag_s=0, staleness_s=LATENCY_S, may_refuse_surges=False)
        self.judge = Judge(limits, has_webhook=True)
        self.judge.set_time(1000 * HOUR)
        self._objects, self._uids, self._pod_spec = {}, count(), pod_spec or {}
        for name in sorted({*on, "new", "empty"}):
            self.write("Node", name, status={"conditions": [READY]})
        self.write("Pod", "other", spec={"nodeName": "new"}, status={"conditions": [READY]})
        owner = self.write(kind, "web", spec={"replicas": len(on)} | (spec or {}))
        if kind == "Deployment":
            owner = self.write("ReplicaSet", "web", metadata=self.owned_by(owner))
        elif kind != "StatefulSet":
            self.remove(kind, "web")
        self.owner = owner
        for index, node in enumerate(on):
            self.add_pod(f"p{index}", node)
        self.wait(start_s)
        for index in range(len(on)):
            self.set_ready(f"p{index}")
        self.wait(2 * HOUR)

    def now(self, after_s=0):
        return rfc3339(datetime.fromtimestamp(self.judge.objects.now_s + after_s, UTC))

    def wait(self, seconds):
        self.judge.set_time(self.judge.objects.now_s + seconds)

    def write(self, kind, name, **patch):
        """Create the object, or apply a merge patch to it."""
        meta = {"name": name, "uid": f"uid-{next(self._uids)}", "creationTimestamp": self.now()}
        meta["namespace"] = ""
        new = {"kind": kind, "metadata": meta, "spec": {}}
        self._objects[kind, name] = obj = merge(self._objects.get((kind, name), new), patch)
        self.judge.record(obj)
        return obj

    def remove(self, kind, name):
        self.judge.record(self._objects.pop((kind, name)), is_removal=True)

    @staticmethod
    def owned_by(owner):
        ref = {"kind": owner["kind"], "controller": True}
        return {"ownerReferences": [ref | {key: owner["metadata"][key] for key in ("name", "uid")}]}

    def configure(self, **settings):
        data = {f"unmoor.{key}": value for key, value in settings.items()}
        self.write("ConfigMap", CONFIG_MAP_NAME, data=data)

    def add_pod(self, name, node=None, *, waiting=None, owner=None):
        """Add a pod that is starting, or that is unschedulable if it has no node."""
        labels = {"app": "web", names.POD_TEMPLATE_HASH: "1"}
        status = {"startTime": self.now()} if node else {"conditions": [UNSCHEDULABLE]}
        if waiting:
            status["containerStatuses"] = [{"state": {"waiting": {"reason": waiting}}}]
        meta = self.owned_by(owner or self.owner) | {"labels": labels}
        spec = self._pod_spec | {"nodeName": node}
        self.write("Pod", name, metadata=meta, spec=spec, status=status)

    def set_ready(self, name, status="True"):
        condition = {"type": "Ready", "status": status, "lastTransitionTime": self.now()}
        self.write("Pod", name, status={"conditions": [condition]})

    def release(self, name):
        meta = self.owned_by(self._objects["Deployment", "web"])
        meta["labels"] = {names.POD_TEMPLATE_HASH: None, names.SURGING: "webhook"}
        self.write("Pod", name, metadata=meta | {"annotations": {names.SURGE_HASH: "1"}})

    def cordon(self, *nodes, taint=None):
        spec = {"taints": [{"key": taint}]} if taint else {"unschedulable": True}
        for node in nodes:
            self.write("Node", node, spec=spec)

    def start_command(self, method, node="a", **claim_spec):
        """Let a command drain a node that drifted just now."""
        self.write("Node", node, spec={"providerID": node})
        drifted = {"type": "Drifted", "status": "True", "lastTransitionTime": self.now()}
        status = {"providerID": node, "conditions": [drifted]}
        self.write("NodeClaim", node, spec=claim_spec, status=status)
        spec = {"method": method, "nodes": [{"name": node}]}
        self.write("Disruption", "c", spec=spec, status={"phase": "Deleting"})

    def retry(self, name, seconds):
        """Send an eviction every ten seconds for this long."""
        for _ in range(int(seconds / 10)):
            self.judge.record_request("", name)
            self.wait(10)

    def evict(self, name, *, stops_at_once=True):
        """Return the row that allows the eviction, or None if none does."""
        self.judge.record_request("", name)
        pod = self._objects["Pod", name]
        ruling = self.judge.rule(pod)
        self.judge.accept(ruling)
        grace_s = pod["spec"].get("terminationGracePeriodSeconds", 30)
        self.write("Pod", name, metadata={"deletionTimestamp": self.now(grace_s)})
        if stops_at_once:
            self.remove("Pod", name)
        return ruling.row
