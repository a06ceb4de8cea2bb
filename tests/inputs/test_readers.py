"""Every reader takes the same encodings and line ends, and names what it refuses."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, node, obj, pod
from tests.support.kube.kubeconfigs import kubeconfig, load_file
from unmoor.app.agent.options import ConfigOptions, load_config
from unmoor.app.cli import main
from unmoor.errors import Failure
from unmoor.inputs.documents import load_documents
from unmoor.inputs.files import InputError, LimitError, to_text
from unmoor.kube.rest_config import ConfigError
from unmoor.model import kinds
from unmoor.policy.shutdown.config import Parsed
from unmoor.sim.manifests.reader import read_manifests
from unmoor.sim.replay.expectations import read_expectations
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import from_files
from unmoor.snapshot.pricing import load_price_book

PERIODS = {"shutdownGracePeriod": "45s", "shutdownGracePeriodCriticalPods": "15s"}
KUBELET = {"kind": "KubeletConfiguration", **PERIODS}
NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}
PRICES = {"m5.large": {"*": {"spot": 0.25}}}
TYPE = {
    "name": "big",
    "resources": {"cpu": "4"},
    "offerings": [{"zone": "a", "capacityType": "spot", "price": 0.25}],
}


def read_kubelet(file: Path | None, directory: Path | None = None) -> Parsed:
    flags = dict.fromkeys(("period", "critical_period", "by_priority", "feature_gates"), "")
    return load_config(ConfigOptions(config_file=file, config_dir=directory, **flags))


def read_kubelet_period(file: Path) -> float:
    if errors := (parsed := read_kubelet(file)).errors:
        raise Failure(errors[0])
    return parsed.config.period_s


def read_type_names(file: Path) -> list[str]:
    catalog, _ = PriceSource(str(file)).build_catalog((), is_managed=False)
    return list(catalog.types_by_name)


READERS: dict[str, tuple[Any, Callable[[Path], Any], Any]] = {
    "dump": (node("a"), lambda file: len(from_files([file]).store.all(kinds.NODES)), 1),
    "manifest": (NAMESPACE, lambda file: read_manifests(file)[0][1], NAMESPACE),
    "kubeconfig": (kubeconfig(), lambda file: load_file(file).namespace, "default"),
    "kubelet": (KUBELET, read_kubelet_period, 45),
    "expectations": ({"podsKept": ["é"]}, lambda f: read_expectations(str(f)).pods_kept, ("é",)),
    "prices": (PRICES, lambda file: [*load_price_book(str(file)).listed.values()], [0.25]),
    "types": ([TYPE], read_type_names, ["big"]),
}
FORMS: dict[str, Callable[[str], bytes]] = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16 without bom": lambda text: text.encode("utf-16-be"),
    "utf-32": lambda text: text.encode("utf-32"),
    "windows-1252": lambda text: text.encode("cp1252"),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "trailing separator": lambda text: f"{text}\n---\n".encode(),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("reader", READERS)
def test_every_reader_takes_every_form(tmp_path: Path, reader: str, form: str) -> None:
    document, read, expected = READERS[reader]
    texts = [json.dumps(document, indent="\t", ensure_ascii=False)]
    if reader not in {"prices", "types"}:
        texts.append(yaml.safe_dump(document, allow_unicode=True))
    for text in texts:
        (tmp_path / "file").write_bytes(FORMS[form](text))
        assert read(tmp_path / "file") == expected


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("problem", ["larger than the limit of", "a zip archive or a workbook"])
def test_every_reader_names_what_it_refuses(tmp_path: Path, reader: str, problem: str) -> None:
    with (tmp_path / "file").open("wb") as file:
        if "zip" in problem:
            file.write(b"PK\3\4")
        else:
            file.truncate(5 * 2**30)  # sparse
    with pytest.raises((Failure, ConfigError)) as raised:
        READERS[reader][1](tmp_path / "file")
    assert problem in f"{raised.value} {getattr(raised.value, 'details', '')}"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32", "cp1252"])
@pytest.mark.parametrize("text", ["", "{}", "é\n", "£5", "a: ½\n", "€ per hour;1\xa0000", "a~{b~}"])
def test_a_short_text_is_not_taken_for_another_encoding(text: str, encoding: str) -> None:
    assert to_text(text.encode(encoding)) == text


@pytest.mark.parametrize("encoding", ["utf-8", "cp1252"])
def test_the_first_accent_may_be_at_the_end_of_a_long_file(encoding: str) -> None:
    assert to_text(("a: 1\n" * 200_000 + "b: é\n").encode(encoding)).endswith("b: é\n")


def test_a_binary_file_is_named_as_such() -> None:
    with pytest.raises(InputError, match="not a text file"):
        to_text(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR")


@pytest.mark.parametrize("prefix", ["", "a: "], ids=["json", "yaml"])
def test_nesting_limit(prefix: str) -> None:
    depth = 99 if prefix else 100
    assert load_documents(prefix + "[" * depth + "]" * depth)
    for excess in (depth + 1, 1_000_000):
        with pytest.raises(LimitError, match="limit of 100 levels"):
            load_documents(prefix + "[" * excess + "]" * excess)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{\n"a": 1\n"b": 2}', "line 3, column 1: invalid JSON"),
        ("a: 1\n---\nb: ]", "line 3, column 4: neither JSON nor valid YAML"),
        ("a:\n\tb: 1", "line 2, column 1: .*indent with spaces"),
        ("a:\xa01\nb: 2", "replace the no-break space"),
        ("```yaml\na: 1\n```", "remove the lines with ```"),
        ('// ours\n{\n"a": 1}', "remove the comment"),
        ('{"a": NaN}', "nan is not a valid JSON number"),
        ('{"a": "\\ud800"}', "an escape is invalid"),
    ],
)
def test_errors_give_the_cause(text: str, message: str) -> None:
    with pytest.raises(InputError, match=message):
        load_documents(text)


@pytest.mark.parametrize("dump", [json.dumps, yaml.safe_dump])
def test_manifests_may_be_appended_kubectl_output(tmp_path: Path, dump: Any) -> None:
    other = NAMESPACE | {"metadata": {"name": "b"}}
    (tmp_path / "A.YAML").write_text(f"Warning: v1: old\n{dump(NAMESPACE)}\n{dump(other)}")
    os.mkfifo(tmp_path / "pipe.yaml")
    assert [ref.name for ref, _ in read_manifests(tmp_path)] == ["a", "b"]


def test_prices_may_come_from_a_pipe() -> None:
    source, sink = os.pipe()
    with os.fdopen(source), os.fdopen(sink, "w") as writer:
        writer.write(json.dumps(PRICES))
        writer.close()
        catalog, _ = PriceSource(f"/dev/fd/{source}").build_catalog((), is_managed=True)
    assert 0.25 in {o.price_usd_per_h for o in catalog.types_by_name["m5.large"].offerings}


@pytest.mark.parametrize("name", ["", " big "])
def test_type_name_that_matches_no_label_is_refused(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").write_text(json.dumps([TYPE | {"name": name}]))
    with pytest.raises(Failure, match=r"\$\[0\]\.name"):
        read_type_names(tmp_path / "file")


def talos(**fields: Any) -> dict[str, Any]:
    return {"version": "v1alpha1", "machine": {"kubelet": {"extraConfig": fields}}}


@pytest.mark.parametrize(
    "documents",
    [
        [{"kubeletconfig": {"maxPods": 110, **PERIODS}}],
        [talos(**PERIODS), {"kind": "HostnameConfig"}],
        [{"kind": "ClusterConfiguration"}, KUBELET],
    ],
    ids=["configz", "talos", "kubeadm"],
)
def test_wrapped_kubelet_config_is_read(tmp_path: Path, documents: list[Any]) -> None:
    (tmp_path / "file").write_text(yaml.safe_dump_all(documents))
    parsed = read_kubelet(tmp_path / "file")
    assert (parsed.errors, parsed.warnings) == ((), ())
    assert [bucket.period_s for bucket in parsed.config.buckets] == [30, 15]


def aliased(levels: int) -> Any:
    return [aliased(levels - 1)] * 10 if levels else "x"


@pytest.mark.parametrize(
    ("documents", "message"),
    [
        ([talos(shutdownGracePeriod="45s")], "Talos's defaults apply"),
        ([{"settings": {"kubernetes": PERIODS}}], "settings.kubernetes.shutdownGracePeriod is not"),
        ([{"hello": 1}], "no kind and no common kubelet field"),
        ([{"kind": "NodeConfig", "spec": PERIODS}], "unexpected kind 'NodeConfig'"),
        ([KUBELET, KUBELET], "2 documents are a KubeletConfiguration"),
        ([{"shutdownGracePeriod": aliased(5)}], "must be a duration"),
        ([{"shutdownGracePeriod": aliased(12)}], "an alias expands too far"),
    ],
)
def test_other_kubelet_config_is_refused(tmp_path: Path, documents: Any, message: str) -> None:
    (tmp_path / "file").write_text(yaml.safe_dump_all(documents))
    [error] = read_kubelet(tmp_path / "file").errors
    assert message in error
    assert len(error) < 400


def test_empty_kubelet_config_and_fifo_are_named(tmp_path: Path) -> None:
    (tmp_path / "empty").write_text("# nothing\n---\n")
    os.mkfifo(tmp_path / "pipe.conf")
    parsed = read_kubelet(tmp_path / "empty", tmp_path)
    assert "empty: the file is empty" in str(*parsed.warnings)
    assert "pipe.conf: not a regular file" in str(*parsed.errors)


@pytest.mark.parametrize("output", ["text", "markdown", "json", "html"])
def test_plan_reports_a_stray_file_once(tmp_path: Path, output: str) -> None:
    (tmp_path / "cluster.json").write_bytes(encode_list(node("a"), pod("p", "a")))
    (tmp_path / "stray.json").write_text('{"hello": 1}')
    result = CliRunner().invoke(main, ["plan", "--from", str(tmp_path), "-o", output])
    assert "".join(result.output.split()).count("neitherkindnoritems") == 1


def test_check_of_incomplete_input_says_that_it_fails(tmp_path: Path) -> None:
    (tmp_path / "dump").write_bytes(encode_list(obj("Namespace", "a")))
    for level, text, code in (("error", "The check fails", 1), ("never", "No problems found", 0)):
        result = CliRunner().invoke(main, f"check --from {tmp_path}/dump --fail-on {level}")
        assert (text in result.stdout, result.exit_code) == (True, code)
        assert ("No problems" in result.stdout) == (code == 0)


def test_tag_directives_and_binary_values_are_read() -> None:
    document = "%TAG !k! tag:yaml.org,2002:\n# note\n---\na: !k!str 1\nb: !!binary aGk=\n...\n"
    assert load_documents(document * 2) == [{"a": "1", "b": "hi"}] * 2


def test_plan_names_a_truncated_dump_first(tmp_path: Path) -> None:
    path = tmp_path / "cut.json"
    items = json.dumps([node("a"), node("b")])
    path.write_text('{"items": ' + items[:-20])

    result = CliRunner().invoke(main, ["plan", "--from", str(path)])

    assert result.exit_code == 0
    assert "the JSON is truncated" in " ".join(result.output.split("!")[1].split())


def test_a_whole_number_with_a_point_is_an_integer_in_manifests(tmp_path: Path) -> None:
    pdb = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "a"}}
    (tmp_path / "a.json").write_text(json.dumps(pdb | {"spec": {"minAvailable": 2.0}}))

    ((_, body),) = read_manifests(tmp_path)

    assert repr(body["spec"]["minAvailable"]) == "2"
