"""Generated clusters match their profile, are deterministic and are valid."""

import hashlib
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping
from functools import cache
from itertools import combinations

import msgspec
import pytest

from tests.support.sim.cluster_statistics import count_features, representative_pods
from tests.support.sim.generated_clusters import (
    decode_objects,
    generate,
    leaves,
    pods_by_node,
    raw_objects,
)
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.pods import requests
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.snapshot.state_node import NodeSources, build_state_node
from unmoor.model import kinds, names, resources
from unmoor.model.core import label_selector
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodAffinityTerm
from unmoor.model.karpenter.node_pool import node_requirements, validate
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.sim.clusters.objects import as_list
from unmoor.sim.clusters.profile import (
    NODE_FEATURES,
    PREREQUISITES,
    REALISTIC,
    ClusterFeature,
    ClusterProfile,
    hard_profile,
)
from unmoor.sim.fixtures import Manifest

OFFERED = (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
SHARE = 0.3
SEEDS = range(30)
HASH_SCRIPT = """
import hashlib, msgspec
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.sim.clusters.generator import generate
from unmoor.sim.clusters.profile import ClusterProfile, hard_profile
for profile in (hard_profile(7), ClusterProfile(nodes=10, seed=3)):
    bodies = [body for _, body in generate(profile, ec2_types())]
    print(hashlib.sha256(msgspec.json.encode(bodies)).hexdigest())
"""


@pytest.mark.parametrize("hash_seed", ["0", "17"])
def test_same_seed_same_bytes_in_every_process(hash_seed: str) -> None:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    process = subprocess.run(
        [sys.executable, "-c", HASH_SCRIPT],
        env=environment,
        check=True,
        capture_output=True,
        text=True,
    )

    here = [
        hashlib.sha256(msgspec.json.encode([body for _, body in generate(profile)])).hexdigest()
        for profile in (hard_profile(7), ClusterProfile(nodes=10, seed=3))
    ]
    assert process.stdout.split() == here
    assert generate(hard_profile(7)) != generate(hard_profile(8))


def single_feature_profile(feature: ClusterFeature, seed: int) -> ClusterProfile:
    shares = {feature: SHARE}
    if feature in PREREQUISITES:
        shares[PREREQUISITES[feature]] = SHARE
    return ClusterProfile(seed=seed, nodes=12, pods=60, shares=shares, pending=0.3, replicas=6)


@pytest.mark.parametrize("feature", ClusterFeature)
@pytest.mark.parametrize("seed", range(2))
def test_feature_count_matches_its_share(feature: ClusterFeature, seed: int) -> None:
    profile = single_feature_profile(feature, seed)
    objects = generate(profile)

    total = len(raw_objects(objects, "Node" if feature in NODE_FEATURES else "Pod"))
    if feature not in NODE_FEATURES:
        total = len(representative_pods(raw_objects(objects, "Pod")))
    assert count_features(objects)[feature] == profile.feature_count(feature, total) > 0


def test_node_and_pod_counts_match_the_profile() -> None:
    for profile in (
        ClusterProfile(nodes=7, pods=90),
        ClusterProfile(nodes=11),
        ClusterProfile(pods=50),
        *map(hard_profile, range(20)),
    ):
        objects = generate(profile)
        pods = [pod for pod in decode_objects(objects, kinds.PODS) if not pod.is_daemon]
        assert not profile.nodes or len(raw_objects(objects, "Node")) == profile.nodes
        assert not profile.pods or len(pods) == profile.pods


@pytest.mark.parametrize(
    "profile",
    [ClusterProfile(nodes=60), ClusterProfile(pods=300), ClusterProfile(nodes=20, pods=300)],
)
def test_a_cluster_is_half_full(profile: ClusterProfile) -> None:
    objects = generate(profile)
    pods = [pod for pod in decode_objects(objects, kinds.PODS) if not pod.is_daemon]
    used = resources.total(requests.pod_requests(pod) for pod in pods)
    allocatable = resources.total(
        resources.parse_resources(node.status.allocatable)
        for node in decode_objects(objects, kinds.NODES)
    )

    assert 0.4 < max(used[name] / allocatable[name] for name in ("cpu", "memory")) < 0.62
    assert sum(not pod.node_name for pod in pods) < len(pods) / 20


def test_realistic_shares_hold_together() -> None:
    profile = ClusterProfile(nodes=100, pods=1500, seed=2)
    objects = generate(profile)
    counts = count_features(objects)

    apps, nodes = (
        len(representative_pods(raw_objects(objects, "Pod"))),
        len(raw_objects(objects, "Node")),
    )
    for feature in REALISTIC:
        assert counts[feature] >= profile.feature_count(
            feature, nodes if feature in NODE_FEATURES else apps
        ), feature
    assert counts[ClusterFeature.ANTI_AFFINITY] == profile.feature_count(
        ClusterFeature.ANTI_AFFINITY, apps
    )


def test_adding_a_feature_changes_no_other_draw() -> None:
    base = ClusterProfile(nodes=12, pods=80, shares={ClusterFeature.ZONE_SPREAD: 0.3}, seed=5)
    both = {ClusterFeature.ZONE_SPREAD: 0.3, ClusterFeature.PRIORITY: 0.3}
    priority_fields = {"priority", "priorityClassName", "preemptionPolicy"}

    def stripped(objects: tuple[Manifest, ...]) -> list[tuple[str, JSON]]:
        return [
            (
                str(ref),
                {key: value for key, value in body["spec"].items() if key not in priority_fields},
            )
            for ref, body in objects
            if ref.kind in {"Node", "Pod", "Machine"}
        ]

    with_priority = generate(msgspec.structs.replace(base, shares=both))
    assert stripped(generate(base)) == stripped(with_priority)
    assert generate(base) != with_priority


# Validity.


@cache
def clusters() -> list[tuple[Manifest, ...]]:
    return [
        *(generate(hard_profile(seed)) for seed in SEEDS),
        generate(ClusterProfile(nodes=40, pods=500, seed=1)),
    ]


def free_resources(node: Node, pods: list[Pod]) -> Mapping[str, int]:
    state_node = build_state_node(
        NodeSources(node=node, node_claim=None, pods=tuple(pods)), ()
    ).state_node
    return ExistingNode(state_node, View.from_objects()).free


def test_bound_pods_fit() -> None:
    bound = 0
    for objects in clusters():
        nodes = {node.name: node for node in decode_objects(objects, kinds.NODES)}
        for name, pods in pods_by_node(objects).items():
            node = nodes[name]
            assert not resources.shortfall({}, free_resources(node, pods))
            for pod in pods:
                failures = filters.filter_daemon_pod(pod, node)
                assert not [failure for failure in failures if not pod.is_daemon], (
                    pod.name,
                    failures,
                )
                bound += not pod.is_daemon
            assert not any(ports_collide(first, second) for first, second in combinations(pods, 2))
    assert bound > 600


def ports_collide(first: Pod, second: Pod) -> bool:
    def ports(pod: Pod) -> set[tuple[int, str, str]]:
        return {
            (port.host_port, port.protocol or "TCP", port.host_ip)
            for container in pod.spec.containers
            for port in container.ports
            if port.host_port
        }

    return any(
        a[:2] == b[:2] and (a[2] == b[2] or "" in {a[2], b[2]})
        for a in ports(first)
        for b in ports(second)
    )


def test_bound_pods_satisfy_anti_affinity() -> None:
    """Checks only same-namespace terms, which are the majority."""
    checked = 0
    for objects in clusters():
        nodes = {node.name: node.metadata.labels for node in decode_objects(objects, kinds.NODES)}
        running = [pod for pod in decode_objects(objects, kinds.PODS) if pod.node_name]
        for pod in running:
            for term in simple_anti_affinity_terms(pod):
                here = nodes[pod.node_name][term.topology_key]
                same_domain = [
                    other
                    for other in running
                    if nodes[other.node_name][term.topology_key] == here and other is not pod
                ]
                assert not [
                    other.name for other in same_domain if is_selected(other, term, pod.namespace)
                ]
                checked += 1
    assert checked > 50


def simple_anti_affinity_terms(pod: Pod) -> list[PodAffinityTerm]:
    affinity = pod.spec.affinity
    anti_affinity = affinity.pod_anti_affinity if affinity is not None else None
    return [
        term
        for term in (anti_affinity.required if anti_affinity is not None else ())
        if not (term.namespaces or term.namespace_selector or term.mismatch_label_keys)
    ]


def is_selected(other: Pod, term: PodAffinityTerm, namespace: str) -> bool:
    return other.namespace == namespace and label_selector.matches(
        term.label_selector, other.metadata.labels
    )


def test_volumes_can_be_reached_and_attached() -> None:
    checked = 0
    for objects in clusters():
        nodes = {node.name: node for node in decode_objects(objects, kinds.NODES)}
        claims = {claim.key: claim for claim in decode_objects(objects, kinds.PVCS)}
        volumes = {volume.name: volume for volume in decode_objects(objects, kinds.VOLUMES)}
        volume_limits = {
            csi_node.name: csi_node.spec.drivers[0].allocatable
            for csi_node in decode_objects(objects, kinds.CSI_NODES)
        }
        for name, pods in pods_by_node(objects).items():
            used = [
                claims[pod.namespace, claim_name] for pod in pods for claim_name in claim_names(pod)
            ]
            for claim in used:
                affinity = volumes[claim.spec.volume_name].spec.node_affinity
                assert affinity is not None
                assert affinity.required is not None
                assert affinity.required.matches(nodes[name].metadata.labels, name)
                checked += 1
            allowed = volume_limits[name]
            assert allowed is not None
            assert len(used) <= (allowed.count or 0)
    assert checked > 50


def claim_names(pod: Pod) -> list[str]:
    claims = []
    for volume in pod.spec.volumes:
        if volume.persistent_volume_claim is not None:
            claims.append(volume.persistent_volume_claim.claim_name)
        elif volume.ephemeral is not None:
            claims.append(f"{pod.name}-{volume.name}")
    return claims


def test_gated_pods_are_pending_and_unready_nodes_run_only_daemons() -> None:
    for objects in clusters():
        unready = {
            node.name
            for node in decode_objects(objects, kinds.NODES)
            if node.is_cordoned or not node.is_ready
        }
        for pod in decode_objects(objects, kinds.PODS):
            assert not (pod.node_name and pod.is_gated)
            assert pod.node_name not in unready or pod.is_daemon
            assert (pod.status.phase == "Running") == bool(pod.node_name)
            assert pod.is_unschedulable == (not pod.node_name and not pod.is_gated)


def test_managed_and_unmanaged_nodes() -> None:
    objects = generate(
        ClusterProfile(
            nodes=30,
            pods=100,
            shares={ClusterFeature.UNMANAGED: 0.2, ClusterFeature.NO_NODE_CLAIM: 0.2},
        )
    )
    node_claims = {item.node_name: item for item in decode_objects(objects, kinds.MACHINES)}
    nodes = decode_objects(objects, kinds.NODES)
    managed_by = Counter(
        node_claims[node.name].managed_by if node.name in node_claims else None for node in nodes
    )

    assert managed_by == {"sim": 18, "": 6, None: 6}
    for node in nodes:
        node_claim = node_claims.get(node.name)
        assert (node_claim.provider_id if node_claim else "") == node.provider_id
        assert bool(node.node_pool_name) == (node_claim is not None)
        if node_claim is not None:
            assert node.metadata.is_owned_by(node_claim.uid)
            assert names.TERMINATION_FINALIZER in node.metadata.finalizers


def test_nodes_match_their_node_pool_and_an_offering() -> None:
    offered = {
        (instance_type.name, offering.zone, offering.capacity_type)
        for instance_type in ec2_types()
        for offering in instance_type.offerings
    }
    for objects in clusters():
        node_pools = {
            node_pool.name: node_pool for node_pool in decode_objects(objects, kinds.PROVISIONERS)
        }
        assert all(validate(node_pool) == () for node_pool in node_pools.values())
        node_claims = {
            node_claim.node_name: node_claim
            for node_claim in decode_objects(objects, kinds.MACHINES)
        }
        for node in decode_objects(objects, kinds.NODES):
            labels = node.metadata.labels
            assert tuple(labels[key] for key in OFFERED) in offered
            if node.name in node_claims:
                node_claim_requirements = Requirements.from_api(
                    node_claims[node.name].spec.requirements
                )
                assert node_requirements(node_pools[node.node_pool_name]).allows(labels)
                assert node_claim_requirements.allows(labels)


def test_every_owner_exists_and_pods_precede_their_owners() -> None:
    for objects in clusters():
        index_by_uid = {body["metadata"]["uid"]: number for number, (_, body) in enumerate(objects)}
        assert len(index_by_uid) == len(objects)
        for number, (ref, body) in enumerate(objects):
            for owner in body["metadata"].get("ownerReferences", ()):
                precedes_owner = ref.kind in {"Pod", "PersistentVolumeClaim"}
                assert (index_by_uid[owner["uid"]] > number) is precedes_owner, str(ref)


# Decoding into the model.

OMITTED_DEFAULTS = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
"""Struct defaults are omitted when encoding."""
DECODED_FIELDS = (
    "affinity",
    "topologySpreadConstraints",
    "tolerations",
    "nodeSelector",
    "schedulingGates",
    "overhead",
    "resources",
    "priority",
    "priorityClassName",
    "nodeName",
)


def test_model_decodes_all_scheduling_fields() -> None:
    for objects in clusters():
        for body, pod in zip(
            raw_objects(objects, "Pod"), decode_objects(objects, kinds.PODS), strict=True
        ):
            kept = leaves(msgspec.to_builtins(pod.spec))
            expected = {
                field: body["spec"][field] for field in DECODED_FIELDS if field in body["spec"]
            }
            lost = {path: value for path, value in leaves(expected).items() if path not in kept}
            assert not [
                path for path, value in lost.items() if OMITTED_DEFAULTS.get(path[-1]) != value
            ]
            assert all(
                kept[path] == value for path, value in leaves(expected).items() if path in kept
            )
            for container, parsed in zip(
                body["spec"]["containers"], pod.spec.containers, strict=True
            ):
                requirements = container.get("resources", {})
                assert parsed.resources.requests == requirements.get("requests", {})
                assert parsed.resources.limits == requirements.get("limits", {})
                assert len(parsed.ports) == len(container.get("ports", ()))


def test_everything_decodes() -> None:
    for objects in clusters():
        for kind in {ref.kind for ref, _ in objects} & kinds.KINDS.keys():
            assert len(decode_objects(objects, kinds.KINDS[kind])) == len(
                raw_objects(objects, kind)
            )


def test_as_list_contains_every_object() -> None:
    objects = generate(hard_profile(1))

    assert as_list(objects)["items"] == [body for _, body in objects]
