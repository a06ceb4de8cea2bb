"""Table printers for workloads."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.http.printers.columns import (
    AGE,
    NAME,
    NONE,
    TableColumn,
    TablePrinter,
    format_age,
    format_duration,
    format_labels,
    get_name,
    get_nested,
    integer_columns,
    parse_time,
    text_columns,
    wide_columns,
)

_JOB_FINAL_STATES = ("Complete", "Failed")
_JOB_INTERIM_STATES = ("Suspended", "FailureTarget", "SuccessCriteriaMet")


def _format_containers(obj: JSON) -> list[str]:
    containers = get_nested(obj, "spec", "template", "spec", "containers") or []
    names = (str(container.get("name", "")) for container in containers)
    images = (str(container.get("image", "")) for container in containers)
    return [",".join(names), ",".join(images)]


def format_selector(selector: JSON) -> str:
    parts = [(key, f"{key}={value}") for key, value in get_nested(selector, "matchLabels").items()]
    parts += _format_expressions(selector.get("matchExpressions") or [])
    return ",".join(formatted for _, formatted in sorted(parts)) or NONE


def _format_expressions(expressions: list[JSON]) -> Iterator[tuple[str, str]]:
    for expression in expressions:
        key, values = expression.get("key", ""), ",".join(sorted(expression.get("values") or ()))
        match expression.get("operator"):
            case "In":
                yield key, f"{key} in ({values})"
            case "NotIn":
                yield key, f"{key} notin ({values})"
            case "Exists":
                yield key, key
            case _:
                yield key, f"!{key}"


def _desired_replicas(obj: JSON) -> int:
    replicas = get_nested(obj, "spec").get("replicas")
    return 1 if replicas is None else int(replicas)


def _print_deployment(obj: JSON, now: datetime) -> list[Any]:
    status = get_nested(obj, "status")
    return [
        get_name(obj),
        f"{status.get('readyReplicas', 0)}/{_desired_replicas(obj)}",
        status.get("updatedReplicas", 0),
        status.get("availableReplicas", 0),
        format_age(obj, now),
        *_format_containers(obj),
        format_selector(get_nested(obj, "spec", "selector")),
    ]


def _print_replica_set(obj: JSON, now: datetime) -> list[Any]:
    status = get_nested(obj, "status")
    counts = [_desired_replicas(obj), status.get("replicas", 0), status.get("readyReplicas", 0)]
    return [
        get_name(obj),
        *counts,
        format_age(obj, now),
        *_format_containers(obj),
        format_selector(get_nested(obj, "spec", "selector")),
    ]


def _print_stateful_set(obj: JSON, now: datetime) -> list[Any]:
    ready = f"{get_nested(obj, 'status').get('readyReplicas', 0)}/{_desired_replicas(obj)}"
    return [get_name(obj), ready, format_age(obj, now), *_format_containers(obj)]


_DAEMON_COUNTS = (
    "desiredNumberScheduled",
    "currentNumberScheduled",
    "numberReady",
    "updatedNumberScheduled",
    "numberAvailable",
)


def _print_daemon_set(obj: JSON, now: datetime) -> list[Any]:
    status = get_nested(obj, "status")
    return [
        get_name(obj),
        *(status.get(name, 0) for name in _DAEMON_COUNTS),
        format_labels(get_nested(obj, "spec", "template", "spec", "nodeSelector")),
        format_age(obj, now),
        *_format_containers(obj),
        format_selector(get_nested(obj, "spec", "selector")),
    ]


def _print_job(obj: JSON, now: datetime) -> list[Any]:
    spec, status = get_nested(obj, "spec"), get_nested(obj, "status")
    succeeded = status.get("succeeded", 0)
    if spec.get("completions") is not None:
        progress = f"{succeeded}/{spec['completions']}"
    elif (spec.get("parallelism") or 0) > 1:
        progress = f"{succeeded}/1 of {spec['parallelism']}"
    else:
        progress = f"{succeeded}/1"
    started_at = parse_time(status.get("startTime"))
    elapsed = ""
    if started_at is not None:
        elapsed = format_duration((parse_time(status.get("completionTime")) or now) - started_at)
    cells = [get_name(obj), _format_job_state(obj), progress, elapsed, format_age(obj, now)]
    return [*cells, *_format_containers(obj), format_selector(get_nested(obj, "spec", "selector"))]


def _format_job_state(obj: JSON) -> str:
    conditions = get_nested(obj, "status", "conditions") or []
    true_types = {c.get("type") for c in conditions if c.get("status") == "True"}
    for state in _JOB_FINAL_STATES:
        if state in true_types:
            return state
    if "deletionTimestamp" in obj["metadata"]:
        return "Terminating"
    return next((state for state in _JOB_INTERIM_STATES if state in true_types), "Running")


def _print_scale(obj: JSON, now: datetime) -> list[Any]:
    desired, current = (get_nested(obj, part).get("replicas", 0) for part in ("spec", "status"))
    return [get_name(obj), desired, current, format_age(obj, now)]


def _print_revision(obj: JSON, now: datetime) -> list[Any]:
    owners = get_nested(obj, "metadata", "ownerReferences") or []
    owner = next((reference for reference in owners if reference.get("controller")), None)
    text = NONE
    if owner is not None:
        group = owner.get("apiVersion", "").rpartition("/")[0]
        kind = owner.get("kind", "").lower()
        text = f"{kind}.{group}/{owner.get('name', '')}" if group else f"{kind}/{owner['name']}"
    return [get_name(obj), text, obj.get("revision", 0), format_age(obj, now)]


_CONTAINER_COLUMNS = wide_columns("Containers", "Images")

SCALE_PRINTER = TablePrinter((NAME, *integer_columns("Desired", "Available"), AGE), _print_scale)
PRINTERS: dict[str, TablePrinter] = {
    "ControllerRevision": TablePrinter(
        (NAME, TableColumn("Controller"), TableColumn("Revision", type="integer"), AGE),
        _print_revision,
    ),
    "Deployment": TablePrinter(
        (
            NAME,
            *text_columns("Ready", "Up-to-date", "Available", "Age"),
            *_CONTAINER_COLUMNS,
            *wide_columns("Selector"),
        ),
        _print_deployment,
    ),
    "ReplicaSet": TablePrinter(
        (
            NAME,
            *integer_columns("Desired", "Current", "Ready"),
            AGE,
            *_CONTAINER_COLUMNS,
            *wide_columns("Selector"),
        ),
        _print_replica_set,
    ),
    "StatefulSet": TablePrinter(
        (NAME, *text_columns("Ready", "Age"), *_CONTAINER_COLUMNS), _print_stateful_set
    ),
    "DaemonSet": TablePrinter(
        (
            NAME,
            *integer_columns("Desired", "Current", "Ready", "Up-to-date", "Available"),
            *text_columns("Node Selector", "Age"),
            *_CONTAINER_COLUMNS,
            *wide_columns("Selector"),
        ),
        _print_daemon_set,
    ),
    "Job": TablePrinter(
        (
            NAME,
            *text_columns("Status", "Completions", "Duration", "Age"),
            *_CONTAINER_COLUMNS,
            *wide_columns("Selector"),
        ),
        _print_job,
    ),
}
