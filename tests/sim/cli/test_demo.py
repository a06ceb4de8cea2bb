"""``unmoor demo`` on the bundled example, on custom folders and on invalid input."""

import re
import shutil
from pathlib import Path

import click
import pytest
import yaml

from tests.support.sim.demo import ROOT, SHOP, parse_result, run_demo
from unmoor.sim.manifests.reader import read_manifests

QUICKSTART = ROOT / "examples" / "quickstart"
DEPLOY = ROOT / "deploy"


def assert_in_order(output: str, milestones: list[str]) -> None:
    for milestone in milestones:
        _, match, output = output.partition(milestone)
        assert match, f"missing or out of order: {milestone}"


def test_bundled_demo_passes_and_reports_cost() -> None:
    result = run_demo("-o", "json")
    report = parse_result(result)

    assert result.exit_code == 0, result.output
    assert len(report["checks"]) > 3
    assert all(check["held"] for check in report["checks"])
    assert [check["held"] for check in report["shutdowns"]["checks"]] == 5 * [True]
    assert [check["held"] for check in report["beside"]["checks"]] == 9 * [True]
    assert [check["held"] for check in report["webhook"]["checks"]] == 2 * [True]
    assert len(report["nodes_removed"]) == 13
    assert report["evictions"] == 19
    assert report["refusals"] > 0, "the PDB must have blocked an eviction"
    assert 0 < report["usd_per_h_after"] < report["usd_per_h_before"]
    assert report["spent_usd"] > 0
    saved = report["saved"]
    assert (saved["commands"], saved["moved_pods"]) == (2, 1)
    by_method = {summary.pop("method"): summary for summary in report["done"]}
    assert by_method["drift"] == {"commands": 5, "nodes": 5, "moved_pods": 12}
    assert by_method["emptiness"] == {"commands": 1, "nodes": 1, "moved_pods": 0}
    assert by_method["expiration"] == {"commands": 1, "nodes": 1, "moved_pods": 1}
    assert saved["moved_pods"] + 12 + 3 + 2 + 1 == report["evictions"], "no pod moved twice"
    # The other two nodes that are gone cost less.
    cost_drop = report["usd_per_h_before"] - report["usd_per_h_after"]
    added_usd_per_h = 0.02907 + 0.0765  # the nodes of the mailer and the game
    assert 0 < saved["usd_per_h"] <= cost_drop + added_usd_per_h


def test_timeline_is_printed_in_order() -> None:
    output = run_demo("-v").stdout
    milestones = [
        *("By default, a new pod is ready", "karpenter launched default-", "would replace"),
        *("unmoor adopt nodepool/default", "unmoor    evicted shop/web-", "karpenter terminating"),
        *("surge: pod shop/checkout-", "A bad node image", "has drifted", "is halted"),
        *("revert the image", "drift: deleted", "unmoor release nodepool/default"),
        *("karpenter deleted", "PASS  the bad image halted at the first node"),
        *("kubectl drain node-", "admission webhook", "is ready on node-", "evicted shop/web-"),
        *("Without Karpenter", "kubectl apply: deployment/shop/cart"),
        "is unschedulable",
        "created NodeClaim general-",
        "(shop/cart-",
        "on-demand in us-east-1a, from",
        "USD/h (catalog us-east-1 ",
        "launched batch-",
        "spot, 0.02754 USD/h (catalog us-east-1 2026-07-20, spot estimated)",
        "launched general-",
        "USD/h (catalog us-east-1 2026-07-20)",
        "is initialized",
        *("kubectl delete node", "blocked by a PDB; retrying", "terminating instance"),
        "An empty node",
        "is Succeeded",
        "Consolidation",
        "kubectl -n shop scale deployment/gallery --replicas=3",
        "is Pending: empty",
        "is Succeeded",
        "deleted 3 nodes, saves 0.459 USD/h",
        "cluster cost:",
        "1 pod fits elsewhere with one cheaper node, saves 0.0765 USD/h; replacement: c6a.large",
        "is Launching",
        "is initialized",
        "is Deleting",
        "is Succeeded",
        "cluster cost: 0.4887 USD/h",
        "Nodes that have drifted",
        "publish a new image: ami-al2023-2",
        *5 * ("has drifted, AMIDrift: image ami-al2023 -> ami-al2023-2",),
        *3 * ("ami-al2023-2; launching 1 replacement", "is Launching", "is ready", "is Succeeded"),
        *("A spot node", "will be reclaimed", "created NodeClaim batch-"),
        *("is initialized", "evicted shop/mailer-", "terminating instance"),
        *("An expired node", "has expired", "keeps the expired node of shop/game-"),
        *("karpenter.sh/do-not-evict", "evicted shop/game-", "expiration: replaced"),
        "consolidation: 2 commands save 0.5355 USD/h and moved 1 pod",
        "drift: 5 commands removed 5 nodes and moved 12 pods",
        "PASS  every node runs the new image",
        *(
            "A graceful reboot",
            "is shutting down",
            "db-0 stopped in shutdown phase 1",
            "in shutdown phase 2",
        ),
        *("After a power loss", "as stopped", "out-of-service", "db-0 was force-deleted"),
        *("db-data is detached", "db-0 is ready", "removed the taint"),
        "PASS  pod/shop/db-0 runs on another node",
    ]
    assert_in_order(output, milestones)
    # The Job may end just before or after the start of the section on the empty node.
    assert_in_order(output, ["is empty; consolidateAfter starts now", "is Pending: empty for"])


