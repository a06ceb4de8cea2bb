"""Planted bugs, each a wrapper around a port or a reconciler.

None modifies unmoor's internals.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from tests.swarm.chaos import Interceptor
from tests.swarm.runner import SeedResult, run_seed
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.disruption import search
from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance, InstanceType, LaunchRequest
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, Resource
from unmoor.model.memo import Memos
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import (
    Api,
    Cloud,
    CloudError,
    DeleteOptions,
    PatchType,
    Unreachable,
)
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.steps.effects import Patch, Terminate, remove_finalizer
from unmoor.steps.step import Step

TYPES = tuple(
    instance_type
    for instance_type in ec2_types()
    if instance_type.capacity["cpu"] <= 8_000 and instance_type.arch == "amd64"
)
TYPES_BY_NAME = {instance_type.name: instance_type for instance_type in TYPES}


def make_cloud(api: Api) -> Cloud:
    return SimulatedCloud(api, TYPES)


def run_swarm_seed(
    seed: int,
    hours: float = 2.0,
    interceptor: Interceptor | None = None,
    api: KarpenterApi | None = KarpenterApi.V1ALPHA5,
) -> SeedResult:
    """Run one seed. The planted bugs are written for v1alpha5; with None the seed draws the API."""
    return run_seed(
        seed, hours, cloud=make_cloud, types=TYPES_BY_NAME, interceptor=interceptor, api=api
    )


# Wrappers at the ports.


class CloudWrapper:
    """A pass-through cloud port."""

    def __init__(self, cloud: Cloud) -> None:
        self._cloud = cloud
        self.scheme = cloud.scheme
        self.discover = cloud.discover

    async def create(self, request: LaunchRequest) -> CloudInstance:
        return await self._cloud.create(request)

    async def get(self, provider_id: str) -> CloudInstance:
        return await self._cloud.get(provider_id)

    async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
        return await self._cloud.list(cluster)

    async def terminate(self, provider_id: str) -> None:
        await self._cloud.terminate(provider_id)

    async def instance_types(self) -> tuple[InstanceType, ...]:
        return await self._cloud.instance_types()


class PatchedView:
    """A view with some attributes overridden."""

    def __init__(self, view: View, **overrides: Any) -> None:
        if unknown := [name for name in overrides if not hasattr(view, name)]:
            raise AttributeError(f"View has no member {', '.join(unknown)} to override")
        self._view = view
        self._overrides = overrides
        self.memos = Memos()  # Results that depend on the overrides must not reach the real view.
        if pods_on := overrides.get("pods_on"):  # Keep both lookups consistent.
            overrides["pods_by_node"] = lambda: {
                node: pods_on(node) for node in view.pods_by_node()
            }

    def __getattr__(self, name: str) -> Any:
        return self._overrides[name] if name in self._overrides else getattr(self._view, name)


StepFunction = Callable[[View, Any, Any, Moment], Step[Any]]
DISRUPTION_RECONCILERS = ("deprovisioning", "disruption-commands")


class ReconcilerBug(Interceptor):
    """Wraps the step function of the named reconcilers."""

    reconciler_names: tuple[str, ...] = ()

    def wrap_reconcilers(self, reconcilers: tuple[Reconciler, ...]) -> tuple[Reconciler, ...]:
        return tuple(
            msgspec.structs.replace(reconciler, step=self._wrap(reconciler.step))
            if reconciler.name in self.reconciler_names
            else reconciler
            for reconciler in reconcilers
        )

    def _wrap(self, step: StepFunction) -> StepFunction:
        def wrapped(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
            return self.step(step, view, key, memory, moment)

        return wrapped

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        raise NotImplementedError


# The bugs.


class NoUidPrecondition(Interceptor):
    """Drops UID preconditions, so a recreated object is hit instead."""

    def wrap_api(self, api: Api) -> Api:
        class WithoutPreconditions(ApiMiddleware):
            async def create(
                self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
            ) -> JSON:
                sent = {key: value for key, value in body.items() if key != "deleteOptions"}
                return await super().create(ref, sent, subresource=subresource, dry_run=dry_run)

            async def delete(self, ref: Ref, options: DeleteOptions = DeleteOptions()) -> JSON:
                return await super().delete(ref, msgspec.structs.replace(options, uid=""))

        return WithoutPreconditions(api)


class DeleteInsteadOfEvict(Interceptor):
    """Pods are deleted instead of evicted."""

    def wrap_api(self, api: Api) -> Api:
        class Deleting(ApiMiddleware):
            async def create(
                self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
            ) -> JSON:
                if subresource != "eviction":
                    return await super().create(ref, body, subresource=subresource, dry_run=dry_run)
                return await self.delete(ref, DeleteOptions(uid=ref.uid))

        return Deleting(api)


class MethodRenamed(Interceptor):
    """Creates commands with an unknown method."""

    def wrap_api(self, api: Api) -> Api:
        class Renaming(ApiMiddleware):
            async def create(
                self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
            ) -> JSON:
                if ref.kind == "Disruption":
                    body = {**body, "spec": {**body["spec"], "method": "magic"}}
                return await super().create(ref, body, subresource=subresource, dry_run=dry_run)

        return Renaming(api)


class FinalizerRemovedFirst(ReconcilerBug):
    """Removes the finalizer instead of terminating the instance."""

    reconciler_names: tuple[str, ...] = ("termination",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        node = view.node(key)
        if node is None or not any(isinstance(effect, Terminate) for effect in result.effects):
            return result
        released = remove_finalizer(node, names.TERMINATION_FINALIZER)
        return msgspec.structs.replace(result, effects=(released,))


class LostResponseTreatedAsFailure(Interceptor):
    """Treats a lost launch response as a failure, which causes a second launch."""

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        class Failing(CloudWrapper):
            async def create(self, request: LaunchRequest) -> CloudInstance:
                try:
                    return await super().create(request)
                except Unreachable as error:
                    raise CloudError("failed", str(error)) from error

        return Failing(cloud)


class KeepsTokenIgnored(Interceptor):
    """Every launch error counts as a definite failure, so the retry uses a new token."""

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        class Definite(CloudWrapper):
            async def create(self, request: LaunchRequest) -> CloudInstance:
                try:
                    return await super().create(request)
                except CloudError as error:
                    error.keeps_token = False
                    raise

        return Definite(cloud)


class NotFoundTrusted(ReconcilerBug):
    """Not-found means gone, however soon after the launch."""

    reconciler_names: tuple[str, ...] = ("machine", "termination", "garbage")

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        timing = msgspec.structs.replace(view.settings.timing, instance_visibility_timeout_s=0.0)
        settings = msgspec.structs.replace(view.settings, timing=timing)
        return step(PatchedView(view, settings=settings), key, memory, moment)


class TerminationSkipped(Interceptor):
    """Terminate reports success without reaching the instance, as if not-found were success."""

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        class Skipping(CloudWrapper):
            async def terminate(self, provider_id: str) -> None:
                await self.get(provider_id)

        return Skipping(cloud)


class AttemptNotPersisted(Interceptor):
    """Keeps the launch attempt number only in memory."""

    def wrap_api(self, api: Api) -> Api:
        class Dropping(ApiMiddleware):
            async def patch(
                self,
                ref: Ref,
                body: Any,
                *,
                patch_type: PatchType = "merge",
                subresource: str = "",
                dry_run: bool = False,
            ) -> JSON:
                patched_annotations = (body.get("metadata") or {}).get("annotations") or {}
                if names.LAUNCH_ATTEMPT not in patched_annotations:
                    return await super().patch(
                        ref, body, patch_type=patch_type, subresource=subresource, dry_run=dry_run
                    )
                actual = await self.get(ref)
                meta = actual["metadata"]
                merged = {**(meta.get("annotations") or {}), **patched_annotations}
                version = str(int(meta["resourceVersion"]) + 1)
                new_meta = {**meta, "annotations": merged, "resourceVersion": version}
                return {**actual, "metadata": new_meta}

        return Dropping(api)


class TerminatingPodsIgnored(ReconcilerBug):
    """Does not wait for evicted pods to terminate."""

    reconciler_names: tuple[str, ...] = ("termination",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def pods_on(node: str) -> tuple[Pod, ...]:
            return tuple(pod for pod in view.pods_on(node) if not pod.is_deleting)

        patched: Any = PatchedView(view, pods_on=pods_on)
        return step(patched, key, memory, moment)


class AnnotationLeft(ReconcilerBug):
    """Leaves the disruption annotation on nodes when a command is cancelled."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        kept = tuple(effect for effect in result.effects if not _removes_annotation(effect))
        return msgspec.structs.replace(result, effects=kept)


