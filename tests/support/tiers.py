"""Assigns every test to exactly one stage. A stage is a marker that one make target selects."""

import re
import tomllib
from pathlib import Path

STAGES = (
    "quick",
    "ci_slow",
    "ci_e2e",
    "ci_karpenter",
    "soak_slow",
    "soak_e2e",
    "soak_provider",
    "soak_nodes",
    "soak_apps",
    "vm",
)
TABLE = tomllib.loads((Path(__file__).parents[1] / "tiers.toml").read_text())
LISTED = {entry: stage for stage, entries in TABLE.items() for entry in entries}
SHARING_KARPENTER = ("beside_faults", "beside_jobs", "beside_waves", "handover")
"""These modules leave nothing behind but workloads and NodePools, so one cluster serves them."""


def shares_karpenter(nodeid):
    return any(nodeid.startswith(f"tests/e2e/karpenter/test_{m}.py") for m in SHARING_KARPENTER)


def list_possible_stages(module, source):
    """Tell from a module's path and source, without importing it, which stages may need it."""
    certain = set(re.findall(r"^pytestmark = pytest\.mark\.(slow|e2e)$", source, re.MULTILINE))
    certain |= {"e2e"} & set(module.parts)
    possible = set(re.findall(r"mark\.(slow|e2e|soak_slow)\b", source))
    if "contract" in module.parts or "api_backends" in source:  # One backend is a real server.
        possible.add("e2e")
    listed = [entry.partition("::")[2] for entry in LISTED if entry.startswith(f"{module}::")]
    return {
        resolve_stage(module, function, {*certain, marker})
        for function in ("", *listed)
        for marker in ("", *possible)
    }


def resolve_stage(module, function, markers):
    """`module` is a path relative to tests/; `markers` are the names of the test's markers."""
    if "soak_slow" in markers:  # a single case of a parametrized test
        return "soak_slow"
    entries = (f"{module}::{function}", str(module), *map(str, module.parents))
    listed = next((LISTED[entry] for entry in entries if entry in LISTED), None)
    if listed not in {None, "quick", "ci_slow"}:
        return listed
    if "e2e" in markers:  # also the real-server cases of a module that is listed as ci_slow
        return "ci_e2e"
    return listed or ("ci_slow" if "slow" in markers else "quick")
