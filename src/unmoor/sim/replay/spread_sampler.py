"""Measures the share of workloads that have all their ready pods on one node or in one zone."""

from collections import Counter, defaultdict
from collections.abc import Container, Mapping

from unmoor.drain.workloads.workload_health import Workload
from unmoor.model import kinds, names
from unmoor.runtime.cache.store import Store

TOPOLOGY_KEYS = (names.HOSTNAME, names.ZONE)


class SpreadSampler:
    """Takes that share now, or as a mean over samples.

    ``workload_by_ready_pod`` is kept up to date by the caller, which then calls ``invalidate``.
    """

    def __init__(self, store: Store, workload_by_ready_pod: Mapping[str, Workload]) -> None:
        self._store = store
        self._workload_by_ready_pod = workload_by_ready_pod
        self._last_shares: dict[str, float | None] | None = None
        """The last sample by topology key, until the ready pods change."""
        self._share_sums = dict.fromkeys(TOPOLOGY_KEYS, 0.0)
        self._sample_counts: Counter[str] = Counter()
        self._concentrated_at_start = {
            key: {name for name, count in self._count_domains(key).items() if count == 1}
            for key in TOPOLOGY_KEYS
        }
        """The means leave these workloads out, since the controller did not put them there."""

    def invalidate(self) -> None:
        self._last_shares = None

    def get_single_domain_share(self, key: str, without: Container[str] = ()) -> float | None:
        """Return the share of workloads with several ready pods that have all in one domain."""
        counts = [count for name, count in self._count_domains(key).items() if name not in without]
        return round(counts.count(1) / len(counts), 4) if counts else None

    def _count_domains(self, key: str) -> dict[str, int]:
        """Count the domains of each workload with several ready pods, if all are known."""
        domains: defaultdict[str, list[str]] = defaultdict(list)
        for pod in self._store.all(kinds.PODS).values():
            is_replica = pod.uid in self._workload_by_ready_pod and not pod.is_daemon
            if is_replica and (node := self._store.node(pod.node_name)):
                domain = node.name if key == names.HOSTNAME else node.metadata.labels.get(key, "")
                domains[str(self._workload_by_ready_pod[pod.uid])].append(domain)
        return {
            name: len(set(used)) for name, used in domains.items() if len(used) > 1 and all(used)
        }

    def take_sample(self) -> None:
        """Add the present to the mean shares. Call this at regular intervals."""
        if self._last_shares is None:
            self._last_shares = {
                key: self.get_single_domain_share(key, without=workloads)
                for key, workloads in self._concentrated_at_start.items()
            }
        for key, share in self._last_shares.items():
            if share is not None:
                self._share_sums[key] += share
                self._sample_counts[key] += 1

    def get_mean_single_domain_share(self, key: str) -> float | None:
        """Return the mean of ``get_single_domain_share`` over the samples, for nodes or zones."""
        count = self._sample_counts[key]
        return round(self._share_sums[key] / count, 4) if count else None
