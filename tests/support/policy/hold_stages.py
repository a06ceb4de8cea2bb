"""Runs one step of the controller, of a drain or of direct ``apply`` at each stage of a command.

The command removes node ``a``, whose pod fits on node ``b``. Nothing here reads the table of holds.
"""

from functools import cache

import msgspec
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import at, moment, replace_fields
from tests.support.policy.priced_cluster import MEDIUM, TYPES, consolidating_pool, node, pod
from tests.support.policy.rollout_controls import window
from unmoor.analysis.apply import next_action
from unmoor.analysis.apply.direct_mode import DirectDrain
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.drain.evictions import eviction
from unmoor.lifecycle.beside import drain as beside_drain
from unmoor.lifecycle.disruption import controller, phases, search
from unmoor.lifecycle.termination import controller as termination
from unmoor.lifecycle.termination.drain import manual_drain_step
from unmoor.model import kinds, names
from unmoor.model.config import settings
from unmoor.model.core import taint
from unmoor.model.disruption import Disruption, DisruptionPhase, MovedOwner
from unmoor.model.handover import ZERO_BUDGET, get_new_marks
from unmoor.model.moment import rfc3339
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.modes.karpenter_lease import LEASE_NAME
from unmoor.policy.types import Candidate
from unmoor.runtime.cache.store import Store
from unmoor.sim.apiserver.json_patch import merge
from unmoor.steps import effects
from unmoor.steps.step import join

STAGES = ("proposal", "pending", "launching", "drain_start", "eviction")
DIRECT_STAGES = ("pending", "drain_start", "eviction")
COMMAND = "own"
READY = {"conditions": [{"type": "Ready", "status": "True"}]}
_PHASES = {"pending": DisruptionPhase.PENDING, "launching": DisruptionPhase.LAUNCHING}


def moved(name, ready=1):
    return MovedOwner(
        kind="ReplicaSet", namespace="shop", name=name, uid=f"uid-ReplicaSet-{name}", ready=ready
    )


