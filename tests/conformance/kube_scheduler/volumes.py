"""Conformance cases for volumes. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import (
    HOSTNAME,
    ZONE,
    as_terminal,
    as_terminating,
    attachment,
    claim,
    csi_node,
    expression,
    mounts,
    node,
    pod,
    storage_class,
    volume,
)
from unmoor.model.core.meta import JSON

VOLUME_AFFINITY = "didn't match PersistentVolume's node affinity"
COUNT = "exceed max volume count"
NO_ZONE = "no available volume zone"
NONE_FREE = "didn't find available persistent volumes to bind"


def _zones() -> list[JSON]:
    """Node a in zone 1, b in zone 2, c in none."""
    return [node("a", zone="1"), node("b", zone="2"), node("c")]


def bound_volume_affinity_restricts_nodes() -> ConformanceCase:
    cluster = [*_zones(), claim("data", volume="v"), volume("v", claimed="data", zone="1")]
    return ConformanceCase(cluster, pod(**mounts("data")), "a", VOLUME_AFFINITY)


def volume_without_affinity_fits_any_node() -> ConformanceCase:
    cluster = [*_zones(), claim("data", volume="v"), volume("v", claimed="data")]
    return ConformanceCase(cluster, pod(**mounts("data")), "a b c")


def all_volume_affinities_must_match() -> ConformanceCase:
    cluster = [*_zones(), claim("x", volume="v"), volume("v", claimed="x", zone="1")]
    cluster += [claim("y", volume="w"), volume("w", claimed="y", zone="2")]
    return ConformanceCase(cluster, pod(**mounts("x", "y")), "", VOLUME_AFFINITY)


def volume_zone_label_restricts_nodes() -> ConformanceCase:
    """This predates volume node affinity. Node c, which has no zone, is accepted too."""
    obj = volume("v", claimed="data", labels={ZONE: "1"})
    return ConformanceCase(
        [*_zones(), claim("data", volume="v"), obj], pod(**mounts("data")), "a c", NO_ZONE
    )


def volume_zone_label_may_list_several_zones() -> ConformanceCase:
    obj = volume("v", claimed="data", labels={ZONE: "1__2"})
    cluster = [*_zones(), node("d", zone="3"), claim("data", volume="v"), obj]
    return ConformanceCase(cluster, pod(**mounts("data")), "a b c", NO_ZONE)


def local_volume_pins_to_its_node() -> ConformanceCase:
    obj = volume("v", claimed="data")
    terms = [{"matchExpressions": [expression(HOSTNAME, "In", "b")]}]
    obj["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": terms}}
    return ConformanceCase(
        [*_zones(), claim("data", volume="v"), obj], pod(**mounts("data")), "b", VOLUME_AFFINITY
    )


def volume_match_fields_are_ignored() -> ConformanceCase:
    """Only labels are matched."""
    obj = volume("v", claimed="data")
    terms = [{"matchFields": [expression("metadata.name", "In", "b")]}]
    obj["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": terms}}
    return ConformanceCase(
        [*_zones(), claim("data", volume="v"), obj], pod(**mounts("data")), "a b c"
    )


def volume_affinity_terms_are_alternatives() -> ConformanceCase:
    obj = volume("v", claimed="data")
    expressions = [expression(HOSTNAME, "In", "c"), expression(ZONE, "In", "1")]
    terms = [{"matchExpressions": [entry]} for entry in expressions]
    obj["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": terms}}
    return ConformanceCase(
        [*_zones(), claim("data", volume="v"), obj], pod(**mounts("data")), "a c", VOLUME_AFFINITY
    )


def claim_without_bind_annotation_is_unbound() -> ConformanceCase:
    """The PV controller sets the annotation when the binding is complete."""
    cluster = [*_zones(), claim("data", volume="v"), volume("v", claimed="data")]
    del cluster[3]["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"]
    message = "pod has unbound immediate PersistentVolumeClaims"
    return ConformanceCase(cluster, pod(**mounts("data")), "", message)


def missing_claim_fits_no_node() -> ConformanceCase:
    return ConformanceCase(
        _zones(), pod(**mounts("data")), "", 'persistentvolumeclaim "data" not found'
    )


def missing_volume_fits_no_node() -> ConformanceCase:
    cluster = [*_zones(), claim("data", volume="v")]
    return ConformanceCase(cluster, pod(**mounts("data")), "", 'persistentvolume "v" not found')


def unbound_immediate_claim_fits_no_node() -> ConformanceCase:
    cluster = [*_zones(), storage_class("now", waits=False), claim("data", storage_class="now")]
    message = "pod has unbound immediate PersistentVolumeClaims"
    return ConformanceCase(cluster, pod(**mounts("data")), "", message)


def claim_without_class_is_immediate() -> ConformanceCase:
    message = "pod has unbound immediate PersistentVolumeClaims"
    return ConformanceCase([*_zones(), claim("data")], pod(**mounts("data")), "", message)


def claim_with_missing_class_is_immediate() -> ConformanceCase:
    cluster = [*_zones(), claim("data", storage_class="none")]
    message = "pod has unbound immediate PersistentVolumeClaims"
    return ConformanceCase(cluster, pod(**mounts("data")), "", message)


def wait_for_first_consumer_claim_fits_any_node() -> ConformanceCase:
    cluster = [*_zones(), storage_class("later"), claim("data", storage_class="later")]
    return ConformanceCase(cluster, pod(**mounts("data")), "a b c")


def allowed_topologies_restrict_nodes() -> ConformanceCase:
    cluster = [*_zones(), storage_class("later", zones="1 3"), claim("data", storage_class="later")]
    return ConformanceCase(cluster, pod(**mounts("data")), "a", NONE_FREE)


def allowed_topology_terms_are_alternatives() -> ConformanceCase:
    obj = storage_class("later")
    obj["allowedTopologies"] = [
        {"matchLabelExpressions": [{"key": ZONE, "values": ["1"]}]},
        {"matchLabelExpressions": [{"key": HOSTNAME, "values": ["c"]}]},
    ]
    cluster = [*_zones(), obj, claim("data", storage_class="later")]
    return ConformanceCase(cluster, pod(**mounts("data")), "a c", NONE_FREE)


def selected_node_annotation_pins_claim() -> ConformanceCase:
    """An earlier scheduling attempt selected the node, which holds until the volume exists."""
    obj = claim("data", storage_class="later", **{"volume.kubernetes.io/selected-node": "b"})
    return ConformanceCase(
        [*_zones(), storage_class("later"), obj], pod(**mounts("data")), "b", NONE_FREE
    )


def no_provisioner_class_needs_available_volume() -> ConformanceCase:
    obj = storage_class("local", node_pool="kubernetes.io/no-provisioner")
    cluster = [*_zones(), obj, claim("data", storage_class="local")]
    free = volume("v", zone="2", storage_class="local")
    return ConformanceCase([*cluster, free], pod(**mounts("data")), "b", NONE_FREE)


def volume_of_other_class_is_not_available() -> ConformanceCase:
    obj = storage_class("local", node_pool="kubernetes.io/no-provisioner")
    cluster = [*_zones(), obj, claim("data", storage_class="local")]
    return ConformanceCase(
        [*cluster, volume("v", storage_class="other")], pod(**mounts("data")), "", NONE_FREE
    )


def two_claims_need_two_free_volumes() -> ConformanceCase:
    obj = storage_class("local", node_pool="kubernetes.io/no-provisioner")
    cluster = [
        *_zones(),
        obj,
        claim("x", storage_class="local"),
        claim("y", storage_class="local"),
    ]
    cluster += [
        volume(f"v{zone}{index}", zone=zone, storage_class="local")
        for zone, index in ("1a", "2a", "2b")
    ]
    return ConformanceCase(cluster, pod(**mounts("x", "y")), "b", NONE_FREE)


# ------------------------------------------------------------------------------------------- limits


def _bound(*names: str, driver: str = "disks.example.com") -> list[JSON]:
    claims = [claim(name, volume=f"v-{name}") for name in names]
    return claims + [volume(f"v-{name}", claimed=name, driver=driver) for name in names]


def attach_limit_filters() -> ConformanceCase:
    cluster = [*_zones(), csi_node("a", count=1), csi_node("b", count=2), *_bound("x", "y")]
    cluster += [pod("old", on="a", **mounts("x")), pod("older", on="b", **mounts("x"))]
    return ConformanceCase(cluster, pod(**mounts("y")), "b c", COUNT)


def shared_volume_counts_once() -> ConformanceCase:
    cluster = [node("a"), csi_node("a", count=1), *_bound("x"), pod("old", on="a", **mounts("x"))]
    return ConformanceCase(cluster, pod(**mounts("x")), "a")


def volumes_of_other_drivers_do_not_count() -> ConformanceCase:
    cluster = [
        node("a"),
        csi_node("a", count=1),
        *_bound("x"),
        *_bound("y", driver="nfs.example.com"),
    ]
    return ConformanceCase([*cluster, pod("old", on="a", **mounts("x"))], pod(**mounts("y")), "a")


def terminal_pod_frees_its_volumes() -> ConformanceCase:
    cluster = [node("a"), csi_node("a", count=1), *_bound("x", "y")]
    return ConformanceCase(
        [*cluster, as_terminal(pod("old", on="a", **mounts("x")))], pod(**mounts("y")), "a"
    )


def terminating_pod_keeps_its_volumes() -> ConformanceCase:
    cluster = [node("a"), csi_node("a", count=1), *_bound("x", "y")]
    cluster += [node("b"), as_terminating(pod("old", on="a", **mounts("x")))]
    return ConformanceCase(cluster, pod(**mounts("y")), "b", COUNT)


def orphaned_attachment_counts() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=1), *_bound("x", "y")]
    return ConformanceCase([*cluster, attachment("v-x", on="a")], pod(**mounts("y")), "b", COUNT)


def attachment_in_use_counts_once() -> ConformanceCase:
    cluster = [node("a"), csi_node("a", count=2), *_bound("x", "y"), attachment("v-x", on="a")]
    return ConformanceCase([*cluster, pod("old", on="a", **mounts("x"))], pod(**mounts("y")), "a")


def orphaned_attachment_counts_twice_for_returning_pod() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=1), *_bound("x")]
    return ConformanceCase([*cluster, attachment("v-x", on="a")], pod(**mounts("x")), "b", COUNT)


def limit_is_skipped_without_new_volumes() -> ConformanceCase:
    """kube-scheduler checks only drivers with new volumes, even on a node over its limit."""
    cluster = [node("a"), csi_node("a", count=1), *_bound("x", "y")]
    return ConformanceCase(
        [*cluster, pod("old", on="a", **mounts("x", "y"))], pod(**mounts("x")), "a"
    )


def attachments_of_other_drivers_do_not_count() -> ConformanceCase:
    cluster = [node("a"), csi_node("a", count=1), *_bound("x", driver="nfs.example.com")]
    cluster += [*_bound("y"), attachment("v-x", on="a", driver="nfs.example.com")]
    return ConformanceCase(cluster, pod(**mounts("y")), "a")


def unprovisioned_volume_counts() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=1), *_bound("x")]
    cluster += [storage_class("later"), claim("y", storage_class="later")]
    return ConformanceCase(
        [*cluster, pod("old", on="a", **mounts("x"))], pod(**mounts("y")), "b", COUNT
    )


def driver_without_limit_is_unlimited() -> ConformanceCase:
    unlimited = csi_node("a", count=1)
    del unlimited["spec"]["drivers"][0]["allocatable"]
    cluster = [node("a"), unlimited, *_bound("x", "y"), pod("old", on="a", **mounts("x"))]
    return ConformanceCase(cluster, pod(**mounts("y")), "a")


def several_volumes_of_one_pod_count_together() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=1), csi_node("b", count=2)]
    return ConformanceCase([*cluster, *_bound("x", "y")], pod(**mounts("x", "y")), "b", COUNT)


def zero_limit_applies() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=0), *_bound("x")]
    return ConformanceCase(cluster, pod(**mounts("x")), "b", COUNT)


_IN_TREE = {
    "awsElasticBlockStore": ("ebs.csi.aws.com", lambda name: {"volumeID": f"vol-{name}"}),
    "gcePersistentDisk": ("pd.csi.storage.gke.io", lambda name: {"pdName": name}),
    "azureDisk": (
        "disk.csi.azure.com",
        lambda name: {"diskName": name, "diskURI": f"/subscriptions/s/{name}", "kind": "Managed"},
    ),
    "cinder": ("cinder.csi.openstack.org", lambda name: {"volumeID": name}),
    "portworxVolume": ("pxd.portworx.com", lambda name: {"volumeID": name}),
    "vsphereVolume": ("csi.vsphere.vmware.com", lambda name: {"volumePath": f"[d] {name}.vmdk"}),
}


def _in_tree(source: str, old: str, new: str, fits: str = "b") -> ConformanceCase:
    """Node a has its one volume attached. ``old`` and ``new`` are "inline NAME" or "claim NAME"."""
    driver, build = _IN_TREE[source]
    cluster = [node("a"), node("b")]
    cluster += [csi_node("a", count=1, driver=driver), csi_node("b", count=1, driver=driver)]
    specs = []
    for how, name in (old.split(), new.split()):
        if how == "inline":
            specs.append({"volumes": [{"name": "disk", source: build(name)}]})
            continue
        bound_claim, bound_volume = _bound(name)
        del bound_volume["spec"]["csi"]
        bound_volume["spec"][source] = build(name)
        cluster += [bound_claim, bound_volume]
        specs.append(mounts(name))
    return ConformanceCase([*cluster, pod("old", on="a", **specs[0])], pod(**specs[1]), fits, COUNT)


def in_tree_ebs_volume_counts() -> ConformanceCase:
    return _in_tree("awsElasticBlockStore", "claim aa", "claim bb")


def in_tree_ebs_inline_disk_counts() -> ConformanceCase:
    return _in_tree("awsElasticBlockStore", "inline aa", "inline bb")


def in_tree_gce_volume_counts() -> ConformanceCase:
    return _in_tree("gcePersistentDisk", "claim aa", "claim bb")


def in_tree_gce_inline_disk_counts() -> ConformanceCase:
    return _in_tree("gcePersistentDisk", "inline aa", "inline bb")


def in_tree_azure_volume_counts() -> ConformanceCase:
    return _in_tree("azureDisk", "claim aa", "claim bb")


def in_tree_azure_inline_disk_counts() -> ConformanceCase:
    return _in_tree("azureDisk", "inline aa", "inline bb")


def in_tree_cinder_volume_counts() -> ConformanceCase:
    return _in_tree("cinder", "claim aa", "claim bb")


def in_tree_cinder_inline_disk_counts() -> ConformanceCase:
    return _in_tree("cinder", "inline aa", "inline bb")


def in_tree_portworx_volume_counts() -> ConformanceCase:
    return _in_tree("portworxVolume", "claim aa", "claim bb")


def in_tree_portworx_inline_disk_counts() -> ConformanceCase:
    return _in_tree("portworxVolume", "inline aa", "inline bb")


def in_tree_disk_counts_once_as_claim_and_inline() -> ConformanceCase:
    return _in_tree("azureDisk", "claim aa", "inline aa", "a b")


def in_tree_vsphere_volume_does_not_count() -> ConformanceCase:
    return _in_tree("vsphereVolume", "claim aa", "claim bb", "a b")


def inline_csi_volume_does_not_count() -> ConformanceCase:
    inline = {"name": "v", "csi": {"driver": "disks.example.com"}}
    cluster = [node("a"), csi_node("a", count=1), *_bound("x"), pod("old", on="a", **mounts("x"))]
    return ConformanceCase(cluster, pod(volumes=[inline]), "a")


# ---------------------------------------------------------------------------------------- ephemeral


def _ephemeral(storage: str = "later") -> JSON:
    spec = claim("", storage_class=storage)["spec"]
    return {"volumes": [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]}


EPHEMERAL_CLAIM_NAMES = ("new-tmp", "wrong-tmp")
"""The ephemeral claim's name for each name that the pod has in a trial."""
NOT_OWNER = "(pod is not owner)"


