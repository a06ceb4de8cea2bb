"""``unmoor explain``: explains the state of a node, claim, pod, workload, pool or disruption."""

import gc
import importlib
from difflib import get_close_matches
from typing import NamedTuple

import click

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.app.cli.shutdown_options import override_options
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, set_option, source_options
from unmoor.errors import ClusterForbidden, Failure
lazy from unmoor.analysis.explain.setup import add_problems
lazy from unmoor.analysis.explain.workload import WorkloadName
lazy from unmoor.analysis.move_history import SHORT_KINDS
lazy from unmoor.analysis.shutdown_preview import ShutdownOverrides
lazy from unmoor.app.cli import explain_pod
lazy from unmoor.app.cli.explain_workload import print_workload
lazy from unmoor.model.core.pod import Pod
lazy from unmoor.model.formatting import format_names, join_limited
lazy from unmoor.model.kinds import KINDS
lazy from unmoor.model.state.snapshot import View
lazy from unmoor.reports.render import reports
lazy from unmoor.snapshot.loader import without_gc
lazy from unmoor.snapshot.setup import drop_cost_notes, get_setup
lazy from unmoor.snapshot.types import ClusterSnapshot

_KIND_ALIASES = {kind: kind for kind in ("node", "pod", "disruption")} | {
    "no": "node",
    "po": "pod",
    **dict.fromkeys(("nodepool", "provisioner", "nodegroup"), "node_pool"),
    **dict.fromkeys(("nodeclaim", "machine"), "node_claim"),
}
"""Maps each accepted spelling to the name of the module that explains that kind."""
_WORKLOAD_KINDS = ("deployment", "statefulset", "daemonset", "replicaset", "job", "rollout")
MAX_SUGGESTION_CANDIDATES = 5_000
"""Caps the names that are compared with a misspelled one."""


class _Request(NamedTuple):
    """``kind_arg`` is the kind as the user has spelled it. Only a shutdown has ``shutdown``."""

    kind: str
    kind_arg: str
    parts: list[str]
    output: str
    is_verbose: bool
    shutdown: ShutdownOverrides | None


class _NotFound(Failure):
    """The input has no object of that name."""


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor explain node/ip-10-0-29-153.ec2.internal --sample",
        "unmoor explain pod/shop/cart-0 --from cluster.json.gz",
        "unmoor explain deployment/shop/checkout",
        "unmoor explain nodepool/default -o json",
        "unmoor explain node/ip-10-0-29-153.ec2.internal --set pdb/shop/cart.spec.minAvailable=2",
        "unmoor explain shutdown node/ip-10-0-29-153.ec2.internal --config kubelet-config.yaml",
    ),
)
@click.argument("target", metavar="OBJECT", nargs=-1, required=True)
@click.option(
    "-v",
    "--verbose",
    is_flag=True,
    help="For a node, list every check, not only what fits one screen.",
)
@source_options
@set_option
@override_options
@output_option
def explain(
    target: tuple[str, ...],
    source: SourceOptions,
    edits: tuple[str, ...],
    overrides: ShutdownOverrides,
    output: str,
    *,
    verbose: bool,
) -> None:
    """Explain why a node stays or goes, why a drain hangs, or why a pod moved or is Pending.

    OBJECT is node/NAME, nodeclaim/NAME (or machine/NAME), pod/[NAMESPACE/]NAME, nodepool/NAME (or
    provisioner/NAME), disruption/NAME, or a workload such as deployment/[NAMESPACE/]NAME. The
    conclusion comes first, then each blocker with its fix and its expiry time. Read-only.

    For a pod that is gone, or with access to one namespace only, it shows what unmoor has reported.

    "shutdown node/NAME" shows the phases of the node's graceful shutdown and the pods that may be
    cut off, using the configuration that its agent reports or --config and the shutdown flags. For
    a node that is down, it shows what happens next to its pods and volumes.
    """
    if target == ("shutdown",):
        raise click.UsageError(
            "expected shutdown node/NAME; `unmoor check` lists nodes that are down"
        )
    kind_arg, *parts = "/".join(target).split("/")
    if is_shutdown := kind_arg == "shutdown":
        kind_arg, *parts = parts if len(parts) > 1 else ["node", *parts]
    elif overrides.config is not None or overrides.limit_s is not None:
        raise click.UsageError(
            "the shutdown options apply only to: unmoor explain shutdown node/NAME"
        )
    # `kubectl get -o name` prints the API group after the kind.
    resource = kind_arg.lower().partition(".")[0]
    resource = SHORT_KINDS.get(resource, resource.removesuffix("s"))
    if resource in _WORKLOAD_KINDS and not is_shutdown and all(parts) and len(parts) in {1, 2}:
        namespace, _, name = "/".join(parts).rpartition("/")
        print_workload(source, edits, WorkloadName(resource, namespace, name), output)
        return
    kind = _KIND_ALIASES.get(resource)
    is_named = all(parts) and 1 <= len(parts) <= 1 + (kind == "pod")
    if kind is None or not is_named or (is_shutdown and kind != "node"):
        raise click.UsageError(
            f"cannot explain {' '.join(target)!r}: expected node/NAME, pod/NAMESPACE/NAME, "
            "deployment/NAMESPACE/NAME or another workload, nodeclaim/NAME, nodepool/NAME, "
            "disruption/NAME or shutdown node/NAME"
        )
    shutdown = overrides if is_shutdown else None
    _explain_object(source, edits, _Request(kind, kind_arg, parts, output, verbose, shutdown))


