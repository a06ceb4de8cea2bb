"""Assigns every test to exactly one stage. A stage is a marker that one make target selects."""

import math
import re
import tomllib
from hashlib import sha256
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
SAMPLED = TABLE.pop("sampled")
LISTED = {entry: stage for stage, entries in TABLE.items() for entry in entries}
SOAK_STAGES = {"ci_slow": "soak_slow", "ci_e2e": "soak_e2e", "ci_karpenter": "soak_e2e"}
"""Where a case runs that is not in the sample of CI."""
SHARING_KARPENTER = ("beside_faults", "beside_jobs", "beside_waves", "handover")
"""These modules leave nothing behind but workloads and NodePools, so one cluster serves them."""


def shares_karpenter(nodeid):
    return any(nodeid.startswith(f"tests/e2e/karpenter/test_{m}.py") for m in SHARING_KARPENTER)


def list_possible_stages(module, source):
    """Tell from a module's path and source, without importing it, which stages may need it."""
    certain = set(re.findall(r"^pytestmark = pytest\.mark\.(slow|e2e)$", source, re.MULTILINE))
    certain |= {"e2e"} & set(module.parts)
    possible = set(re.findall(r"mark\.(slow|e2e|soak_slow|soak_e2e)\b", source))
    if "contract" in module.parts or "api_backends" in source:  # One backend is a real server.
        possible.add("e2e")
    entries = (entry for entry in (*LISTED, *SAMPLED) if entry.startswith(f"{module}::"))
    return {
        resolve_stage(module, function, {*certain, marker}, is_in_sample=is_in_sample)
        for function in ("", *(entry.partition("::")[2] for entry in entries))
        for marker in ("", *possible)
        for is_in_sample in (True, False)
    }


def draw_sample(names):
    """Return a third of a test's cases, and at least one.

    Every third case would often have the same value of a parameter, so a hash orders them.
    """
    ordered = sorted(names, key=lambda name: sha256(name.encode()).digest())
    return ordered[: math.ceil(len(ordered) / 3)]


def resolve_stage(module, function, markers, *, is_in_sample=True):
    """`module` is a path relative to tests/; `markers` are the names of the test's markers."""
    entries = (f"{module}::{function}", str(module), *map(str, module.parents))
    stage = _resolve_unsampled_stage(entries, markers)
    if is_in_sample or not any(entry in SAMPLED for entry in entries):
        return stage
    return SOAK_STAGES.get(stage, stage)


def _resolve_unsampled_stage(entries, markers):
    for stage in ("soak_slow", "soak_e2e"):
        if stage in markers:  # a single case of a parametrized test
            return stage
    listed = next((LISTED[entry] for entry in entries if entry in LISTED), None)
    if listed not in {None, "quick", "ci_slow"}:
        return listed
    if "e2e" in markers:  # also the real-server cases of a module that is listed as ci_slow
        return "ci_e2e"
    return listed or ("ci_slow" if "slow" in markers else "quick")
