"""kubectl scripts that create, change and delete objects."""

import json

from tests.support.e2e.kubectl import Kubectl
from tests.support.e2e.kubectl_scripts import objects
from tests.support.e2e.kubectl_scripts.objects import (
    config_map,
    manifest,
    to_documents,
    to_list,
    workload,
)


async def create(k: Kubectl) -> None:
    """Create from manifests and with every generator for a served kind."""
    k.write("one.txt", "first line\nsecond line\n")
    k.write("some.env", "A=1\nB=2\n")
    k.write("a.json", to_documents(config_map("a", k="v")))
    unknown_field = json.dumps(manifest("ConfigMap", "c", dat={"k": "v"}, data={"a": "b"}))
    wrong_type = json.dumps(workload("Deployment", "bad", replicas="many"))
    duplicate_key = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"d","name":"e"}}'
    unserved = json.dumps(manifest("Gadget", "a", "nonexistent.example/v1"))
    await k(
        """
        create -f a.json
        create -f a.json
        create -f nowhere.json
        create configmap b --from-literal=k=v --from-file=one.txt
        create configmap b --from-literal=k=v
        create configmap c --from-env-file=some.env -o=yaml
        create configmap d --from-literal=k=v --dry-run=client -o=yaml
        create configmap d --from-literal=k=v --dry-run=server -o=yaml
        create configmap Bad_Name
        create configmap e --from-literal=k=v --save-config
        get cm e -o=yaml
        create deployment web --image=img:1 --replicas=0 --port=80
        create deployment sleepy --image=img:1 --replicas=0 -- sleep 5
        get deployment web sleepy -o=yaml
        create job once --image=img:1 --dry-run=client -o=yaml
        create job once --image=img:1 -- sleep 5
        get job once -o=jsonpath={.spec.template.spec.containers}
        create pdb web --selector=app=web --min-available=1
        create pdb half --selector=app=web --max-unavailable=50%
        create pdb none --selector=app=web
        get pdb -o=wide
        create priorityclass low --value=1 --description=later
        get pc low -o=yaml
        create namespace elsewhere --dry-run=server
        create namespace create
        create nonsense
        create --raw /api/v1/namespaces/create/configmaps -f a.json
        """
    )
    await k("create -f -", stdin=to_documents(config_map("x", k="v"), config_map("y", k="w")))
    await k("create -f - -o=name", stdin=to_list(config_map("v", k="v"), config_map("w", k="w")))
    await k("create -f -", stdin=unknown_field)
    await k("create -f - --validate=warn", stdin=unknown_field.replace('"c"', '"warned"'))
    await k("create -f -", stdin=wrong_type)
    await k("create -f -", stdin=duplicate_key)
    await k("create -f -", stdin=unserved)
    await k("create -f -", stdin=json.dumps(manifest("Pod", "Bad_Name", spec={})))
    await k("create -f -", stdin="{not json")
    await k(
        "create -f -",
        stdin=to_documents(config_map("z")).replace('"name": "z"', '"generateName": "made-"'),
    )
    await k("delete pc low")


async def create_storage(k: Kubectl) -> None:
    """Storage kinds, PriorityClasses and Leases."""
    source = {"persistentVolumeName": "p"}
    manifests = (
        manifest("StorageClass", "fast", "storage.k8s.io/v1", node_pool="ebs.csi.aws.com"),
        manifest("CSINode", "node-nine", "storage.k8s.io/v1", spec={"drivers": []}),
        manifest(
            "VolumeAttachment",
            "va",
            "storage.k8s.io/v1",
            spec={"attacher": "a", "nodeName": "n", "source": source},
        ),
        manifest("PriorityClass", "high", "scheduling.k8s.io/v1", value=1000),
        manifest("Lease", "lock", "coordination.k8s.io/v1", spec={"holderIdentity": "me"}),
    )
    await k("create -f -", stdin=to_documents(*manifests))
    for kind in ("sc", "csinode/node-nine", "volumeattachment", "pc/high", "lease/lock"):
        await k(f"get {kind}")
    await k("delete sc/fast csinode/node-nine volumeattachment/va pc/high")