def _unowned_claims(**metadata: object) -> list[JSON]:
    claims = [claim(name, storage_class="later") for name in EPHEMERAL_CLAIM_NAMES]
    return [{**entry, "metadata": {**entry["metadata"], **metadata}} for entry in claims]


def ephemeral_volume_follows_allowed_topologies() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), storage_class("later", zones="2")], pod(**_ephemeral()), "b", NONE_FREE
    )


def ephemeral_volume_counts() -> ConformanceCase:
    cluster = [node("a"), node("b"), csi_node("a", count=1), csi_node("b", count=2)]
    cluster += [storage_class("later"), pod("old", on="a", **_ephemeral())]
    return ConformanceCase(
        [*cluster, pod("older", on="b", **_ephemeral())], pod(**_ephemeral()), "b", COUNT
    )


def unowned_ephemeral_claim_fits_no_node() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), storage_class("later"), *_unowned_claims()], pod(**_ephemeral()), "", NOT_OWNER
    )


def ephemeral_claim_of_earlier_pod_fits_no_node() -> ConformanceCase:
    """Until the claim is deleted and recreated for the current pod."""
    before = {"apiVersion": "v1", "kind": "Pod", "name": "new", "uid": "of-an-earlier-pod"}
    claims = _unowned_claims(ownerReferences=[{**before, "controller": True}])
    return ConformanceCase(
        [*_zones(), storage_class("later"), *claims], pod(**_ephemeral()), "", NOT_OWNER
    )


