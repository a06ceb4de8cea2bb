"""Finds the pods that share a ReadWriteOnce volume, which works only while they are on one node.

kube-scheduler does not keep such pods together, so after a drain one of them may never start. And
no new pod can attach the volume while an old one still runs, so none can wait for another.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from unmoor.drain.workloads.workload_health.replicas import Workload, is_serving
from unmoor.model import kinds, names
from unmoor.model.core.label_selector import check_selector
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


class SharedVolume(NamedTuple):
    """The name of a PersistentVolumeClaim, and the pods on one node that use it."""

    claim: str
    pods: Sequence[Pod]

    @property
    def moves_together(self) -> bool:
        """Whether a required pod affinity makes all pods follow one of them."""
        return any(all(p is first or _follows(p, first) for p in self.pods) for first in self.pods)


def list_shared_volumes(view: View, node_name: str) -> Iterator[SharedVolume]:
    with_claims = view.pods_with_claims_on(node_name)
    sources = [volume.persistent_volume_claim for pod in with_claims for volume in pod.spec.volumes]
    claim_names = [source.claim_name for source in sources if source]
    if len(set(claim_names)) == len(claim_names):
        return  # This is the usual case, and needs no lookup of the claims.
    users: dict[tuple[str, str], list[Pod]] = {}
    for pod in with_claims:
        if not (pod.is_deleting or pod.is_terminal or pod.is_daemon_or_static or pod.is_unmanaged):
            for claim in list_single_node_claims(view, pod):
                users.setdefault((pod.namespace, claim), []).append(pod)
    for (_, claim), pods in users.items():
        if len(pods) > 1 and not _works_elsewhere(view, claim, pods):
            yield SharedVolume(claim, pods)


def _works_elsewhere(view: View, claim: str, pods: Sequence[Pod]) -> bool:
    """Some file systems ignore the access mode, which shows if replicas serve on two nodes."""
    owners = dict.fromkeys((pod.metadata.controller or pod).uid for pod in pods if pod.is_ready)
    siblings = (other for uid in owners for other in view.pods_owned_by(uid))
    elsewhere = (p for p in siblings if p.node_name != pods[0].node_name and is_serving(view, p))
    return any(claim in list_single_node_claims(view, other) for other in elsewhere)


def list_single_node_claims(view: View, pod: Pod) -> list[str]:
    sources = filter(None, (volume.persistent_volume_claim for volume in pod.spec.volumes))
    claims = filter(None, (view.get(kinds.PVCS, s.claim_name, pod.namespace) for s in sources))
    return sorted({c.name for c in claims if set(c.spec.access_modes) == {"ReadWriteOnce"}})


def find_claim_of_all_replicas(view: View, pod: Pod, workload: Workload) -> str | None:
    """Name a claim for which no other replica can start elsewhere while the pod runs.

    Terminating pods count, since a StatefulSet has no other pod in their place.
    """
    for claim in list_single_node_claims(view, pod):
        pods = (p for uid in workload.controller_uids for p in view.pods_owned_by(uid))
        others = [other for other in pods if other.uid != pod.uid and not other.is_terminal]
        is_shared = others and all(claim in list_single_node_claims(view, p) for p in others)
        if is_shared and all(p.node_name == pod.node_name or not p.is_ready for p in others):
            return claim
    return None


def _follows(pod: Pod, other: Pod) -> bool:
    affinity = pod.spec.affinity.pod_affinity if pod.spec.affinity else None
    terms = affinity.required if affinity else ()
    selectors = (term.label_selector for term in terms if term.topology_key == names.HOSTNAME)
    return any(s and not check_selector(s) and s.matches(other.metadata.labels) for s in selectors)
