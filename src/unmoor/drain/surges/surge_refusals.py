"""Finds what rules out a pod's surge, whether or not one is requested.

A surge runs a second pod on another node, and removes the label ``pod-template-hash`` from the old
one. It is refused if the workload cannot have that second pod, or if something relies on the label.
"""

from collections.abc import Iterator

from unmoor.drain import pods
from unmoor.drain.facts import pinned_pods
from unmoor.drain.surges import surge
from unmoor.drain.workloads.deployments import get_deployment
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.label_selector import LabelSelector, check_selector
from unmoor.model.core.network import NetworkPolicy
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.state.snapshot import View

NOT_READY = "it is not ready"
_SHARED_ACCESS_MODES = frozenset({"ReadWriteMany", "ReadOnlyMany"})


def find_refusal(view: View, pod: Pod) -> str | None:
    """Return why the pod cannot surge, whether or not it is asked to."""
    return next(list_refusals(view, pod), None)


def list_refusals(view: View, pod: Pod) -> Iterator[str]:
    kind, name = pods.get_top_owner(view, pod)
    if kind != kinds.DEPLOYMENTS.kind:
        owner = "no controller" if pod.is_unmanaged else f"{kind} {name}"
        yield f"only the pods of a Deployment can surge, and it belongs to {owner}"
    if names.POD_TEMPLATE_HASH not in pod.metadata.labels:
        yield f"it lacks the label {names.POD_TEMPLATE_HASH}, by which a surge releases it"
    if not pod.is_ready:
        yield NOT_READY
    if pods.tolerates_cordon(pod):
        yield "it tolerates the cordon, so its replacement may start on the same node"
    if pinned_pods.is_pinned(view, pod):
        yield "it can run only on this node"
    yield from filter(None, (_explain_volume(view, pod, volume) for volume in pod.spec.volumes))
    for claim in filter(None, (c.resource_claim_name for c in pod.spec.resource_claims)):
        yield f"its replacement could not use ResourceClaim {claim} on another node"
    if not view.identity.awaits_surge_kinds:
        yield from _list_deployment_refusals(view, pod, name)


def _list_deployment_refusals(view: View, pod: Pod, name: str) -> Iterator[str]:
    if (deployment := get_deployment(view, pod)) is None:
        yield f"Deployment {name} was not found"
        return
    if deployment.spec.paused:
        yield f"Deployment {name} is paused"
    if not deployment.spec.desired:
        yield f"Deployment {name} is scaled to zero"
    yield from list_conflicts(view, pod, deployment)


def list_conflicts(view: View, pod: Pod, deployment: Deployment) -> Iterator[str]:
    """Yield the refusals that also end a surge which is under way."""
    if not deployment.spec.max_surge:
        name = "/".join(deployment.key)
        yield f"Deployment {name} forbids a second pod with the strategy Recreate or maxSurge: 0"
    for subject in _list_selecting_hash(view, pod):
        yield f"{subject} selects it by {names.POD_TEMPLATE_HASH}, which a surge removes"
    labels = get_released_labels(pod) | {names.SURGING: names.SURGED_BY_COMMAND}
    own = surge.find_adopter(view, pod) if pod.is_released else get_owner(view, pod)
    for other in view.owners_without_template_hash(pod.namespace):
        if other is not own and _selects(other.spec.selector, labels):
            yield (
                f"{type(other).__name__} {'/'.join(other.key)} selects it too, and could adopt and "
                "delete it if its surge is undone; narrow that selector"
            )


def get_released_labels(pod: Pod) -> dict[str, str]:
    return {k: v for k, v in pod.metadata.labels.items() if k != names.POD_TEMPLATE_HASH}


def _selects(selector: LabelSelector | None, labels: dict[str, str]) -> bool:
    return selector is not None and not check_selector(selector) and selector.matches(labels)


def _explain_volume(view: View, pod: Pod, volume: Volume) -> str | None:
    if (source := volume.persistent_volume_claim) is not None:
        claim = view.get(kinds.PVCS, source.claim_name, pod.namespace)
        if claim is None or _SHARED_ACCESS_MODES.isdisjoint(claim.spec.access_modes):
            return f"PersistentVolumeClaim {source.claim_name} cannot be used on two nodes at once"
    disks = (volume.aws_elastic_block_store, volume.gce_persistent_disk, volume.azure_disk)
    has_disk = any((*disks, volume.cinder, volume.portworx_volume, volume.iscsi, volume.rbd))
    return f"its volume {volume.name} cannot be used on two nodes at once" if has_disk else None


def _list_selecting_hash(view: View, pod: Pod) -> Iterator[str]:
    """Yield the objects whose selectors treat the pod differently without its hash label."""
    released = get_released_labels(pod)
    recorded = pod.metadata.annotations.get(names.SURGE_HASH)
    owned = ({names.POD_TEMPLATE_HASH: recorded} if recorded else {}) | pod.metadata.labels

    def differs(selector: LabelSelector | None) -> bool:
        return _selects(selector, owned) != _selects(selector, released)

    for pdb in _list_pdbs_using_hash(view, pod.namespace):
        if differs(pdb.spec.selector):
            yield f"PDB {'/'.join(pdb.key)}"
    for obj in view.selecting_by_template_hash():
        # The peers of a NetworkPolicy may be in any namespace.
        is_in_scope = obj.namespace == pod.namespace or isinstance(obj, NetworkPolicy)
        if is_in_scope and any(map(differs, obj.selectors)):
            yield f"{type(obj).__name__} {'/'.join(obj.key)}"


@memoize(kinds.PDBS)
def _list_pdbs_using_hash(view: View, namespace: str) -> list[PodDisruptionBudget]:
    return [
        pdb
        for pdb in view.pdbs_in(namespace)
        if pdb.spec.selector and pdb.spec.selector.uses(names.POD_TEMPLATE_HASH)
    ]
