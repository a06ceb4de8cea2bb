"""Runs the recorder's steps on a scripted cluster, in steps of any length."""

import msgspec

from tests.support import builders
from tests.support.policy import priced_cluster
from unmoor.analysis import usage_report
from unmoor.lifecycle.usage import controller, evictions
from unmoor.model import handover, kinds, names, usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.core.meta import ObjectMeta, TimedCondition
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Create, Observe, Patch, Publish

BESIDE = msgspec.structs.replace(builders.IDENTITY, is_beside=True)
EVICTED = builders.condition("DisruptionTarget", reason="EvictionByEvictionAPI")


class Recorder:
    """The memory of one process."""

    def __init__(self, *, is_observing=False) -> None:
        self.identity = msgspec.structs.replace(BESIDE, is_observing=is_observing)
        self.memory = None
        self.writes = 0


class RecordedCluster:
    """``text`` is the stored record. ``recorders`` are the processes that lead."""

    def __init__(self, *pools: str) -> None:
        self.view, self.now_s = View(identity=BESIDE), 0.0
        self.recorders = [Recorder()]
        self.text = None
        self.accepts_writes = True
        self.events, self.metrics, self.writes = [], [], []
        for pool in pools:
            self.set_pool(pool)

    def set_pool(self, name, *, is_adopted=False) -> None:
        body = {"metadata": {"name": name, "uid": name}}
        if is_adopted:
            body["metadata"]["annotations"] = {names.ADOPTED: names.TRUE}
            body["spec"] = {"disruption": {"budgets": [handover.ZERO_BUDGET]}}
        self.view._put(msgspec.convert(body, NodePool))

    def add_node(self, name, pool="web", of=priced_cluster.MEDIUM) -> None:
        self.view._put(priced_cluster.node(name, of, node_pool=pool)[0])

    def remove_node(self, name) -> None:
        self.view._drop(kinds.NODES.kind, ("", name))

    def scale(self, workload, replicas) -> None:
        owner = builders.owner("ReplicaSet", workload)
        namespace = priced_cluster.pod(workload, "").namespace
        meta = {"name": workload, "namespace": namespace, "uid": owner.uid}
        body = {"metadata": meta, "spec": {"replicas": replicas}}
        self.view._put(msgspec.convert(body, ReplicaSet))

    def start_pod(self, name, node, **overrides):
        """Add a pod that requests one CPU and has just become ready."""
        since = builders.at(self.now_s)
        ready = TimedCondition(type="Ready", status="True", last_transition_time=since)
        pod = builders.replace_fields(
            priced_cluster.pod(name, node, **overrides), status__conditions=(ready,)
        )
        self.view._put(pod)
        return pod

    def remove_pod(self, pod, *, is_evicted=False) -> None:
        self.view._drop(kinds.PODS.kind, pod.key)
        if is_evicted:
            pod = builders.replace_fields(pod, status__conditions=(*pod.status.conditions, EVICTED))
        if eviction := evictions.recognize(self.view, pod, None):
            self._observe(QueryKind.EVICTED_PODS, pod.uid, eviction)

    def run(self, duration_s=0.0, step_s=60.0) -> None:
        """Reconcile now, and then after each ``step_s``."""
        self._reconcile()
        for _ in range(round(duration_s / step_s)):
            self.now_s += step_s
            self._reconcile()

    @property
    def config_map(self):
        meta = ObjectMeta(name=usage_record.CONFIG_MAP_NAME, namespace=BESIDE.namespace, uid="r")
        data = {usage_record.DATA_KEY: self.text}
        return None if self.text is None else ConfigMap(metadata=meta, data=data)

    def get_total(self, pool="web"):
        days = usage_record.read(self.config_map).pools[pool].days
        return usage_record.sum_usage(day.usage for day in days)

    def build_report(self):
        record = usage_record.read(self.config_map)
        return usage_report.build_report(record, self.view, builders.at(self.now_s))

    def _observe(self, kind, subject, result) -> None:
        problem = Problem(ProblemKind.NOT_FOUND) if result is None else None
        seen = Observation(builders.moment(self.now_s), result, problem)
        self.view._observations[kind][subject] = seen

    def _reconcile(self) -> None:
        for recorder in self.recorders:
            self.view.identity, has_queried = recorder.identity, True
            while has_queried:
                step = controller.reconcile(
                    self.view, "", recorder.memory, builders.moment(self.now_s)
                )
                recorder.memory = step.memory
                self.metrics += step.metrics
                has_queried = any(isinstance(effect, Observe) for effect in step.effects)
                for effect in step.effects:
                    self._execute(recorder, effect)
        self.view._observations[QueryKind.EVICTED_PODS].clear()

    def _execute(self, recorder, effect) -> None:
        match effect:
            case Observe(kind=QueryKind.RECORD):
                self._observe(effect.kind, effect.subject, self.config_map)
            case Observe():
                self._observe(effect.kind, effect.subject, priced_cluster.TYPES)
            case Publish():
                self.events.append(effect)
            case Create() | Patch() if self.accepts_writes:
                self.text = effect.body["data"][usage_record.DATA_KEY]
                recorder.writes += 1
                self.writes.append(effect)
