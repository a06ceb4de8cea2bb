"""Planted bugs in the selection and validation of disruption candidates."""

from typing import Any

import msgspec

from tests.support.sim.planted_bugs import (
    DISRUPTION_RECONCILERS,
    CloudWrapper,
    PatchedView,
    ReconcilerBug,
    StepFunction,
)
from tests.support.sim.replacement_bugs import EffectsBug
from tests.swarm import claims
from tests.swarm.chaos import Interceptor
from unmoor.model import device_resources, names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import ConditionState, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import without_budgets
from unmoor.model.kinds import DISRUPTIONS, NODES, Resource, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.ports import Cloud
from unmoor.steps.effects import AnyEffect, Create, Evict, Patch
from unmoor.steps.step import Step


class _ViewBug(ReconcilerBug):
    """Gives the disruption controller a distorted view."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        patched: Any = PatchedView(view, **self.overrides(view))
        return step(patched, key, memory, moment)

    def overrides(self, view: View) -> dict[str, Any]:
        raise NotImplementedError


def _without_annotation(obj: Any, annotation: str) -> Any:
    kept = {k: v for k, v in obj.metadata.annotations.items() if k != annotation}
    metadata = msgspec.structs.replace(obj.metadata, annotations=kept)
    return msgspec.structs.replace(obj, metadata=metadata)


class DoNotEvictIgnored(_ViewBug):
    """Ignores the do-not-evict annotation."""

    def overrides(self, view: View) -> dict[str, Any]:
        def pods_on(node: str) -> tuple[Pod, ...]:
            return tuple(_without_annotation(pod, names.DO_NOT_EVICT) for pod in view.pods_on(node))

        return {"pods_on": pods_on}


class ExhaustedPdbIgnored(_ViewBug):
    """Ignores PDBs when selecting candidates."""

    def overrides(self, view: View) -> dict[str, Any]:
        del view
        return {"pdbs_in": lambda _namespace: (), "candidate_pdbs": lambda _pod: ()}


class EvictionLimitsIgnored(ExhaustedPdbIgnored):
    """Also ignores ``maxUnavailable``, from which the same stuck drain would be predicted."""

    def overrides(self, view: View) -> dict[str, Any]:
        settings = msgspec.structs.replace(view.settings, last_replica_wait_s=None)
        return super().overrides(view) | {"settings": settings}


class ProtectedNodeIgnored(_ViewBug):
    """Ignores the do-not-disrupt annotation."""

    def overrides(self, view: View) -> dict[str, Any]:
        def node(name: str) -> Node | None:
            actual = view.node(name)
            return None if actual is None else _without_annotation(actual, names.DO_NOT_DISRUPT)

        def sorted_objects(resource: Resource[Any]) -> list[Any]:
            actual = view.sorted(resource)
            if resource.kind != "Node":
                return actual
            return [_without_annotation(obj, names.DO_NOT_DISRUPT) for obj in actual]

        return {"node": node, "sorted": sorted_objects}


class NodeBudgetIgnored(_ViewBug):
    """Ignores disruption budgets."""

    def overrides(self, view: View) -> dict[str, Any]:
        def node_pool(name: str) -> Any:
            actual = view.node_pool(name)
            return None if actual is None else without_budgets(actual)

        return {"node_pool": node_pool}


class BudgetCheckedOnlyOnce(NodeBudgetIgnored):
    """Ignores disruption budgets once a command has begun to launch its replacements."""

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        moving = (command for command in view.sorted(DISRUPTIONS) if not command.stall)
        if not any(command.phase in {"Launching", "Deleting"} for command in moving):
            return step(view, key, memory, moment)
        result = super().step(step, view, key, memory, moment)
        kept = (
            effect
            for effect in result.effects
            if not (isinstance(effect, Create) and effect.ref.kind == DISRUPTIONS.kind)
        )
        return msgspec.structs.replace(result, effects=tuple(kept))


class DisruptingNodesNotCounted(_ViewBug):
    """Does not count already disrupting nodes against the budget."""

    def overrides(self, view: View) -> dict[str, Any]:
        def all_objects(resource: Resource[Any]) -> Any:
            actual = view.all(resource)
            if resource.kind != "Node":
                return actual
            return {key: _not_deleting(obj) for key, obj in actual.items() if not obj.disruption}

        def node_claim_for_node(node: Node) -> Any:
            actual = view.node_claim_for_node(node)
            return None if actual is None else _not_deleting(actual)

        return {"all": all_objects, "node_claim_for_node": node_claim_for_node}


def _not_deleting(obj: Any) -> Any:
    metadata = msgspec.structs.replace(obj.metadata, deletion_timestamp=None)
    return msgspec.structs.replace(obj, metadata=metadata)


class WindowsIgnored(_ViewBug):
    """Ignores maintenance windows."""

    annotation = names.MAINTENANCE_WINDOWS

    def overrides(self, view: View) -> dict[str, Any]:
        def node_pool(name: str) -> Any:
            actual = view.node_pool(name)
            return None if actual is None else _without_annotation(actual, self.annotation)

        return {"node_pool": node_pool}


class PaceIgnored(WindowsIgnored):
    """Ignores paces."""

    annotation = names.PACE


class TopologyKeyIgnored(WindowsIgnored):
    """Ignores topology keys."""

    annotation = names.ROLLOUT_TOPOLOGY_KEY


class PodWindowsIgnored(_ViewBug):
    """Ignores the windows of pods and namespaces, also in a drain, which checks them again."""

    reconciler_names = (*DISRUPTION_RECONCILERS, "termination", "drain")

    def overrides(self, view: View) -> dict[str, Any]:
        del view
        return {"has_pod_windows": False}


class PaceNeverEnds(_ViewBug):
    """Reads the minutes of a pace as days."""

    def overrides(self, view: View) -> dict[str, Any]:
        def node_pool(name: str) -> Any:
            actual = view.node_pool(name)
            if actual is None or names.PACE not in actual.metadata.annotations:
                return actual
            days = actual.metadata.annotations[names.PACE].replace("m", "d")
            return with_meta(actual, annotations=actual.metadata.annotations | {names.PACE: days})

        return {"node_pool": node_pool}


class RepairRulesShortened(_ViewBug):
    """Repairs a node as soon as its condition matches."""

    def overrides(self, view: View) -> dict[str, Any]:
        def node_pool(name: str) -> Any:
            actual = view.node_pool(name)
            if actual is None or names.REPAIR not in actual.metadata.annotations:
                return actual
            rules = actual.metadata.annotations[names.REPAIR].replace('m"', 's"')
            return with_meta(
                actual, annotations=actual.metadata.annotations | {names.REPAIR: rules}
            )

        return {"node_pool": node_pool}


class CooldownIgnored(_ViewBug):
    """Ignores the workload cooldown."""

    def overrides(self, view: View) -> dict[str, Any]:
        settings = msgspec.structs.replace(view.settings, workload_move_cooldown_s=0.0)
        return {"settings": settings}


class PricesReversed(Interceptor):
    """Inverts prices, so expensive types look cheap."""

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        class InvertedPrices(CloudWrapper):
            async def instance_types(self) -> tuple[InstanceType, ...]:
                return tuple(map(_reversed, await super().instance_types()))

        return InvertedPrices(cloud)


def _reversed(instance_type: InstanceType) -> InstanceType:
    replace = msgspec.structs.replace
    offerings = tuple(
        replace(offering, price_usd_per_h=1.0 / offering.price_usd_per_h)
        if offering.price_usd_per_h
        else offering
        for offering in instance_type.offerings
    )
    return replace(instance_type, offerings=offerings)


class StaleValidation(_ViewBug):
    """Validates a command against the pods from before the cordon."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[Pod, ...]] = {}

    def overrides(self, view: View) -> dict[str, Any]:
        def pods_on(node: str) -> tuple[Pod, ...]:
            actual = view.node(node)
            if actual is None or not actual.disruption:
                self._seen[node] = view.pods_on(node)
            return self._seen.get(node, ())

        return {"pods_on": pods_on}