def _explain_object(source: SourceOptions, edits: tuple[str, ...], request: _Request) -> None:
    is_shutdown, output = request.shutdown is not None, request.output
    topic, extra_args = ("shutdown", [request.shutdown]) if is_shutdown else (request.kind, [])
    package = "diagnosis" if topic == "disruption" else "explain"
    module = importlib.import_module(f"unmoor.analysis.{package}.{topic}")
    explain_subject = getattr(module, f"explain_{topic}")
    with without_gc():
        if (found := _find_subject(source, edits, request)) is None:
            return
        snapshot, subject = found
        view, moment = snapshot.store.freeze(), snapshot.moment
        explanation = explain_subject(view, moment, subject, *extra_args)
        if not is_shutdown:
            explanation = add_problems(explanation, subject, view, moment, get_setup(snapshot))
        if isinstance(subject, Pod):
            explanation = explain_pod.add_past(explanation, snapshot, source, subject)
        is_brief = explanation.object.startswith("node/") and not (
            request.is_verbose or is_shutdown
        )
        reports.print_explanation(snapshot, output, explanation, is_brief=is_brief)
        gc.freeze()  # This avoids a full collection just before exit.


def _find_subject(
    source: SourceOptions, edits: tuple[str, ...], request: _Request
) -> tuple[ClusterSnapshot, object] | None:
    """Return None for a pod that the cluster does not show, once its past has been printed."""
    kind, kind_arg, parts, output, *_ = request
    try:
        snapshot = drop_cost_notes(read_snapshot(source, edits=edits, reads_warnings=True))
    except ClusterForbidden:
        if kind != "pod" or edits:
            raise
        explain_pod.explain_in_namespace(source, parts, output)
        return None
    try:
        return snapshot, _resolve_object(snapshot.store, kind, kind_arg, parts, snapshot.warnings())
    except _NotFound:
        if kind != "pod" or not explain_pod.print_past(snapshot, source, parts, output):
            raise
        return None


def _resolve_object(
    view: View, kind: str, kind_arg: str, parts: list[str], warnings: list[str]
) -> object:
    resource, full_name = KINDS[kind.title().replace("_", "")], "/".join(parts)
    namespace, _, name = full_name.rpartition("/")
    if kind == "pod" and not namespace:
        keys = (*view.all(resource), *view.decode_errors(resource))
        namespaces = sorted({key[0] for key in keys if key[1] == name})
        if len(namespaces) > 1:
            choices = tuple(f"pod/{candidate}/{name}" for candidate in namespaces)
            raise Failure(f"several pods are named {name}; use one of {join_limited(choices)}")
        namespace = next(iter(namespaces), "")
    # A NodePool with the same name as a Provisioner is stored as NAME.nodepool.
    if kind_arg.lower().startswith("nodepool") and (pool := view.node_pool(f"{name}.nodepool")):
        return pool
    if (obj := view.get(resource, name, namespace)) is not None:
        return obj
    if problem := view.decode_errors(resource).get((namespace, name)):
        raise Failure(f"cannot decode {kind_arg}/{full_name}: {problem}")
    all_names = sorted("/".join(filter(None, key)) for key in view.all(resource))
    suggestions = [n for n in all_names if name in n] or get_close_matches(
        full_name, all_names[:MAX_SUGGESTION_CANDIDATES]
    )
    available = join_limited(all_names) or "none"
    hint = (
        f"did you mean {format_names((*suggestions,))}?"
        if suggestions
        else f"available: {available}"
    )
    raise _NotFound(f"{kind_arg}/{full_name} not found; {hint}", warnings)
