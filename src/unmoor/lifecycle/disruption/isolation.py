"""Keeps an error in one part of a reconcile from stopping the others."""

from functools import partial
from typing import Any

from unmoor.lifecycle.disruption import proposer
from unmoor.model.state.snapshot import View
from unmoor.policy.types import build_failure
from unmoor.steps.step import Step
from unmoor.steps.verdict import Scope


def isolate(view: View, run: partial[Step[Any]]) -> Step[Any]:
    """Report an error instead of raising it, so that one pool does not stop all commands."""
    try:
        return run()
    except Exception as error:  # noqa: BLE001 - the table holds the nodes that it concerns
        name = f"{run.func.__module__.rpartition('.')[2]}.{run.func.__name__}"
        return proposer.report_holds(view, [build_failure(name, Scope.CLUSTER, error)])