async def create_custom(k: Kubectl) -> None:
    node_claim = objects.machine("one")
    unknown_field = json.dumps(
        {**node_claim, "spec": {"requirement": [], "taints": [{"value": "x"}]}}
    )
    status = '{"status":{"conditions":[{"type":"Ready","status":"True"}],"nodeName":"n"}}'
    await k("create -f -", stdin=to_documents(node_claim, objects.disruption("two")))
    await k(
        f"""
        get machines -o=wide
        get disrupt -o=wide
        get unmoor
        get machine one -o=yaml
        patch machine one --subresource=status --type=merge -p '{status}'
        get machines
        patch machine one -p {{}}
        scale machine one --replicas=2
        """
    )
    await k("apply -f -", stdin=unknown_field)
    await k("apply -f - --validate=false", stdin=unknown_field)
    await k("delete machine,disrupt --all")


async def run(k: Kubectl) -> None:
    """Single pods."""
    await objects.create_ready_nodes(k, "node-run")
    await k(
        """
        run one --image=img:1 --labels=app=one --env=A=b --port=80
        run one --image=img:1
        run two --image=img:1 --restart=Never --dry-run=client -o=yaml
        run three --image=img:1 --restart=OnFailure --command -- sleep 5
        wait pod/one pod/three --for=condition=Ready --timeout=20s
        get pod one -o=jsonpath={.spec.containers[0].env}
        get pod three -o=jsonpath={.spec.containers[0].command}
        get pods --show-labels
        delete pod one three --now
        """
    )


async def apply(k: Kubectl) -> None:
    """Client-side apply: created, configured, unchanged and pruned fields."""
    deployment = workload("Deployment", "web", replicas=0)
    with_sidecar = workload("Deployment", "web", replicas=0)
    with_sidecar["spec"]["template"]["spec"]["containers"].append(
        {"name": "beside", "image": "img:2"}
    )
    no_selector = workload("Deployment", "bad")
    del no_selector["spec"]["selector"]
    unknown_field = json.dumps(manifest("ConfigMap", "c", dat={"k": "v"}, data={"a": "b"}))
    unserved = json.dumps(manifest("Gadget", "a", "nonexistent.example/v1"))
    await k("apply -f -", stdin=to_documents(deployment, config_map("a", k="1", l="2")))
    await k("apply -f -", stdin=to_documents(deployment, config_map("a", k="1", l="2")))
    await k("apply -f -", stdin=to_list(with_sidecar, config_map("a", k="2")))
    await k("get cm a -o=jsonpath={.data}")
    await k("get deployment web -o=jsonpath={.spec.template.spec.containers[*].name}")
    await k("apply -f -", stdin=to_documents(deployment))
    await k("get deployment web -o=jsonpath={.spec.template.spec.containers[*].name}")
    await k("apply -f - --dry-run=server", stdin=to_documents(config_map("a", k="3")))
    await k(
        "apply -f - --dry-run=client",
        stdin=to_documents(config_map("a", k="3"), config_map("new", k="1")),
    )
    await k("apply -f - -o=yaml", stdin=to_documents(config_map("a", k="3")))
    await k("apply view-last-applied cm a")
    await k("create configmap bare --from-literal=k=v")
    await k("apply view-last-applied cm bare")
    await k("apply -f -", stdin=to_documents(config_map("bare", l="w")))
    await k("get cm bare -o=jsonpath={.data}")
    await k("apply set-last-applied -f -", stdin=to_documents(config_map("bare", k="v", l="w")))
    await k("apply -f -", stdin=to_documents(config_map("bare", l="w")))
    await k("get cm bare -o=jsonpath={.data}")
    await k("apply -f - --validate=ignore", stdin=unknown_field)
    await k("apply -f -", stdin=json.dumps(no_selector))
    await k("apply -f -", stdin=unserved)
    await k("apply -f -", stdin=to_documents(objects.machine("applied")))
    await k("apply -f -", stdin=to_documents(objects.machine("applied", taints=[])))
    await k("get machine applied -o=jsonpath={.spec}")
    await k("delete deployment,cm -l tier=web")


