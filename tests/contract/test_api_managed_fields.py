"""managedFields after each kind of write, on every backend."""

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.raw_client import RawClient, apply_as, apply_deployment, data, fields
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, LEASES, MACHINES, NODES, PDBS, PODS


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


# Custom kinds


async def test_apply_to_custom_resource(env: ApiEnv, client: RawClient) -> None:
    ref = MACHINES.ref(env.name("machine"))
    spec = {"resources": {"requests": {"cpu": 1}}, "taints": [{"key": "k", "effect": "NoExecute"}]}
    body = {"metadata": {"finalizers": ["x.y/z"]}, "spec": spec, "status": {"nodeName": "n"}}
    response = await apply_as(client, ref, "m", body)

    assert response.code == 201
    assert "status" not in response.body
    assert response.managed_fields == {
        ("m", "Apply"): {
            "f:metadata": {"f:finalizers": {'v:"x.y/z"': {}}},
            "f:spec": {"f:resources": {"f:requests": fields("cpu")}, "f:taints": {}},
        }
    }


async def test_status_apply_to_custom_resource(env: ApiEnv, client: RawClient) -> None:
    ref = MACHINES.ref(env.name("machine"))
    await apply_as(client, ref, "m", {"spec": {}})
    body = {
        "metadata": {"labels": {"a": "b"}},
        "spec": {"taints": []},
        "status": {"nodeName": "n", "conditions": [{"type": "A", "status": "True"}]},
    }
    response = await client.apply(ref, body, subresource="status", fieldManager="s")

    assert response.body["status"] == body["status"]
    assert "labels" not in response.body["metadata"]
    assert response.managed_fields["s", "Apply", "status"] == {
        "f:status": fields("conditions", "nodeName")
    }


async def test_created_custom_resource_has_managed_fields(env: ApiEnv, client: RawClient) -> None:
    type_meta = {"apiVersion": MACHINES.api_version, "kind": "Machine"}
    spec = {"taints": [], "machineTemplateRef": {"name": "t"}}
    body = {**type_meta, "metadata": {"name": env.name("machine")}, "spec": spec}
    response = await client.create(MACHINES, body, fieldManager="c")

    assert response.managed_fields == {
        ("c", "Update"): {
            "f:spec": {
                ".": {},
                "f:machineTemplateRef": {".": {}, "f:name": {}},
                "f:taints": {},
            }
        }
    }


async def test_apply_rejects_fields_missing_from_crd_schema(env: ApiEnv, client: RawClient) -> None:
    ref = MACHINES.ref(env.name("machine"))
    response = await apply_as(client, ref, "m", {"spec": {"color": "red"}})

    assert (response.code, response.reason) == (500, "")
    assert response.message == (
        f"failed to create typed patch object (/{ref.name}; karpenter.sh/v1alpha5, Kind=Machine): "
        ".spec.color: field not declared in schema"
    )


# Update operations


async def test_created_object_has_managed_fields(env: ApiEnv, client: RawClient) -> None:
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "x", "uid": "u"}
    meta = {
        "generateName": "g",
        "finalizers": ["a/b"],
        "ownerReferences": [owner],
        "annotations": {"q": "r"},
    }
    body = {"metadata": meta, "data": {"k": "1"}}
    response = await client.create(CONFIG_MAPS, body, namespace=env.namespace, fieldManager="c")

    assert response.managed_fields == {
        ("c", "Update"): {
            "f:data": {".": {}, "f:k": {}},
            "f:metadata": {
                "f:annotations": {".": {}, "f:q": {}},
                "f:finalizers": {".": {}, 'v:"a/b"': {}},
                "f:generateName": {},
                "f:ownerReferences": {".": {}, 'k:{"uid":"u"}': {}},
            },
        }
    }


async def test_created_pod_has_managed_fields(env: ApiEnv, client: RawClient) -> None:
    container = {"name": "c", "image": "i"}
    body = {"metadata": {"name": "p"}, "spec": {"containers": [container]}}
    response = await client.create(PODS, body, namespace=env.namespace, fieldManager="c")

    names = ("image", "imagePullPolicy", "name", "resources", "terminationMessagePath")
    main = {".": {}, **fields(*names, "terminationMessagePolicy")}
    assert response.managed_fields == {
        ("c", "Update"): {
            "f:spec": {
                "f:containers": {'k:{"name":"c"}': main},
                **fields("dnsPolicy", "enableServiceLinks", "restartPolicy", "schedulerName"),
                **fields("securityContext", "terminationGracePeriodSeconds"),
            }
        }
    }


async def test_created_node_has_managed_fields(env: ApiEnv, client: RawClient) -> None:
    meta = {"name": env.name("node"), "labels": {"a": "b"}}
    body = {"metadata": meta, "spec": {"providerID": "x"}, "status": {"capacity": {"cpu": "1"}}}
    response = await client.create(NODES, body, fieldManager="c")

    assert response.managed_fields == {
        ("c", "Update"): {
            "f:metadata": {"f:labels": {".": {}, "f:a": {}}},
            "f:spec": {"f:providerID": {}},
        }
    }