def ephemeral_claim_needs_controller_reference() -> ConformanceCase:
    """No UID would match, so the case may use any."""
    entry = {"apiVersion": "v1", "kind": "Pod", "name": "new", "uid": "uid-Pod-new"}
    claims = _unowned_claims(ownerReferences=[entry])
    return ConformanceCase(
        [*_zones(), storage_class("later"), *claims], pod(**_ephemeral()), "", NOT_OWNER
    )


def bound_unowned_ephemeral_claim_fits_no_node() -> ConformanceCase:
    claims = [claim(name, volume=f"v-{name}") for name in EPHEMERAL_CLAIM_NAMES]
    obj = [volume(f"v-{name}", claimed=name) for name in EPHEMERAL_CLAIM_NAMES]
    return ConformanceCase(
        [*_zones(), storage_class("later"), *claims, *obj], pod(**_ephemeral()), "", NOT_OWNER
    )


def unowned_claim_can_be_mounted_by_name() -> ConformanceCase:
    """An ordinary claim reference has no owner check."""
    cluster = [*_zones(), storage_class("later", zones="2"), claim("x-tmp", storage_class="later")]
    return ConformanceCase(cluster, pod(**mounts("x-tmp")), "b", NONE_FREE)


# Access modes


def read_write_once_pod_claim_is_exclusive() -> ConformanceCase:
    cluster = [node("a"), *_bound("x")]
    for entry in cluster[1:]:
        entry["spec"]["accessModes"] = ["ReadWriteOncePod"]
    message = (
        "PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
    )
    cluster += [pod("old", on="a", **mounts("x"))]
    return ConformanceCase(cluster, pod(**mounts("x")), "", message)


def read_write_once_is_not_enforced() -> ConformanceCase:
    """kube-scheduler binds the pod, which then waits for the volume."""
    cluster = [node("a"), node("b"), *_bound("x"), pod("old", on="a", **mounts("x"))]
    return ConformanceCase(cluster, pod(**mounts("x")), "a b")