class CordonLeft(EffectsBug):
    """Leaves nodes cordoned when a command is cancelled."""

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        del view
        if not isinstance(effect, Patch) or effect.ref.kind != "Node":
            return effect
        body = {key: value for key, value in effect.body.items() if key != "spec"}
        is_cordon = (effect.body.get("spec") or {}).get("unschedulable") is True
        return effect if is_cordon else msgspec.structs.replace(effect, body=body)


class DeletingCommandAssumedDone(ReconcilerBug):
    """After a restart, marks a Deleting command as Succeeded."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        if memory is not None:
            return result
        deleting = [
            Patch(
                ref=object_ref(command),
                body={"status": {"phase": "Succeeded"}},
                subresource="status",
            )
            for command in view.sorted(DISRUPTIONS)
            if command.phase == "Deleting"
        ]
        return msgspec.structs.replace(result, effects=tuple(deleting)) if deleting else result


class StallNotMarked(EffectsBug):
    """Never marks a command as stalled."""

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        del view
        is_mark = isinstance(effect, Patch) and "stalled" in effect.body.get("status", {})
        return None if is_mark else effect


class StallNotCounted(ReconcilerBug):
    """Marks a command as stalled, but reports no metrics, so that no alert fires."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        return msgspec.structs.replace(step(view, key, memory, moment), metrics=())


