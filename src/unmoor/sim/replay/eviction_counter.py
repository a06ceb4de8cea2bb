"""Counts the pods that controllers remove, by the same rule for unmoor and for Karpenter."""

from collections import Counter
from collections.abc import Container, Mapping

from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.controller import Key

MAX_LISTED = 20_000
"""The most commands, violations and later pods that a report lists. Its counts have no limit."""


def get_removed_pod(view: View, call: ApiCall) -> Pod | None:
    """Return the pod that a call has just evicted or deleted, before the view has seen that."""
    if call.ref.kind != "Pod" or not (call.verb == "delete" or call.subresource == "eviction"):
        return None
    pod = view.get(kinds.PODS, call.ref.name, call.ref.namespace)
    return None if pod is None or pod.is_deleting or pod.is_daemon_or_static else pod


class EvictionCounter:
    """A pod and its replacements count as the same pod. DaemonSet and static pods do not count."""

    def __init__(self, view: View, origins: Mapping[Key, Key]) -> None:
        """``origins`` maps each replacement pod to the original pod."""
        self._view, self._origins = view, origins
        self._restored = set(view.all(kinds.PODS))
        self._counted_uids: set[str] = set()
        self._by_origin: Counter[Key] = Counter()
        self.total = self.max_per_pod = self.bare_pods = 0
        self.pods: set[Key] = set()
        """The original pods. All restored ones are kept, since ``--expect`` may name them."""

    def after_call(self, call: ApiCall) -> None:
        """Call this after each successful API call of a controller."""
        pod = get_removed_pod(self._view, call)
        if pod is None or pod.uid in self._counted_uids:
            return
        self._counted_uids.add(pod.uid)
        origin = self._origins.get(pod.key, pod.key)
        self._by_origin[origin] += 1
        self.total += 1
        self.bare_pods += pod.metadata.controller is None and not pod.is_released
        self.max_per_pod = max(self.max_per_pod, self._by_origin[origin])
        if origin in self._restored or len(self.pods) < MAX_LISTED:
            self.pods.add(origin)

    def prune(self, uids: set[str], origins: Container[Key]) -> None:
        """Forget all pods but those with these UIDs or origins."""
        self._counted_uids &= uids
        self._by_origin = Counter({k: n for k, n in self._by_origin.items() if k in origins})
