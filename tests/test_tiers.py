"""Every test has one stage, and every stage runs in exactly one tier."""

import ast
import re
from pathlib import Path, PurePosixPath

import pytest

from tests.support import tiers

TESTS = Path(__file__).parent
MAKEFILE = (TESTS.parent / "Makefile").read_text()
CI_SCRIPT = (TESTS.parent / ".ci/run").read_text()


def stages_run_by(targets):
    """Return the stages that these targets run whole, that is, without naming files."""
    recipes = dict(re.findall(r"^([\w.-]+):.*\n((?:\t.*\n)+)", MAKEFILE, re.MULTILINE))
    commands = "".join(recipes.get(target, "") for target in re.findall(r"[\w.-]+", targets))
    selections = re.findall(r' -m ("[^"]+"|\w+)(?!\w| tests/\S+\.py| \$\(\w+_TESTS\))', commands)
    return [word for word in re.findall(r"\w+", " ".join(selections)) if word in tiers.STAGES]


def exists(entry):
    path, _, function = entry.partition("::")
    if not function or not (TESTS / path).exists():
        return (TESTS / path).exists()
    module = ast.parse((TESTS / path).read_text())
    return any(getattr(node, "name", None) == function for node in module.body)


def test_every_stage_runs_in_exactly_one_tier():
    ci = " ".join(re.findall(r"^\w+=\((.*)\)", CI_SCRIPT, re.MULTILINE))
    soak = re.search(r"^SOAK \?= (.*)", MAKEFILE, re.MULTILINE)[1]

    assert stages_run_by("test") == ["quick"]
    assert stages_run_by("e2e-vm") == ["vm"]
    assert sorted([*stages_run_by(ci), *stages_run_by(soak), "vm"]) == sorted(tiers.STAGES)


def test_every_collected_test_has_exactly_one_stage(request):
    wrong = [
        item.nodeid
        for item in request.session.items
        if len({marker.name for marker in item.iter_markers()} & set(tiers.STAGES)) != 1
    ]

    assert wrong == [], "stages come from tests/tiers.toml, not from decorators"


def test_the_table_lists_existing_tests_once_under_known_stages():
    assert set(tiers.TABLE) <= set(tiers.STAGES)
    assert len(tiers.LISTED) == sum(map(len, tiers.TABLE.values()))
    entries = (*tiers.LISTED, *tiers.SAMPLED)
    assert [entry for entry in entries if not exists(entry)] == [], "update tests/tiers.toml"


@pytest.mark.parametrize(
    ("test", "markers", "stage"),
    [
        ("new/test_new.py::test_new", set(), "quick"),
        ("new/test_new.py::test_new", {"slow"}, "ci_slow"),
        ("new/test_new.py::test_new", {"slow", "e2e"}, "ci_e2e"),
        ("analysis/plan/test_plan_validity.py::test_new", set(), "ci_slow"),
        ("analysis/plan/test_plan_validity.py::test_new", {"e2e"}, "ci_e2e"),
        ("analysis/plan/test_plan_validity.py::test_sample_cluster_plan_is_valid", set(), "quick"),
        ("e2e/karpenter/test_new.py::test_new", {"e2e"}, "ci_karpenter"),
        ("e2e/vm/test_new.py::test_new", {"e2e"}, "vm"),
        ("chaos/e2e/test_new.py::test_new", {"e2e"}, "soak_e2e"),
    ],
)
def test_stage_follows_markers_and_the_most_specific_entry(test, markers, stage):
    module, function = test.split("::")

    assert tiers.resolve_stage(PurePosixPath(module), function, markers) == stage


@pytest.mark.parametrize(
    ("module", "markers", "stage"),
    [
        ("new/test_new.py", {"slow"}, "ci_slow"),
        ("scenarios/test_floor.py", set(), "quick"),
        ("scenarios/test_floor.py", {"slow"}, "soak_slow"),
        ("e2e/test_observe_mode.py", {"e2e"}, "soak_e2e"),
    ],
)
def test_a_case_outside_the_sample_moves_only_if_it_is_slow_and_listed(module, markers, stage):
    path = PurePosixPath(module)

    assert tiers.resolve_stage(path, "test_new", markers, is_in_sample=False) == stage


@pytest.mark.parametrize(("count", "drawn"), [(1, 1), (2, 1), (3, 1), (4, 2), (30, 10)])
def test_a_sample_has_a_third_of_the_cases_in_whatever_order_they_come(count, drawn):
    names = [f"test_new[{number}]" for number in range(count)]

    assert len(tiers.draw_sample(names)) == drawn
    assert tiers.draw_sample(names) == tiers.draw_sample(names[::-1])


@pytest.mark.parametrize(
    ("module", "source", "stages"),
    [
        ("new/test_new.py", "", "quick"),
        ("new/test_new.py", "@pytest.mark.slow\ndef test_new(): ...\n", "quick ci_slow"),
        ("new/test_new.py", "pytestmark = pytest.mark.slow\n", "ci_slow"),
        ("new/test_new.py", "param(1, marks=pytest.mark.soak_slow)", "quick soak_slow"),
        ("new/e2e/test_new.py", "", "ci_e2e"),
        ("contract/test_new.py", "", "quick ci_e2e"),
        ("sim/http/test_new.py", "", "soak_slow"),
        ("app/cli/test_run.py", "", "quick ci_slow"),
        ("scenarios/test_floor.py", "pytestmark = pytest.mark.slow\n", "ci_slow soak_slow"),
        ("e2e/test_new.py", "param(1, marks=pytest.mark.soak_e2e)", "ci_e2e soak_e2e"),
    ],
)
def test_a_stage_imports_only_modules_that_may_have_its_tests(module, source, stages):
    assert tiers.list_possible_stages(PurePosixPath(module), source) == set(stages.split())