class StagedCluster:
    """The objects of a cluster in API form, by kind and name."""

    def __init__(self, mode, method="consolidation"):
        self.mode, self.method, self.objects = mode, method, {}
        self.prepare_object = None
        self.add_pool("default")
        self.add_node("a")
        self.add_node("b", annotations={names.DO_NOT_DISRUPT: "true"})
        self.add(pod("web-1", "a", status=READY))
        self.put("ReplicaSet", "web", "shop", spec={"replicas": 1})
        # With a window, standalone mode too drains the node before it deletes it.
        self.put("Namespace", "shop")
        self.annotate("Namespace", "shop", window("06:00", "18:00"))
        self.put("ConfigMap", settings.CONFIG_MAP_NAME, settings.NAMESPACE, data={})
        self.set("unmoor.loadBalancerWait", "0s")
        self.put(
            "Lease",
            LEASE_NAME,
            "karpenter",
            spec={"holderIdentity": "k", "renewTime": rfc3339(at(0))},
        )
        if method == "repair":
            self.annotate("Node", "a", {names.REPLACE: "true"})
        if method == "drift":
            self.drift("a")
        if method != "consolidation":
            self.patch("NodePool", "default", spec={"disruption": {"consolidateAfter": "Never"}})

    def add(self, *objects):
        for obj in objects:
            self.objects[kinds.KIND_BY_TYPE[type(obj)], obj.name] = msgspec.json.decode(
                msgspec.json.encode(obj)
            )

    def put(self, kind, name, namespace="", **body):
        meta = {"name": name, "namespace": namespace, "uid": f"uid-{kind}-{name}"}
        self.objects[kind, name] = {"metadata": meta, **body}

    def patch(self, kind, name, **body):
        self.objects[kind, name] = merge(self.objects[kind, name], msgspec.to_builtins(body))

    def annotate(self, kind, name, annotations):
        self.patch(kind, name, metadata={"annotations": annotations})

    def set(self, key, value):
        self.patch("ConfigMap", settings.CONFIG_MAP_NAME, data={key: value})

    def add_pool(self, name):
        self.add(consolidating_pool(name))
        self.set_budget("100%", name)
        if self.mode == "beside":
            hashes = dict.fromkeys(names.KARPENTER_POOL_HASHES, "1")
            self.annotate("NodePool", name, {names.ADOPTED: "true", **get_new_marks({}), **hashes})

    def set_budget(self, nodes, pool="default"):
        budgets = [{"nodes": nodes}, *[ZERO_BUDGET][: self.mode == "beside"]]
        self.patch("NodePool", pool, spec={"disruption": {"budgets": budgets}})

    def add_node(self, name, **fields):
        self.add(*node(name, MEDIUM, **fields))
        if self.mode == "beside":
            self.annotate("Node", name, {names.MANAGED_BY: None})
            self.annotate("NodeClaim", f"m-{name}", {names.MANAGED_BY: None})

    def drift(self, name):
        drifted = msgspec.to_builtins(builders.condition("Drifted", since=at(-60)))
        self.objects["NodeClaim", f"m-{name}"]["status"]["conditions"].append(drifted)

    def taint(self, *taints):
        own = self.objects["Node", "a"]["spec"].get("taints", [])
        self.patch("Node", "a", spec={"taints": [*own, *taints]})

    def build_view(self, only=None):
        """``only`` limits the view to some kinds, as if no others were watched."""
        store = Store(identity=replace(builders.IDENTITY, is_beside=self.mode == "beside"))
        store.prepare_object = self.prepare_object
        for (kind, _), body in self.objects.items():
            if only is None or kind in only:
                store.ingest(kind, body)
        for config in store.sorted(kinds.CONFIG_MAPS):
            store.configure(settings.read(config.data)[0])
        store.record(QueryKind.INSTANCE_TYPES, builders.SCHEME, Observation(moment(), TYPES))
        store.record(QueryKind.PODS, "a", Observation(moment(), None))
        return store

    def run(self, stage):
        """Return "go", "wait" or "stop" for node ``a``, and the messages of the step."""
        if self.mode == "direct":
            return self._run_direct(stage)
        if stage == "proposal":
            chosen, verdicts = self.propose()
            return "go" if "a" in chosen else "stop", _join(verdicts)
        self._start_command(stage)
        view = self.build_view()
        command, since = view.disruption(COMMAND), moment(-60).mono
        own = phases.Memory(COMMAND, command.phase, since, ready_at=since)
        step = controller.reconcile(
            view, "", controller.Memory(commands={command.uid: own}), moment()
        )
        patches = (
            e for e in step.effects if isinstance(e, effects.Patch) and e.ref.name == COMMAND
        )
        status = next((patch.body["status"] for patch in patches), {})
        if stage in _PHASES:
            goes_on = status.get("phase") == "Deleting" and "leftOut" not in status
        else:
            # The drain must decide by itself, since the orchestrator may be busy.
            drain = beside_drain if self.mode == "beside" else termination
            step = join(step, _run_drain(drain.reconcile, view))
            goes_on = any(_is_progress(effect) for effect in step.effects)
        is_released = "leftOut" in status or status.get("phase") == "Cancelled"
        return "go" if goes_on else "stop" if is_released else "wait", _join(step.verdicts)

    def propose(self):
        """Return the nodes of the command that the controller creates, and its verdicts."""
        memory = search.Memory()
        memory.simulator.get_first_pass_time(moment(-60))
        step = search.reconcile(self.build_view(), "", memory, moment())
        bodies = (e.body for e in step.effects if isinstance(e, effects.Create))
        commands = (msgspec.convert(body, Disruption) for body in bodies)
        return [n.name for c in commands if not c.spec.is_observed for n in c.nodes], step.verdicts

    def _start_command(self, stage):
        phase = _PHASES.get(stage, DisruptionPhase.DELETING)
        command = builders.disruption(
            COMMAND, method=self.method, phase=phase, created_at=at(-60), phase_since=at(-60)
        )
        self.add(
            replace_fields(
                command, spec__moved=(moved("web"),), spec__moved_pods=1, spec__is_concurrent=True
            )
        )
        self.annotate("Node", "a", {names.DISRUPTION: COMMAND})
        if self.mode == "beside":
            self.taint(taint.DISRUPTED)
        else:
            self.patch("Node", "a", spec={"unschedulable": True})
        if stage == "eviction":
            self.patch("Node", "a", **effects.announce_drain(self.build_view().node("a")).body)

    def _run_direct(self, stage):
        plan, candidate = _make_plan(self.method)
        self.patch("Node", "a", spec={"unschedulable": stage != "pending"})
        if stage == "eviction":
            drain = DirectDrain(candidate, self.method, at(-60))
            view = self.build_view({"Node", "Pod", *(r.kind for r in drain.list_watched())})
            if cause := drain.check_aborted(view, moment()):
                return "stop", cause
            reconcile = manual_drain_step(moved=(moved("web"),), purpose=self.method, surges=True)
            step = _run_drain(reconcile, self.build_view())
            return "go" if any(map(_is_progress, step.effects)) else "wait", _join(step.verdicts)
        progress = next_action.ApplyProgress(
            mode=next_action.ApplyMode.DIRECT, has_cordoned=stage != "pending"
        )
        try:
            action = next_action.decide_next_action(self.build_view(), plan, progress, moment())
        except PreconditionError as error:
            return "stop", str(error)
        return "wait" if isinstance(action, next_action.WaitAction) else "go", str(action)


@cache
def _make_plan(method):
    """Plan on the cluster as it was before the hold."""
    view = StagedCluster("direct", method).build_view()
    candidate = Candidate(view.node("a"), view.node_claim("m-a"), view.node_pool("default"))
    return build_plan(view, moment(), PlanScope(steps=1)), candidate


def _is_progress(effect):
    """Return whether the effect announces the drain of node ``a``, evicts or deletes."""
    is_write = isinstance(effect, effects.Patch | effects.Delete) and effect.ref.name == "a"
    return is_write or isinstance(effect, effects.Evict)


def _join(verdicts):
    return "\n".join(verdict.message for verdict in verdicts if verdict.subject.name != "b")


def _run_drain(reconcile, view):
    since = moment(-60).mono
    memory = eviction.Memory(node_uid="uid-node-a", cordoned_at=since, started_at=since)
    return reconcile(view, "a", memory, moment())