async def test_status_has_separate_entry(env: ApiEnv, client: RawClient) -> None:
    ref = await env.node()
    status = {"addresses": [{"type": "Hostname", "address": "h"}], "capacity": {"cpu": "4"}}
    body = {"metadata": {"labels": {"p": "q"}}, "spec": {"providerID": "x"}, "status": status}
    response = await client.patch(ref, body, subresource="status", fieldManager="k")

    assert response.managed_fields["k", "Update", "status"] == {
        "f:metadata": {"f:labels": {"f:p": {}}},
        "f:status": {
            "f:addresses": {
                ".": {},
                'k:{"type":"Hostname"}': {".": {}, **fields("address", "type")},
            },
            "f:allocatable": {".": {}, "f:cpu": {}},
            "f:capacity": {".": {}, "f:cpu": {}},
        },
    }


async def test_zero_value_has_no_owner(env: ApiEnv, client: RawClient) -> None:
    selector = {"matchLabels": {"a": "b"}}
    body = {"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": selector}}
    await client.create(PDBS, body, namespace=env.namespace, fieldManager="c")
    status = {"status": {"disruptionsAllowed": 1, "currentHealthy": 0}}
    ref = env.ref(PDBS, "b")
    response = await client.patch(ref, status, subresource="status", fieldManager="k")

    assert response.managed_fields["k", "Update", "status"] == {
        "f:status": fields("disruptionsAllowed")
    }


async def test_lease_created_by_put_has_managed_fields(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(LEASES, "l")
    body = {
        "apiVersion": LEASES.api_version,
        "kind": "Lease",
        "metadata": {"name": "l"},
        "spec": {"holderIdentity": "x", "leaseDurationSeconds": 1},
    }
    response = await client.replace(ref, body, fieldManager="c")

    names = fields("holderIdentity", "leaseDurationSeconds")
    assert response.managed_fields == {("c", "Update"): {"f:spec": names}}


async def test_json_patch_owns_changed_list_item_field(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    pointer = "/spec/template/spec/containers/0/image"
    operation = {"op": "replace", "path": pointer, "value": "img:2"}
    response = await client.patch(ref, [operation], patch_type="json", fieldManager="j")

    containers: JSON = {'k:{"name":"main"}': {"f:image": {}}}
    template = {"f:template": {"f:spec": {"f:containers": containers}}}
    assert response.managed_fields["j", "Update"] == {"f:spec": template}


# Scale


async def test_scale_takes_over_owned_replicas(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m", replicas=2)
    body = {"spec": {"replicas": 3}}
    await client.patch(ref, body, subresource="scale", fieldManager="s")
    response = await client.get(ref)

    assert response.body["spec"]["replicas"] == 3
    assert response.managed_fields["s", "Update", "scale"] == {"f:spec": fields("replicas")}
    assert "f:replicas" not in response.managed_fields["m", "Apply"]["f:spec"]
    conflict = await apply_as(client, ref, "m", {"spec": {"replicas": 2}})
    assert conflict.message == (
        'Apply failed with 1 conflict: conflict with "s" with subresource "scale" using apps/v1: '
        ".spec.replicas"
    )


async def test_scale_does_not_track_unowned_replicas(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    await client.patch(ref, {"spec": {"replicas": 3}}, subresource="scale", fieldManager="s")

    assert list((await client.get(ref)).managed_fields) == [("m", "Apply")]


async def test_apply_to_scale_subresource(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 3}}
    conflict = await client.apply(ref, scale, subresource="scale", fieldManager="s")
    response = await client.apply(ref, scale, subresource="scale", fieldManager="s", force="true")

    assert conflict.causes == [
        (
            "FieldManagerConflict",
            'conflict with "before-first-apply" with subresource "scale" using autoscaling/v1',
            ".spec.replicas",
        )
    ]
    assert (response.code, response.body["spec"]) == (200, {"replicas": 3})
    managed_fields = (await client.get(ref)).managed_fields
    assert managed_fields["s", "Apply", "scale"] == {"f:spec": fields("replicas")}


# Client-written managedFields


async def test_cleared_managed_fields_return_on_apply(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    dropped = await client.patch(ref, {"metadata": {"managedFields": [{}]}}, fieldManager="x")
    untracked = await client.patch(ref, {"data": {"b": "2"}}, fieldManager="x")
    again = await apply_as(client, ref, "m", data(b="2"))

    assert dropped.managed_fields == untracked.managed_fields == {}
    managed_fields = again.managed_fields
    assert set(managed_fields) == {("m", "Apply"), ("before-first-apply", "Update")}
    assert managed_fields["before-first-apply", "Update"]["f:data"] == {".": {}, **fields("a", "b")}


async def test_managed_fields_can_be_overwritten(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    entry = {
        "manager": "z",
        "operation": "Apply",
        "apiVersion": "v1",
        "fieldsType": "FieldsV1",
        "fieldsV1": {"f:data": {"f:a": {}}},
    }
    response = await client.patch(ref, {"metadata": {"managedFields": [entry]}}, fieldManager="x")
    removed = await apply_as(client, ref, "z", data(b="1"))

    assert response.managed_fields == {("z", "Apply"): {"f:data": {"f:a": {}}}}
    assert removed.body["data"] == {"b": "1"}
