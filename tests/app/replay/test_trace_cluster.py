"""The cluster at the start of a trace."""

import pytest

from unmoor.app.cli.source_options import SourceOptions, read_prices
from unmoor.app.replay.trace_cluster import provision
from unmoor.app.snapshot import loader
from unmoor.engine.pods.requests import pod_requests
from unmoor.model import kinds, names
from unmoor.sim import virtual_time
from unmoor.sim.traces.generator import generate_trace


@pytest.mark.slow
def test_quiet_starts_with_old_pods_and_current_requests_in_every_zone():
    trace = generate_trace("quiet", 1, 0, deployments=30)
    inventory = loader.SnapshotOptions(keeps_raw=True).inventory(lambda _: None)

    virtual_time.run(provision(trace, 1, inventory))

    snapshot = loader.assemble(inventory, read_prices(SourceOptions()))
    assert snapshot.is_beside
    view, now = snapshot.store, snapshot.moment.wall
    assert len({node.metadata.labels[names.ZONE] for node in view.sorted(kinds.NODES)}) == 3
    pods = [pod for pod in view.sorted(kinds.PODS) if not pod.is_daemon_or_static]
    assert sum((now - pod.created_at).days >= 14 for pod in pods) > len(pods) / 2
    assert all(view.node(pod.node_name).created_at <= pod.status.start_time for pod in pods)
    for workload in trace.workloads:
        own = [pod for pod in pods if pod.metadata.labels["app"] == workload.name]
        requests = [pod_requests(pod)["cpu"] for pod in own]
        assert requests == [workload.size.cpu_milli] * workload.replicas
        assert {(now - pod.created_at).days == 0 for pod in own} == {bool(workload.earlier_size)}