def test_default_output_tells_a_story_in_70_lines_of_80_columns() -> None:
    text = run_demo().stdout
    lines = text.splitlines()

    assert len(lines) <= 70
    assert max(map(len, lines)) <= 80
    assert "annotate" not in text
    assert "PASS" not in text
    assert lines[-1].startswith("All 33 checks passed.")
    milestones = [
        *("unmoor adopt", "so it surges", "the new pod is ready; evicted the old one"),
        *("on 1 of 4 nodes", "halted the rollout", "9 of 11 pods are ready"),
        *("revert the image", "all 11 pods are ready", "unmoor release"),
        *("kubectl drain node-", "refused the eviction until a new pod was ready"),
        *("kubectl delete node", "waited until a PDB", "An empty node", "removed 1 node"),
        *("deleted 3 nodes, which saves 0.459 USD/h", "replaced 1 node", "publish a new image"),
        *("removed 5 nodes", "will be reclaimed", "launched 1 node, evicted 2 pods"),
        *("keeps the expired node", "do-not-evict", "launched 1 node, evicted 1 pod"),
        *("shutdown phase 1", "shutdown phase 2", "out-of-service", "force-deleted"),
    ]
    assert_in_order(text, milestones)


def test_lines_wrap_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"FORCE_COLOR": "1", "TERM": "xterm", "COLUMNS": "60"}.items():
        monkeypatch.setenv(name, value)

    lines = click.unstyle(run_demo("--only=shutdown", "--pace=0").stdout).splitlines()

    assert max(map(len, lines)) <= 60
    assert 20 * " " + "phase 2" in lines


def test_same_seed_gives_same_output() -> None:
    first, again, other = (run_demo("-v", str(QUICKSTART), "--seed", seed).stdout for seed in "778")
    assert first == again
    assert first != other


def test_blocking_pdb_is_reported_and_fails_demo(tmp_path: Path) -> None:
    for file in QUICKSTART.iterdir():
        text = file.read_text().replace("minAvailable: 5", "minAvailable: 6")
        (tmp_path / file.name).write_text(text)

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "blocked by PDB shop/cart: 0 disruptions allowed" in result.stdout
    assert "was drained, terminated and removed" in result.stderr
    assert "\nFAIL  node " in result.stdout
    assert "PASS" not in result.stdout