def _removes_annotation(effect: Any) -> bool:
    if not isinstance(effect, Patch) or effect.ref.kind != "Node":
        return False
    patched_annotations = (effect.body.get("metadata") or {}).get("annotations") or {}
    return names.DISRUPTION in patched_annotations and patched_annotations[names.DISRUPTION] is None


class ClusterTagIgnored(Interceptor):
    """Treats every instance in the cloud as managed."""

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        class Unfiltered(CloudWrapper):
            async def list(self, cluster: str) -> tuple[CloudInstance, ...]:
                actual = [*await super().list(cluster), *await super().list("elsewhere")]
                return tuple(
                    msgspec.structs.replace(instance, cluster=cluster) for instance in actual
                )

            async def get(self, provider_id: str) -> CloudInstance:
                actual = await super().get(provider_id)
                return msgspec.structs.replace(actual, cluster="swarm")

        return Unfiltered(cloud)


class AnyCordonRemoved(ReconcilerBug):
    """Uncordons a node on release, even if a user cordoned it."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        result = step(view, key, memory, moment)
        effects = tuple(
            msgspec.structs.replace(effect, body={**effect.body, "spec": {"unschedulable": None}})
            if isinstance(effect, Patch) and _removes_annotation(effect)
            else effect
            for effect in result.effects
        )
        return msgspec.structs.replace(result, effects=effects)


class NodesAssumedEmpty(ReconcilerBug):
    """Sees no pods on any node."""

    reconciler_names: tuple[str, ...] = (*DISRUPTION_RECONCILERS, "disruption-conditions")

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        patched: Any = PatchedView(view, pods_on=lambda _node: ())
        return step(patched, key, memory, moment)


class RunningCommandForgotten(ReconcilerBug):
    """Tracks the active command only in memory."""

    reconciler_names: tuple[str, ...] = DISRUPTION_RECONCILERS

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        is_search = isinstance(memory, search.Memory)
        known = memory and (memory.known_commands if is_search else memory.commands)

        def remembered(resource: Resource[Any]) -> list[Any]:
            actual = view.sorted(resource)
            if resource.kind != "Disruption" or known:
                return actual
            return [command for command in actual if command.phase.is_final]

        patched: Any = PatchedView(view, sorted=remembered)
        return step(patched, key, memory, moment)


class InFlightNodeClaimsIgnored(ReconcilerBug):
    """Ignores in-flight Machines, so their pods get another one in each pass."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def with_nodes(resource: Resource[Any]) -> dict[Any, Any]:
            actual = view.all(resource).items()
            return {
                obj_key: obj
                for obj_key, obj in actual
                if resource is not NODE_CLAIMS or obj.node_name
            }

        patched: Any = PatchedView(view, all=with_nodes)
        return step(patched, key, memory, moment)


