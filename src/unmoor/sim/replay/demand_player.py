"""Scales the workloads of a restored cluster to their recorded replica counts."""

import itertools
from collections import Counter

from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.sim.controllers.deployment import sort_for_deletion
from unmoor.sim.controllers.replay import workload_uid
from unmoor.sim.controllers.statefulset import POD_INDEX, POD_NAME
from unmoor.sim.replay.churn import resize_owners
from unmoor.sim.replay.demand import RecordedDemand, group_pods
from unmoor.sim.replay.world import SYNC_S, Restored


class DemandPlayer:
    """Adds and removes pods as the workloads' controllers would. New pods are copies."""

    def __init__(self, env: Restored, demand: RecordedDemand) -> None:
        """Must be called inside ``async with env``."""
        self._env, self._changes, self._replacer = env, demand.changes, env.successors
        self._revisions = {}
        """The newest restored pod of each of a workload's controllers, the oldest one first."""
        self._members: dict[str, list[str]] = {}
        """By UID: the names of a StatefulSet's desired pods, in the order of their ordinals."""
        for name, pods in group_pods(env.survey.store).items():
            own = (env.ctx.store.all(kinds.PODS)[pod.key] for pod in pods)
            by_age = sorted(own, key=lambda pod: str(pod.metadata.creation_timestamp))
            self._revisions[name] = [*{workload_uid(pod): pod for pod in by_age}.values()]
            if name.kind == kinds.STATEFUL_SETS.kind.lower():
                self._members[workload_uid(by_age[0])] = sorted((p.name for p in pods), key=_order)
        self._bodies = {
            uid: env.server.get(kinds.object_ref(pod))
            for pods in self._revisions.values()
            for pod in pods
            if (uid := workload_uid(pod)) in self._members
        }
        self.events = 0
        """The number of replicas that were added or removed."""

    async def run(self) -> None:
        clock = self._env.clock
        for at_s, changes in itertools.groupby(self._changes, lambda change: change.at_s):
            await clock.sleep(max(at_s - clock.now().mono, 0))
            steps = []
            for change in changes:
                for pod, step in self._split(self._revisions[change.workload], change.replicas):
                    resize_owners(self._env, pod, step)
                    steps.append((pod, step))
            # The meters must know the new sizes first, or scaling to zero counts as an outage.
            await clock.sleep(SYNC_S)
            for pod, step in steps:
                for _ in range(abs(step)):
                    await (self._add(pod) if step > 0 else self._remove(pod))
                    self.events += 1

    def _split(self, revisions: list[Pod], replicas: int) -> list[tuple[Pod, int]]:
        """Return the change of each revision: the newest grows, and the oldest shrinks first."""
        sizes = [self._replacer.replicas[workload_uid(pod)] for pod in revisions]
        if (excess := sum(sizes) - replicas) < 0:
            return [(revisions[-1], -excess)]
        steps = []
        for pod, size in zip(revisions, sizes, strict=True):
            if removed := min(size, excess):
                steps.append((pod, -removed))
                excess -= removed
        return steps

    async def _add(self, template: Pod) -> None:
        if (members := self._members.get(workload_uid(template))) is None:
            await self._replacer.scale_up(template)
            return
        prefix = template.name.rpartition("-")[0]
        ordinal = next(n for n in itertools.count() if f"{prefix}-{n}" not in members)
        members.append(name := f"{prefix}-{ordinal}")
        members.sort(key=_order)
        self._replacer.add_member(await self._build_member(template, name, ordinal))

    async def _remove(self, template: Pod) -> None:
        store, uid = self._env.ctx.store, workload_uid(template)
        if members := self._members.get(uid):
            if pod := store.get(kinds.PODS, members.pop(), template.namespace):
                await self._replacer.scale_down(pod)
            else:
                await self._replacer.drop_missing(template)
        elif not await self._replacer.drop_missing(template):
            pods = store.pods_owned_by(uid)
            active = [p for p in pods if not (p.is_deleting or p.is_terminal or p.is_released)]
            for pod in sort_for_deletion(active, Counter(p.node_name for p in active))[:1]:
                await self._replacer.scale_down(pod)

    async def _build_member(self, template: Pod, name: str, ordinal: int) -> JSON:
        """Return a StatefulSet's pod with this name, and create the claims that it lacks."""
        body = self._bodies[workload_uid(template)]
        own = {POD_NAME: name, POD_INDEX: str(ordinal)}
        labels = {k: own.get(k, v) for k, v in body["metadata"].get("labels", {}).items()}
        volumes = []
        for volume in body["spec"].get("volumes", ()):
            claim = volume.get("persistentVolumeClaim", {}).get("claimName", "")
            if claim.endswith(f"-{template.name}"):
                renamed = claim.removesuffix(template.name) + name
                await self._copy_claim(template.namespace, claim, renamed)
                volumes.append(volume | {"persistentVolumeClaim": {"claimName": renamed}})
            else:
                volumes.append(volume)
        meta = body["metadata"] | {"name": name, "uid": f"{template.uid}/{name}", "labels": labels}
        return {"metadata": meta, "spec": body["spec"] | ({"volumes": volumes} if volumes else {})}

    async def _copy_claim(self, namespace: str, original: str, name: str) -> None:
        """A claim that an earlier scale-down left is used again, as in Kubernetes."""
        server = self._env.server
        source, ref = (kinds.PVCS.ref(claim, namespace) for claim in (original, name))
        if server.has(source) and not server.has(ref):
            spec = {
                k: v for k, v in server.get(source).get("spec", {}).items() if k != "volumeName"
            }
            # A claim from a dump may lack fields that the API server requires.
            required = {
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}},
            }
            await self._env.ctx.create(ref, {"metadata": {"name": name}, "spec": required | spec})


def _order(name: str) -> tuple[int, str]:
    return len(name), name