async def apply_server_side(k: Kubectl) -> None:
    """Server-side apply: field managers, conflicts and upgrade from client-side apply."""
    await k("apply --server-side -f -", stdin=to_documents(config_map("b", k="1")))
    await k("apply --server-side -f -", stdin=to_documents(config_map("b", k="1")))
    conflicting = to_documents(config_map("b", k="2"))
    await k("apply --server-side --field-manager=other -f -", stdin=conflicting)
    await k("apply --server-side --field-manager=other --force-conflicts -f -", stdin=conflicting)
    await k("get cm b -o=yaml --show-managed-fields")
    await k("apply --server-side -f - --dry-run=server", stdin=to_documents(config_map("b", k="3")))
    await k("apply -f -", stdin=to_documents(config_map("a", k="1", l="2")))
    await k("apply --server-side -f -", stdin=to_documents(config_map("a", k="3")))
    await k("get cm a -o=yaml --show-managed-fields")
    await k(
        "apply --server-side -f -", stdin=to_documents(workload("Deployment", "web", replicas=0))
    )
    await k("scale deployment web --replicas=1")
    await k(
        "apply --server-side -f -", stdin=to_documents(workload("Deployment", "web", replicas=0))
    )
    await k("apply --server-side -f -", stdin=to_documents(objects.machine("applied")))
    node_claim = objects.machine("applied", machineTemplateRef={"name": "u"})
    await k("apply --server-side --field-manager=other -f -", stdin=to_documents(node_claim))


async def diff(k: Kubectl) -> None:
    """Diffs with and without changes."""
    deployment = workload("Deployment", "web", replicas=0)
    scaled = workload("Deployment", "web", replicas=1)
    await k("apply -f -", stdin=to_documents(deployment, config_map("a", k="1")))
    await k("diff -f -", stdin=to_documents(deployment, config_map("a", k="1")))
    await k(
        "diff -f -", stdin=to_documents(scaled, config_map("a", k="2"), config_map("new", k="1"))
    )
    await k("diff -f - --server-side --force-conflicts", stdin=to_documents(config_map("a", k="2")))
    await k("get cm a -o=jsonpath={.data}")


async def patch(k: Kubectl) -> None:
    """All three patch types, subresources and invalid patches."""
    k.write("patch.yaml", "data: {from: file}")
    await k(
        "create -f -",
        stdin=to_documents(
            config_map("a", k="1", l="2"), workload("Deployment", "web", replicas=0)
        ),
    )
    add_container = (
        '{"spec":{"template":{"spec":{"containers":[{"name":"beside","image":"img:2"}]}}}}'
    )
    remove_container = (
        '{"spec":{"template":{"spec":{"containers":[{"name":"beside","$patch":"delete"}]}}}}'
    )
    replace_containers = (
        '{"spec":{"template":{"spec":{"containers":[{"name":"last","image":"img:3"}]}}}}'
    )
    names = "get deployment web -o=jsonpath={.spec.template.spec.containers[*].name}"
    await k(
        f"""
        patch cm a -p '{{"data":{{"k":"3"}}}}'
        patch cm a -p '{{"data":{{"k":"3"}}}}'
        patch cm a --type=merge -p '{{"data":{{"l":null}}}}'
        patch cm a --type=json -p '[{{"op":"add","path":"/data/x","value":"y"}}]'
        patch cm a --type=json -p '[{{"op":"test","path":"/data/x","value":"z"}}]'
        patch cm a --type=json -p '[{{"op":"remove","path":"/data/nothing"}}]'
        patch cm a --type=merge -p '{{"data":5}}'
        patch cm a --type=merge -p '{{"metadata":{{"labels":{{"a":"not ok"}}}}}}'
        patch cm a --type=nonsense -p '{{}}'
        patch cm a -p 'not: [json'
        patch cm a --patch-file=patch.yaml
        patch cm a --dry-run=server -o=jsonpath={{.data.k}} -p '{{"data":{{"k":"4"}}}}'
        get cm a -o=jsonpath={{.data}}
        patch deployment web -p '{add_container}'
        {names}
        patch deployment web -p '{remove_container}'
        {names}
        patch deployment web --type=merge -p '{replace_containers}'
        {names}
        patch deployment web --subresource=scale --type=merge -p '{{"spec":{{"replicas":1}}}}'
        patch deployment web --subresource=nothing --type=merge -p '{{}}'
        patch machine nonexistent --type=merge -p '{{}}'
        """
    )


