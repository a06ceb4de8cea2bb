"""``unmoor demo`` on the bundled example, on custom folders and on invalid input."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import yaml

from tests.support.app.demo import ROOT, SHOP, parse_result, run_demo
from unmoor.app.manifests.reader import read_manifests

QUICKSTART = ROOT / "examples" / "quickstart"
DEPLOY = ROOT / "deploy"


def test_bundled_demo_passes_and_reports_cost() -> None:
    result = run_demo("-o", "json")
    report = parse_result(result)

    assert result.exit_code == 0, result.output
    assert len(report["checks"]) > 3
    assert all(check["held"] for check in report["checks"])
    assert [check["held"] for check in report["shutdowns"]["checks"]] == 5 * [True]
    assert len(report["nodes_removed"]) == 12
    assert report["evictions"] == 18
    assert report["refusals"] > 0, "the budget had to hold something back"
    assert 0 < report["usd_per_h_after"] < report["usd_per_h_before"]
    assert report["spent_usd"] > 0
    saved = report["saved"]
    assert (saved["commands"], saved["moved_pods"]) == (2, 1)
    by_method = {summary.pop("method"): summary for summary in report["done"]}
    assert by_method["drift"] == {"commands": 5, "nodes": 5, "moved_pods": 12}
    assert by_method["emptiness"] == {"commands": 1, "nodes": 1, "moved_pods": 0}
    assert saved["moved_pods"] + 12 + 3 + 2 == report["evictions"], "no pod moved more than once"
    # The other two nodes that are gone cost less.
    cost_drop = report["usd_per_h_before"] - report["usd_per_h_after"]
    mailer_usd_per_h = 0.02907  # the spot node that is added last
    assert 0 < saved["usd_per_h"] <= cost_drop + mailer_usd_per_h


def test_timeline_is_printed_in_order() -> None:
    output = run_demo("-v").stdout

    milestones = [
        "The cluster comes up",
        "kubectl apply: deployment/shop/cart",
        "finds no place",
        "ordered general-",
        "(shop/cart-",
        "on-demand in us-east-1a, from",
        "USD/h (catalogue us-east-1 ",
        "launched batch-",
        "spot, 0.02754 USD/h (catalogue us-east-1 2026-07-20, spot assumed)",
        "launched general-",
        "USD/h (catalogue us-east-1 2026-07-20)",
        "is ready for pods",
        "kubectl delete node",
        "its budget says not yet",
        "told the cloud to end",
        "Nodes that fall empty",
        "is empty; its time begins to run",
        "is Succeeded",
        "The bill falls",
        "kubectl scale deployment/shop/gallery --replicas=3",
        "is Pending: empty, saves 0.459 USD/h",
        "is Succeeded",
        "the machines cost",
        "1 pod fits elsewhere with one cheaper machine, saves 0.0765 USD/h; first comes c6a.large",
        "is Launching",
        "is ready for pods",
        "is Deleting",
        "is Succeeded",
        "the machines cost 0.4887 USD/h now",
        "A newer image",
        "a newer image is published: ami-al2-2; unmoor looks for one every 60 seconds",
        *5 * ("has drifted, AMIDrift: image ami-al2 -> ami-al2-2",),
        *5 * ("AMIDrift: image ami-al2 -> ami-al2-2", "is Launching", "is ready", "is Succeeded"),
        *("A spot interruption", "spot warning:", "ordered batch-", "is ready for pods"),
        *("asked shop/mailer-", "told the cloud to end"),
        "consolidation: 2 commands save 0.5355 USD/h and moved 1 pod",
        "drift: 5 commands took 5 nodes out of service and moved 12 pods",
        "held    every machine has the newer image",
        *("A node reboots", "is shutting down", "db-0 has stopped in phase 1", "in phase 2"),
        *("A node loses power", "has proof", "out-of-service", "db-0 is force deleted"),
        *("db-data is detached", "db-0 is ready", "removed the taint"),
        "held    pod/shop/db-0 runs on another node",
    ]
    for milestone in milestones:
        _, match, output = output.partition(milestone)
        assert match, f"not told, or not in its place: {milestone}"


def test_default_output_fits_on_two_screens() -> None:
    short, full = run_demo().stdout.splitlines(), run_demo("-v").stdout.splitlines()

    assert len(short) <= 85
    assert max(map(len, short)) <= 100
    assert [line for line in short if line not in full] == ["12 nodes removed"]
    assert [line for line in short if line.startswith("PASS")] == [
        line for line in full if line.startswith("PASS")
    ]
    text = "\n".join(short)
    assert text.count("; now ") == 6, "each stage ends with its outcome"
    assert "launched 1 node, evicted 3 pods, removed 1 node; now 9 nodes, 1.0517 USD/h" in text
    assert "consolidation: deleted 3 nodes, saves 0.459 USD/h" in text
    assert text.count("drift: replaced ") == 5


def test_same_seed_gives_same_output() -> None:
    first, again, other = (run_demo(str(QUICKSTART), "--seed", seed).stdout for seed in "778")
    assert first == again
    assert first != other


def test_blocking_pdb_is_reported_and_fails_demo(tmp_path: Path) -> None:
    for file in QUICKSTART.iterdir():
        text = file.read_text().replace("minAvailable: 5", "minAvailable: 6")
        (tmp_path / file.name).write_text(text)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "held by disruption budget shop/cart: 0 disruptions allowed" in result.stdout
    assert "was drained, ended and released" in result.stderr


def test_unmanaged_machines_are_not_launched(tmp_path: Path) -> None:
    """Without the managed-by annotation, the pods get new machines instead."""
    for file in QUICKSTART.iterdir():
        text = file.read_text().replace("    unmoor.dev/managed-by: quickstart", "    a: b")
        (tmp_path / file.name).write_text(text)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "launched general-a:" not in result.stdout
    assert "every machine has a node that is ready for pods" in result.stderr


POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: a"
PROVISIONER = (
    "{apiVersion: karpenter.sh/v1alpha5, kind: Provisioner, metadata: {name: a}, "
    "spec: {ttlSecondsAfterEmpty: 1}}"
)
ALIAS_BOMB = "a0: &a0 [x]\n" + "".join(
    f"a{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 10)}]\n" for n in range(30)
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        pytest.param("a: [", "is neither YAML nor JSON", id="not-yaml"),
        pytest.param("a: [", "a.yaml is neither YAML nor JSON: while parsing", id="which-file"),
        pytest.param("a: 1\nb: ]", "in line 2, column", id="which-line"),
        pytest.param("a: 1", "is no Kubernetes object: it has no kind", id="no-kind"),
        pytest.param("- 1", "is list, not an object", id="a-list"),
        pytest.param(
            "apiVersion: apps/v1\nkind: Deploymnt",
            "kind 'Deploymnt' is none of apps/v1: write Deployment",
            id="misspelt-kind",
        ),
        pytest.param("apiVersion: v1\nkind: Deployment", "write apps/v1", id="group-is-missing"),
        pytest.param("kind: [a]", "kind ['a']", id="kind-is-a-list"),
        pytest.param("apiVersion: v2\nkind: Pod", "apiVersion 'v2' of Pod", id="wrong-version"),
        pytest.param("apiVersion: v1\nkind: Pod", "without metadata.name", id="no-name"),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [{{name: a}}], priorityClassName: none}}",
            "a.yaml, document 1: pod/default/a cannot be created",
            id="refused-by-the-server",
        ),
        pytest.param("kind: List\nitems: 3", "items of a List is 3", id="list-of-nothing"),
        pytest.param(f"{POD}, labels: {{1: a}}}}", "the key 1 is no text", id="key-is-a-number"),
        pytest.param(f"{POD}, labels: {{a: .nan}}}}", "nan is no number", id="not-a-number"),
        pytest.param(f"{POD}, labels: {{a: .inf}}}}", "inf cannot be said", id="infinite"),
        pytest.param(f"{POD}, labels: !!set {{a}}}}", "cannot be said in JSON", id="set"),
        pytest.param(f"{POD}}}\nspec: &again [*again]", "too deep or too large", id="holds-itself"),
        pytest.param(f"{POD}}}\nspec: {'[' * 101}{']' * 101}", "too deep or too large", id="deep"),
        pytest.param(ALIAS_BOMB, "too deep or too large", id="grows"),
        pytest.param(
            f"{POD}, labels: [a]}}\nspec: {{nodeNam: a, hostNetwork: 1e30}}",
            "Pod a: metadata.labels is ['a']: write an object; spec.containers is missing: write "
            "an array; spec.nodeNam is no field: write nodeName; spec.hostNetwork is '1e30': write "
            "a boolean",
            id="wrong-types",
        ),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [{{name: a, resources: {{requests: {{cpu: lots}}}}}}]}}",
            "spec.containers[0].resources.requests.cpu is 'lots': write a quantity",
            id="wrong-quantity",
        ),
        pytest.param(
            PROVISIONER.replace("ttlSecondsAfterEmpty: 1", "ttlSecondAfterEmpty: 1"),
            "spec.ttlSecondAfterEmpty is no field: write ttlSecondsAfterEmpty",
            id="misspelt-field-of-ours",
        ),
        pytest.param(
            PROVISIONER.replace("Empty: 1", f"Empty: {10**30}"),
            f"spec.ttlSecondsAfterEmpty is {10**30}: write a number from",
            id="too-many-digits",
        ),
        pytest.param(
            "{apiVersion: sim.unmoor.dev/v1alpha1, kind: Instance, metadata: {name: a}, spec: 3}",
            "spec is 3: write an object",
            id="not-an-object",
        ),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [], terminationGracePeriodSeconds: 1.0e+30}}",
            "spec.terminationGracePeriodSeconds is 1e+30: write a number from",
            id="too-large-with-a-dot",
        ),
        pytest.param(
            "{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, "
            "spec: {replicas: 1000000, selector: {}, template: {}}}",
            "spec.replicas is 1000000: a rehearsal plays at most 10000",
            id="too-many-pods",
        ),
        pytest.param("", "holds no manifests", id="empty"),
        pytest.param("\x00", "is neither YAML nor JSON", id="binary"),
    ],
)
def test_invalid_manifest_is_one_line_error(tmp_path: Path, text: str, expected: str) -> None:
    (tmp_path / "a.yaml").write_text(text)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert expected in result.stderr
    assert len(result.stderr.splitlines()) == 1


def test_folder_without_pods_drains_nothing() -> None:
    result = run_demo(str(QUICKSTART.parent / "three-zones"))

    assert result.exit_code == 0, result.output
    assert "there are no pods, so there is nothing to drain" in result.stdout
    assert "0 nodes removed\n" in result.stdout


def test_folder_may_contain_passive_kinds(tmp_path: Path) -> None:
    for file in (*QUICKSTART.iterdir(), DEPLOY / "rbac.yaml"):
        shutil.copy(file, tmp_path)
    service = "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80}]}}"
    (tmp_path / "service.yaml").write_text(service)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 0, result.output
    assert "kubectl apply: service/default/a" in result.stdout
    assert "kubectl apply: clusterrole/unmoor" in result.stdout


HPA = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a}}"
CRON_JOB = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: a}}"
DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget, listKind: WidgetList}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object}}}}
"""
WIDGET = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: a}, spec: {}}"