def test_unmanaged_node_claims_are_not_launched(tmp_path: Path) -> None:
    """Without the managed-by annotation, the pods get new machines instead."""
    for file in QUICKSTART.iterdir():
        text = file.read_text().replace("unmoor.dev/managed-by: quickstart", "a: b")
        (tmp_path / file.name).write_text(text)

    result = run_demo("-v", str(tmp_path))

    assert result.exit_code == 1
    assert "launched general-a:" not in result.stdout
    assert "every NodeClaim is initialized" in result.stderr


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
        pytest.param("a: [", "neither JSON nor valid YAML", id="not-yaml"),
        pytest.param("a: [", "a.yaml: line 2, column 1: neither JSON", id="which-file"),
        pytest.param("a: 1\nb: ]", "line 2, column 4", id="which-line"),
        pytest.param("a: 1", "is not a Kubernetes object: add a kind", id="no-kind"),
        pytest.param("- 1", "expected an object with a kind, got list", id="a-list"),
        pytest.param(
            "apiVersion: apps/v1\nkind: Deploymnt",
            "unknown kind 'Deploymnt' in apps/v1: did you mean Deployment?",
            id="misspelt-kind",
        ),
        pytest.param("apiVersion: v1\nkind: Deployment", "expected apps/v1", id="group-is-missing"),
        pytest.param("kind: [a]", "kind ['a']", id="kind-is-a-list"),
        pytest.param("apiVersion: v2\nkind: Pod", "apiVersion 'v2' for Pod", id="wrong-version"),
        pytest.param("apiVersion: v1\nkind: Pod", "has no metadata.name", id="no-name"),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [{{name: a}}], priorityClassName: none}}",
            "a.yaml, document 1: pod/default/a cannot be created",
            id="rejected-by-the-server",
        ),
        pytest.param("kind: List\nitems: 3", "items of a List is 3", id="list-without-array"),
        pytest.param(f"{POD}, labels: {{[1]: a}}}}", "key is not a string", id="key-is-a-list"),
        pytest.param(
            f"{POD}, labels: {{a: .nan}}}}", "nan is not a valid JSON number", id="not-a-number"
        ),
        pytest.param(
            f"{POD}, labels: {{a: .inf}}}}", "inf is not a valid JSON number", id="infinite"
        ),
        pytest.param(f"{POD}, labels: !!set {{a}}}}", "is not a valid JSON value", id="set"),
        pytest.param(
            f"{POD}}}\nspec: &again [*again]",
            "*again is undefined or contains itself",
            id="recursive-alias",
        ),
        pytest.param(f"{POD}}}\nspec: {'[' * 101}{']' * 101}", "limit of 100 levels", id="deep"),
        pytest.param(ALIAS_BOMB, "limit of 10 MiB", id="alias-bomb"),
        pytest.param(
            f"{POD}, labels: [a]}}\nspec: {{nodeNam: a, hostNetwork: 1e30}}",
            "Pod a: metadata.labels is ['a']: expected an object; spec.containers is required: "
            "expected an array; unknown field spec.nodeNam: did you mean nodeName?; "
            "spec.hostNetwork is '1e30': expected a boolean",
            id="wrong-types",
        ),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [{{name: a, resources: {{requests: {{cpu: lots}}}}}}]}}",
            "spec.containers[0].resources.requests.cpu is 'lots': expected a quantity",
            id="wrong-quantity",
        ),
        pytest.param(
            PROVISIONER.replace("ttlSecondsAfterEmpty: 1", "ttlSecondAfterEmpty: 1"),
            "unknown field spec.ttlSecondAfterEmpty: did you mean ttlSecondsAfterEmpty?",
            id="misspelt-crd-field",
        ),
        pytest.param(
            PROVISIONER.replace("Empty: 1", f"Empty: {10**30}"),
            f"spec.ttlSecondsAfterEmpty is {10**30}: expected a number from",
            id="too-many-digits",
        ),
        pytest.param(
            "{apiVersion: sim.unmoor.dev/v1alpha1, kind: Instance, metadata: {name: a}, spec: 3}",
            "spec is 3: expected an object",
            id="not-an-object",
        ),
        pytest.param(
            f"{POD}}}\nspec: {{containers: [], terminationGracePeriodSeconds: 1.0e+30}}",
            "spec.terminationGracePeriodSeconds is 1e+30: expected a number from",
            id="too-large-with-a-dot",
        ),
        pytest.param(
            "{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, "
            "spec: {replicas: 1000000, selector: {}, template: {}}}",
            "spec.replicas is 1000000: the simulator supports at most 10000",
            id="too-many-pods",
        ),
        pytest.param("", "contains no manifests", id="empty"),
        pytest.param("\x00", "not a text file", id="binary"),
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