class StalledCommandStillBlocks(EffectsBug):
    """Marks a command as stalled, but starts no other meanwhile."""

    def rewrite(self, view: View, effect: AnyEffect) -> AnyEffect | None:
        is_start = isinstance(effect, Create) and effect.ref.kind == "Disruption"
        return None if is_start and any(c.stall for c in view.sorted(DISRUPTIONS)) else effect


class RunningCommandsIgnored(ReconcilerBug):
    """Proposes commands as if the running ones moved no pods."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def finished(resource: Resource[Any]) -> list[Any]:
            actual = view.sorted(resource)
            return [c for c in actual if not c.is_running] if resource is DISRUPTIONS else actual

        result = step(view, key, memory, moment)
        running = [c for c in view.sorted(DISRUPTIONS) if c.is_running]
        if len(running) != 1 or running[0].phase == "Pending":
            return result
        patched: Any = PatchedView(view, sorted=finished)
        created = [e for e in step(patched, key, None, moment).effects if isinstance(e, Create)]
        return msgspec.structs.replace(result, effects=(*result.effects, *created))


class LastReplicaEvicted(_ViewBug):
    """Drains without waiting for another replica to be ready."""

    reconciler_names = (*DISRUPTION_RECONCILERS, "termination")

    def overrides(self, view: View) -> dict[str, Any]:
        return {"settings": msgspec.structs.replace(view.settings, last_replica_wait_s=None)}


class WorkloadLimitIgnored(_ViewBug):
    """Evicts the pods of a workload without a PDB as fast as it can."""

    reconciler_names = (*DISRUPTION_RECONCILERS, "termination")

    def overrides(self, view: View) -> dict[str, Any]:
        changes = {"checks_workload_health": False, "last_replica_wait_s": None}
        return {"settings": msgspec.structs.replace(view.settings, **changes)}


class SurgeGivenUp(ReconcilerBug):
    """Evicts a released pod after 15 seconds, whatever has become of its replacement."""

    reconciler_names = ("termination",)

    def __init__(self) -> None:
        self._due_s: dict[str, float] = {}

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        released = (pod for pod in view.pods_on(key) if pod.is_released and not pod.is_deleting)
        due = (p for p in released if moment.mono > self._due_s.setdefault(p.uid, moment.after(15)))
        evictions = tuple(Evict(ref=object_ref(pod)) for pod in due)
        return msgspec.structs.replace(result, effects=evictions or result.effects)


class OutageNeverEnds(_ViewBug):
    """Goes on seeing a node as NotReady after it has recovered."""

    def __init__(self) -> None:
        self._failed: dict[Any, Node] = {}

    def overrides(self, view: View) -> dict[str, Any]:
        nodes = view.all(NODES)
        self._failed |= {k: n for k, n in nodes.items() if n.is_initialized and not n.is_ready}
        seen = {key: self._failed.get(key, node) for key, node in nodes.items()}
        return {"all": lambda resource: seen if resource is NODES else view.all(resource)}


class ReplacementAssumedReady(_ViewBug):
    """Evicts a released pod although its replacement is not ready."""

    reconciler_names = ("termination",)

    def overrides(self, view: View) -> dict[str, Any]:
        replace, ready = msgspec.structs.replace, (ConditionState("Ready", "True"),)
        return {
            "pods_owned_by": lambda uid: [
                replace(pod, status=replace(pod.status, conditions=ready))
                for pod in view.pods_owned_by(uid)
            ]
        }


class ReleasedPodAlwaysRestored(ReconcilerBug):
    """Restores the pod of an abandoned surge even if its ReplicaSet will delete it."""

    reconciler_names = ("termination",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        node = view.node(key)
        if node is None or node.disruption or node.is_deleting:
            return result
        patches = tuple(map(self._restore, filter(lambda p: p.is_released, view.pods_on(key))))
        return msgspec.structs.replace(result, effects=patches or result.effects)

    def _restore(self, pod: Pod) -> Patch:
        revision = pod.metadata.annotations[names.SURGE_HASH]
        labels = {names.POD_TEMPLATE_HASH: revision, names.SURGING: None}
        return Patch(ref=object_ref(pod), body={"metadata": {"labels": labels}}, cause="undo")


class RunningWorkIgnored(_ViewBug):
    """Takes a node although an eviction ends work that is not retried."""

    def overrides(self, view: View) -> dict[str, Any]:
        return {"settings": msgspec.structs.replace(view.settings, running_jobs="evict")}


class WaitNeverEnds(_ViewBug):
    """Waits for running work without a limit."""

    def overrides(self, view: View) -> dict[str, Any]:
        return {"settings": msgspec.structs.replace(view.settings, max_wait_s=float("inf"))}


class DeadlineMissed(_ViewBug):
    """Announces the wait, and lets it last far longer than ``unmoor.maxWait``."""

    def overrides(self, view: View) -> dict[str, Any]:
        return {"settings": msgspec.structs.replace(view.settings, max_wait_s=86400.0)}


class RolloutDeadlineShortened(_ViewBug):
    """Reads every rollout deadline as one second."""

    def overrides(self, view: View) -> dict[str, Any]:
        def node_pool(name: str) -> Any:
            actual = view.node_pool(name)
            return actual and with_meta(actual, annotations={names.ROLLOUT_DEADLINE: "1s"})

        return {"node_pool": node_pool}


class DevicesAssumed(_ViewBug):
    """Assumes that every node has 16 devices, whatever it has published."""

    def overrides(self, view: View) -> dict[str, Any]:
        replace = msgspec.structs.replace
        added = {device_resources.get_any_name(claims.DRIVER): 16}
        nodes = {
            key: replace(n, status=replace(n.status, allocatable=n.status.allocatable | added))
            for key, n in view.all(NODES).items()
        }
        return {
            "all": lambda resource: nodes if resource is NODES else view.all(resource),
            "node": lambda name: nodes.get(("", name)),
        }


class BudgetNeverReleased(_ViewBug):
    """Goes on counting a node against its budget after the node is gone."""

    def __init__(self) -> None:
        self._deleted: dict[Any, Node] = {}

    def overrides(self, view: View) -> dict[str, Any]:
        self._deleted |= {key: node for key, node in view.all(NODES).items() if node.is_deleting}

        def all_objects(resource: Resource[Any]) -> Any:
            actual = view.all(resource)
            return {**self._deleted, **actual} if resource.kind == "Node" else actual

        return {"all": all_objects}