def test_unserved_kinds_are_skipped(tmp_path: Path) -> None:
    """A kind whose CRD is in the folder is served."""
    for file in QUICKSTART.iterdir():
        shutil.copy(file, tmp_path)
    other = WIDGET.replace("v1", "v1beta1")
    extra = (HPA, CRON_JOB, WIDGET, other, DEFINITION)
    (tmp_path / "more.yaml").write_text("\n---\n".join(extra))

    result = run_demo(str(tmp_path))

    assert result.exit_code == 0, result.output
    skipped = "1 CronJob, 1 HorizontalPodAutoscaler, 1 Widget"
    assert f"left out, as the cluster does not serve them: {skipped}\n" in result.stderr
    assert "kubectl apply: widget/default/a" in result.stdout


def test_invalid_crd_is_reported(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(DEFINITION.replace("scope: Namespaced", "scope: 3"))

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "CustomResourceDefinition widgets.example.com: spec.scope is 3" in result.stderr


def test_folder_without_machines_or_provisioners_fails() -> None:
    result = run_demo(str(QUICKSTART / "3-shop.yaml"))

    assert result.exit_code == 1
    assert "there is neither a Provisioner nor a Machine among the manifests" in result.stderr
    assert "examples/shop/1-provisioners.yaml" in result.stderr


def test_existing_machines_are_used_before_provisioning() -> None:
    result = run_demo(str(QUICKSTART))

    assert result.exit_code == 0, result.output
    assert "launched general-a: m5.large in us-east-1a" in result.stdout
    _, _, first = result.stdout.partition("The cluster comes up")
    assert "ordered" not in first.partition("A node is deleted")[0]


def test_unschedulable_pod_is_reported_and_fails_demo(tmp_path: Path) -> None:
    for file in SHOP.iterdir():
        text = file.read_text().replace("memory: 5Gi", "memory: 5Pi")
        (tmp_path / file.name).write_text(text)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "no type has room for cpu 250m, memory 5Pi (the largest in memory is " in result.stdout
    assert "this did not hold: every pod has a place" in result.stderr
    assert "nothing has changed for 6" in result.stdout, "it goes on when nothing comes of waiting"
    pending = re.search(r"broken  every pod has a place \((.*)\)", result.stdout)
    assert pending, "in one line, however long"
    deleted = result.stdout.partition("kubectl delete node")[2]
    assert all(f"pod {pod} is gone" not in deleted for pod in pending[1].split(", "))


def test_missing_folder_is_reported(tmp_path: Path) -> None:
    result = run_demo(str(tmp_path / "nowhere"))

    assert result.exit_code == 1
    assert "nowhere does not exist" in result.stderr


def test_example_manifests_are_complete_and_commented() -> None:
    files = sorted(QUICKSTART.iterdir())
    assert files
    for file in files:
        text = file.read_text()
        documents = list(yaml.safe_load_all(text))

        assert text.startswith("# ")
        assert documents
        assert all(document["kind"] and document["metadata"]["name"] for document in documents)


def test_null_fields_are_dropped(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(
        "{apiVersion: v1, kind: Node, metadata: {name: a, labels: null}}"
    )

    ((_, body),) = read_manifests(tmp_path)

    assert body["metadata"] == {"name": "a"}


def test_unquoted_timestamp_stays_a_string(tmp_path: Path) -> None:
    text = (
        "{apiVersion: v1, kind: Node, metadata: {name: a, creationTimestamp: 2024-01-01T00:00:00Z}}"
    )
    (tmp_path / "a.yaml").write_text(text)

    ((_, body),) = read_manifests(tmp_path)

    assert body["metadata"]["creationTimestamp"] == "2024-01-01T00:00:00Z"


@pytest.mark.parametrize("kind", ["folder", "broken link"])
def test_unreadable_file_is_reported(tmp_path: Path, kind: str) -> None:
    if kind == "folder":
        (tmp_path / "a.yaml").mkdir()
    else:
        (tmp_path / "a.yaml").symlink_to(tmp_path / "nowhere")

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "a.yaml" in result.stderr
    assert len(result.stderr.splitlines()) == 1