def test_v1alpha5_manifests_run_under_their_own_names(tmp_path: Path) -> None:
    shutil.copytree(QUICKSTART.parent / "v1alpha5", tmp_path, dirs_exist_ok=True)
    shop = (QUICKSTART / "3-shop.yaml").read_text()
    (tmp_path / "3-shop.yaml").write_text(shop.replace("sh/nodepool", "sh/provisioner-name"))

    result = run_demo("-v", str(tmp_path))

    assert result.exit_code == 0, result.output
    assert "PASS  every Machine is initialized" in result.stdout
    assert "was drained, terminated and removed" in result.stdout
    assert not re.search("nodepool|nodeclaim", result.stdout, re.IGNORECASE)


def test_folder_may_contain_passive_kinds(tmp_path: Path) -> None:
    for file in (*QUICKSTART.iterdir(), DEPLOY / "rbac.yaml"):
        shutil.copy(file, tmp_path)
    service = "{apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80}]}}"
    (tmp_path / "service.yaml").write_text(service)

    result = run_demo("-v", str(tmp_path))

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

    result = run_demo("-v", str(tmp_path))

    assert result.exit_code == 0, result.output
    skipped = "1 CronJob, 1 HorizontalPodAutoscaler, 1 Widget"
    assert f"skipped kinds that the cluster does not serve: {skipped}\n" in result.stderr
    assert "kubectl apply: widget/default/a" in result.stdout


def test_invalid_crd_is_reported(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(DEFINITION.replace("scope: Namespaced", "scope: 3"))

    result = run_demo(str(tmp_path))

    assert result.exit_code == 1
    assert "CustomResourceDefinition widgets.example.com: spec.scope is 3" in result.stderr


def test_folder_without_node_claims_or_node_pools_fails() -> None:
    result = run_demo(str(QUICKSTART / "3-shop.yaml"))

    assert result.exit_code == 1
    assert "the manifests contain no NodePool or Provisioner" in result.stderr
    assert "examples/shop/1-nodepools.yaml" in result.stderr


def test_existing_node_claims_are_used_before_provisioning() -> None:
    result = run_demo("-v", str(QUICKSTART))

    assert result.exit_code == 0, result.output
    assert "launched general-a: m5.large in us-east-1a" in result.stdout
    startup, _ = result.stdout.split("A deleted node")
    assert "created NodeClaim" not in startup


def test_unschedulable_pod_is_reported_and_fails_demo(tmp_path: Path) -> None:
    for file in SHOP.iterdir():
        text = file.read_text().replace("memory: 5Gi", "memory: 5Pi")
        (tmp_path / file.name).write_text(text)

    result = run_demo("-v", str(tmp_path))

    assert result.exit_code == 1
    assert (
        "no instance type is large enough for cpu 250m, memory 5Pi (the largest in memory is "
        in result.stdout
    )
    assert "failed checks: every pod is scheduled" in result.stderr
    assert "nothing has changed for 6" in result.stdout, "the demo stops waiting and continues"
    pending = re.search(r"FAIL  every pod is scheduled \((.*)\)", result.stdout)
    assert pending, "the check is not wrapped"
    deleted = result.stdout.partition("kubectl delete node")[2]
    assert all(f"pod {pod} was deleted" not in deleted for pod in pending[1].split(", "))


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