async def replace(k: Kubectl) -> None:
    """Replace, with a stale resourceVersion and with --force."""
    await k("create -f -", stdin=to_documents(config_map("a", k="1", l="2")))
    before = (await k.run("get cm a -o=jsonpath={.metadata.uid}")).out
    await k("replace -f -", stdin=to_documents(config_map("a", new="1")))
    await k("replace -f -", stdin=to_documents(config_map("nonexistent", new="1")))
    await k("get cm a -o=jsonpath={.data}")
    stale = manifest("ConfigMap", "a", metadata={"resourceVersion": "1"})
    await k("replace -f -", stdin=json.dumps(stale))
    kept = (await k.run("get cm a -o=jsonpath={.metadata.uid}")).out
    await k("replace --force -f -", stdin=to_documents(config_map("a", k="3")))
    await k("replace --force -f -", stdin=to_documents(config_map("fresh", k="4")))
    await k("get cm a fresh -o=jsonpath={.items[*].data}")
    after = (await k.run("get cm a -o=jsonpath={.metadata.uid}")).out
    assert before == kept != after


async def edit(k: Kubectl) -> None:
    """Edits that change something, change nothing or are invalid, also on custom resources."""
    await k(
        "create -f -",
        stdin=to_documents(config_map("a", k="before"), workload("Deployment", "web", replicas=0)),
    )
    await k(
        "create -f -",
        stdin=to_documents(objects.machine("edited", machineTemplateRef={"name": "before"})),
    )
    await k(
        """
        edit cm a
        edit cm a
        edit cm nonexistent
        edit machine edited
        annotate deployment web note=before
        edit deployment web --output-patch
        """
    )
    await k.record_edit("edit cm a", "sed -i s/^data:/dat:/")
    await k.record_edit("edit cm a -o=json", "sed -i s/after/again/")
    await k.record_edit("edit cm/a deployment/web", "sed -i s/tier:.web/tier:\\ db/")
    await k.record_edit("edit cm a", "false")
    await k("get cm a -o=jsonpath={.data}")
    await k("get machine edited -o=jsonpath={.spec.machineTemplateRef.name}")
    await k("get deployment web -o=jsonpath={.metadata.annotations.note}")


async def label(k: Kubectl) -> None:
    """Add, overwrite, remove and list labels, on one, several and all objects."""
    await k("create -f -", stdin=to_documents(config_map("a"), config_map("b")))
    await k(
        """
        label cm a tier=db
        label cm a tier=web
        label cm a tier=web --overwrite
        label cm a tier=db --overwrite
        label cm a tier-
        label cm a tier-
        label cm a 'tier=not ok'
        label cm a b x=y z=
        label cm -l tier=web side=left
        label cm -l tier everyone=yes --dry-run=server
        label cm --all everyone=yes --field-selector=metadata.name=b
        label cm a once=more --resource-version=1
        label cm nonexistent a=b
        get cm a b --show-labels
        """
    )
    await k("label cm a --list", unordered=True)


