"""An unmodified kubectl behaves the same on the simulated cluster as on a real one.

Every subcommand is in one of three lists: ``IDENTICAL`` (same output on both clusters),
``UNSUPPORTED`` (the simulated cluster returns a clear error) or ``LOCAL`` (needs no cluster).
"""

import asyncio
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.support.controlplane import ControlPlane
from tests.support.e2e import kubectl, kubectl_clusters
from tests.support.e2e.kubectl_clusters import Script
from tests.support.e2e.kubectl_scripts import (
    discovery,
    objects,
    operating,
    passive_kinds,
    reading,
    writing,
)
from tests.support.real_time import eventually
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import INSTANCES
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS

pytestmark = pytest.mark.e2e

IDENTICAL: dict[str, tuple[Script, ...]] = {
    "annotate": (writing.annotate,),
    "api-resources": (discovery.api_resources,),
    "api-versions": (discovery.api_versions,),
    "apply": (writing.apply, writing.apply_server_side),
    "auth": (discovery.cluster_queries,),
    "cluster-info": (discovery.cluster_queries,),
    "cordon": (operating.cordon,),
    "create": (
        writing.create,
        writing.create_storage,
        writing.create_custom,
        passive_kinds.create_stored,
    ),
    "delete": (writing.delete, writing.delete_pods, writing.delete_cascade),
    "describe": (reading.describe,),
    "diff": (writing.diff,),
    "drain": (operating.drain,),
    "edit": (writing.edit,),
    "events": (reading.events,),
    "expose": (passive_kinds.expose,),
    "explain": (discovery.explain,),
    "get": (reading.get, reading.get_watch, reading.get_workloads),
    "label": (writing.label,),
    "patch": (writing.patch,),
    "proxy": (discovery.proxy,),
    "replace": (writing.replace,),
    "rollout": (operating.rollout, operating.rollout_pause, operating.rollout_of_sets),
    "run": (writing.run,),
    "scale": (operating.scale,),
    "set": (operating.set_,),
    "taint": (operating.taint,),
    "top": (discovery.cluster_queries,),
    "uncordon": (operating.cordon,),
    "version": (discovery.cluster_queries,),
    "wait": (reading.wait,),
}
CONTAINERS = "containers do not run in a simulated cluster"
UNSUPPORTED = {
    "attach one": f"attach is not supported: {CONTAINERS}",
    "autoscale deployment web --max=3 --cpu=50%": "use kubectl scale",
    "certificate approve one": "doesn't have a resource type",
    "cluster-info dump": "replicationcontrollers are not supported in a simulated cluster",
    "cp one:/etc/hosts hosts": f"exec is not supported: {CONTAINERS}",
    "cp kubeconfig one:/tmp/kubeconfig": f"exec is not supported: {CONTAINERS}",
    "create cronjob one --image=img:1 --schedule='* * * * *'": "cronjobs are not supported",
    "create token default": "tokens are not supported",
    "debug one --image=img:1": f"ephemeral containers are not supported: {CONTAINERS}",
    "exec one -- ls": f"exec is not supported: {CONTAINERS}",
    "get --raw /apis/metrics.k8s.io/v1beta1/nodes": "the metrics API is not supported",
    "logs one": f"logs are not supported: {CONTAINERS}",
    "logs deployment/web": f"logs are not supported: {CONTAINERS}",
    "port-forward one 8080:80": f"port-forward is not supported: {CONTAINERS}",
    "top nodes": "Metrics API not available",
}
LOCAL = {"completion", "config", "kuberc", "kustomize", "plugin"}

SCRIPTS = tuple(dict.fromkeys(script for scripts in IDENTICAL.values() for script in scripts))


def _is_served(plane: ControlPlane, kind: str) -> bool:
    return plane.kubectl("get", kind, check=False).returncode == 0


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with ControlPlane(directory=tmp_path_factory.mktemp("plane")) as started:
        started.create(*all_crds())
        started.wait_for_crds()
        for definition in all_crds():
            name = definition["metadata"]["name"]
            eventually(f"served {name}", partial(_is_served, started, name))
        yield started


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
async def test_output_matches_real_cluster(
    script: Script, plane: ControlPlane, tmp_path: Path
) -> None:
    name = script.__name__.strip("_").replace("_", "-")
    async with asyncio.TaskGroup() as tasks:
        embedded = tasks.create_task(
            kubectl_clusters.run_script(kubectl_clusters.embedded_cluster(tmp_path, name), script)
        )
        real = tasks.create_task(
            kubectl_clusters.run_script(
                kubectl_clusters.real_cluster(plane, tmp_path, name), script
            )
        )

    diff = kubectl.diff_results(embedded.result(), real.result())
    assert not diff, diff
    covered_verbs = {verb for verb, scripts in IDENTICAL.items() if script in scripts}
    assert covered_verbs <= {result.verb for result in embedded.result()}


async def test_unsupported_commands_fail_with_clear_error(tmp_path: Path) -> None:
    async with kubectl_clusters.embedded_cluster(tmp_path, "refused") as k:
        await objects.create_ready_nodes(k, "node-refused")
        manifests = (objects.fast_pod("one"), objects.workload("Deployment", "web", replicas=1))
        await k.run("create -f -", stdin=objects.to_documents(*manifests))
        await k.run("wait pod/one --for=condition=Ready --timeout=20s")
        await objects.wait_for_count(k, "deployment web", "availableReplicas", 1)
        results = {line: await k.run(line) for line in UNSUPPORTED}

    assert [line for line, result in results.items() if result.code == 0] == []
    unexpected = {
        line: result.err for line, result in results.items() if UNSUPPORTED[line] not in result.err
    }
    assert unexpected == {}


async def test_every_subcommand_is_classified(plane: ControlPlane) -> None:
    help_text = plane.kubectl("--help").stdout
    commands, _, _ = help_text.partition("\nUsage:")
    verbs = set(re.findall(r"^  ([a-z-]+) {2,}\S", commands, re.MULTILINE))

    assert len(verbs) > 40, help_text
    assert verbs - LOCAL - {line.split()[0] for line in UNSUPPORTED} - IDENTICAL.keys() == set()


def test_explain_covers_every_served_kind() -> None:
    explained = {name.partition(".")[0] for name in discovery.EXPLAINED}

    assert {resource.plural for resource in SERVED_KINDS.values()} - explained == {INSTANCES.plural}
