"""Pod signatures: what other pods' constraints can observe of a pod.

A signature is the namespace, labels, required anti-affinity and terminating state. Pods with the
same signature are counted together.
"""

from collections.abc import Hashable

import msgspec

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.affinity_terms import AffinityTerm, content_key
from unmoor.engine.pods.pod_info import required_anti_affinity
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


class PodSignature(msgspec.Struct, frozen=True, gc=False):
    """An interned signature; ``sample`` is one pod that has it."""

    number: int
    sample: Pod
    anti_affinity: tuple[AffinityTerm, ...]
    anti_affinity_keys: tuple[Hashable, ...] = ()
    """The ``content`` of each term."""


class PodSignatures:
    """Interns signatures. All views passed to it must have the same Namespaces."""

    def __init__(self) -> None:
        self.all: list[PodSignature] = []
        """The signatures, indexed by ``number``."""
        self.pods: list[Pod] = []
        """The pods are kept alive so that the ids of their labels and affinity are not reused."""
        self._by_content: dict[Hashable, PodSignature] = {}
        self._by_identity: dict[Hashable, PodSignature] = {}
        self._by_node: dict[str, tuple[tuple[Pod, ...], list[int]]] = {}

    def for_pod(self, pod: Pod, view: View) -> PodSignature:
        meta, affinity = pod.metadata, pod.spec.affinity
        identity = (meta.namespace, id(meta.labels), id(affinity), meta.deletion_timestamp is None)
        signature = self._by_identity.get(identity)
        if signature is None:
            anti = affinity.pod_anti_affinity if affinity is not None else None
            terms_key = content_key(anti.required) if anti is not None and anti.required else b""
            content = (pod.namespace, content_key(meta.labels), terms_key, pod.is_deleting)
            signature = self._by_content.get(content)
            if signature is None:
                terms = required_anti_affinity(pod, view)
                signature = PodSignature(len(self.all), pod, terms, tuple(t.content for t in terms))
                self.all.append(signature)
                self._by_content[content] = signature
            self.pods.append(pod)
            self._by_identity[identity] = signature
        return signature

    def for_node(self, state_node: StateNode, view: View) -> list[int]:
        """Return the signature id of each pod on the node."""
        cached = self._by_node.get(state_node.name)
        if cached is None or cached[0] is not state_node.pods:
            numbers = [self.for_pod(pod, view).number for pod in state_node.pods]
            cached = self._by_node[state_node.name] = (state_node.pods, numbers)
        return cached[1]