class BatchNeverEnds(ReconcilerBug):
    """Never closes the batch of pending pods."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        del memory
        return step(view, key, None, moment)


class LimitIgnored(ReconcilerBug):
    """Ignores Provisioner limits."""

    reconciler_names: tuple[str, ...] = ("provisioning",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def unlimited(resource: Resource[Any]) -> list[Any]:
            actual = view.sorted(resource)
            if resource is not NODE_POOLS:
                return actual
            return [
                replace(node_pool, spec=replace(node_pool.spec, limits={})) for node_pool in actual
            ]

        replace = msgspec.structs.replace
        patched: Any = PatchedView(view, sorted=unlimited)
        return step(patched, key, memory, moment)


class WatchTrusted(ReconcilerBug):
    """Trusts the cache and never lists a node's pods live."""

    reconciler_names: tuple[str, ...] = ("termination", *DISRUPTION_RECONCILERS)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        def observation(kind: QueryKind, subject: str) -> Observation[Any] | None:
            trusted = Observation(moment, moment.mono)
            return trusted if kind is QueryKind.PODS else view.observation(kind, subject)

        patched: Any = PatchedView(view, observation=observation)
        return step(patched, key, memory, moment)


class ClockTrusted(ReconcilerBug):
    """Decides that a terminating pod is stuck from the wall clock alone."""

    reconciler_names: tuple[str, ...] = ("termination",)

    def step(
        self, step: StepFunction, view: View, key: Any, memory: Any, moment: Moment
    ) -> Step[Any]:
        long_ago = {pod.uid: -1e9 for pod in view.pods_on(key)}
        patched_memory = memory and msgspec.structs.replace(memory, terminating=long_ago)
        return step(view, key, patched_memory, moment)