async def annotate(k: Kubectl) -> None:
    """Add, overwrite, remove and list annotations."""
    await k("create -f -", stdin=to_documents(config_map("a"), config_map("b")))
    await k(
        """
        annotate cm a note='some words'
        annotate cm a note=other
        annotate cm a note=other --overwrite
        annotate cm -l tier seen=yes -o=name
        annotate cm a seen-
        annotate cm a 'not ok=x'
        annotate cm a late=yes --dry-run=server
        annotate cm nonexistent a=b
        """
    )
    await k("annotate cm a --list", unordered=True)
    await k("get cm a b -o=yaml")


async def delete(k: Kubectl) -> None:
    """Delete one, several and all objects; dry runs, repeats and files."""
    names = "abcdefgh"
    await k("create -f -", stdin=to_documents(*(config_map(name, k="v") for name in names)))
    k.write("b.json", to_documents(config_map("b")))
    add_finalizer = '{"metadata":{"finalizers":["a.example/b"]}}'
    remove_finalizer = '{"metadata":{"finalizers":null}}'
    await k(
        f"""
        delete cm a --dry-run=server
        delete cm a --dry-run=client -o=name
        delete cm a
        delete cm a
        delete cm a --ignore-not-found
        delete -f b.json
        delete cm/c cm/d
        delete cm c nonexistent
        delete cm --field-selector=metadata.name=e
        patch cm f --type=merge -p '{add_finalizer}'
        delete cm f --timeout=1s
        get cm f -o=jsonpath={{.metadata.finalizers}}
        patch cm f --type=merge -p '{remove_finalizer}'
        delete --raw /api/v1/namespaces/delete/configmaps/g
        delete cm h --grace-period=0 --force
        delete cm -l tier=web --wait=false
        delete cm -l tier=web
        delete cm
        delete pods --all
        """
    )


async def delete_pods(k: Kubectl) -> None:
    """Gracefully, by force, now, and without waiting."""
    await objects.create_ready_nodes(k, "node-delete")
    pods = ("a", "b", "c", "d")
    await k("create -f -", stdin=to_documents(*(objects.fast_pod(name) for name in pods)))
    await k(
        """
        wait pod/a pod/b pod/c pod/d --for=condition=Ready --timeout=20s
        get pods
        delete pod a
        delete pod b --force --grace-period=0
        delete pod c --now
        delete pod d --wait=false --grace-period=2
        """
    )
    await k.run("wait --for=delete pod/d --timeout=20s")
    await k("get pods")


async def delete_cascade(k: Kubectl) -> None:
    """Background, foreground and orphan deletion of dependents."""
    await objects.create_ready_nodes(k, "node-cascade")
    policies = ("background", "foreground", "orphan")
    await k(
        "create -f -",
        stdin=to_documents(*(workload("ReplicaSet", policy, replicas=1) for policy in policies)),
    )
    for policy in policies:
        await objects.wait_for_count(k, f"rs {policy}", "availableReplicas", 1)
    for policy in policies:
        await k(f"delete rs {policy} --cascade={policy}")
    await k("get pods -l app=foreground")
    await k.run("wait --for=delete pods -l app=background --timeout=20s")
    await k("get rs,pods -o=jsonpath={.items[*].metadata.labels}")
    await k("get pods -l app=orphan -o=jsonpath={.items[*].metadata.ownerReferences}")
    await k("delete rs orphan --cascade=nonsense")
    await k("delete pods -l app=orphan", unordered=True)
    others = (
        workload("StatefulSet", "db", replicas=1, serviceName="db"),
        workload("DaemonSet", "agent"),
        objects.job("sum", 60),
        objects.pdb("db", minAvailable=1),
    )
    await k("create -f -", stdin=to_documents(*others))
    await objects.wait_for_count(k, "sts db", "availableReplicas", 1)
    await k("delete sts,ds,job,pdb --all --cascade=foreground", unordered=True)
    await k("get sts,ds,job,pdb,pods")
