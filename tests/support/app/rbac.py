"""Shared setup for the rbac tests."""

from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from unmoor.sim.http import RequestInfo

DEPLOY = Path(__file__).parents[3] / "deploy"


@cache
def _read_documents(file: str) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((DEPLOY / file).read_text()))


def read_rules(*files: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each rule with its namespace, or "" if it is cluster-wide."""
    for file in files:
        for document in _read_documents(file):
            if document["kind"] in {"ClusterRole", "Role"}:
                for rule in document["rules"]:
                    yield document["metadata"].get("namespace", ""), rule


def is_allowed(request: RequestInfo, *files: str) -> bool:
    for namespace, rule in read_rules(*files):
        names = rule.get("resourceNames", [])
        if (
            namespace in {"", request.namespace}
            and request.group in rule["apiGroups"]
            and request.resource in rule["resources"]
            and request.verb in rule["verbs"]
            and (not names or request.name in names)
        ):
            return True
    return False
