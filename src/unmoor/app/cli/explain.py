"""``unmoor explain``: why a node, pod, provisioner or disruption is where it is.

Must not: write to a cluster, or decide anything (``lifecycle.explaining``).
"""

from __future__ import annotations

import gc
import importlib
from difflib import get_close_matches
from typing import TYPE_CHECKING

import click

from unmoor.app.cli.command import Command, Failure, output_option
from unmoor.app.cli.shutdown_options import override_options
from unmoor.app.cli.source import Source, read_survey, set_option, source_options

if TYPE_CHECKING:
    from unmoor.lifecycle.shutdown.preview import Overrides
    from unmoor.model.snapshot import View

_KINDS = {kind: kind for kind in ("node", "pod", "provisioner", "disruption")} | {
    "no": "node",
    "po": "pod",
    "nodepool": "provisioner",
    "nodegroup": "provisioner",
}
"""What may be typed, and the module of ``lifecycle.explaining`` that answers."""
COMPARED_MAX = 5_000
"""Among so many names a misspelt one is looked for."""


@click.command(
    cls=Command,
    examples=(
        "unmoor explain node/ip-10-0-1-17",
        "unmoor explain pod/shop/cart-0 --from cluster.json.gz",
        "unmoor explain nodepool/default -o json",
        "unmoor explain node/ip-10-0-1-17 --set pdb/shop/cart.spec.minAvailable=2",
        "unmoor explain shutdown node/ip-10-0-1-17 --config kubelet-config.yaml",
    ),
)
@click.argument("target", metavar="OBJECT", nargs=-1, required=True)
@source_options
@set_option
@override_options
@output_option
def explain(
    target: tuple[str, ...],
    source: Source,
    edits: tuple[str, ...],
    overrides: Overrides,
    output: str,
) -> None:
    """Say why a node stays or goes, or why a pod has no place. Changes nothing.

    OBJECT is node/NAME, pod/[NAMESPACE/]NAME, provisioner/NAME (or nodepool/NAME), or
    disruption/NAME. The answer comes first, then every check in the controller's order, with what
    would lift a refusal and when it lapses.

    "shutdown node/NAME" shows the phases of the node's graceful shutdown and the pods that may be
    cut off, by what its agent reports or by --config and the shutdown flags. For a node that is
    down, it says what happens next to its pods and volumes.
    """
    from unmoor.app import report_text  # noqa: PLC0415 - heavy
    from unmoor.app.survey.assembly import without_gc  # noqa: PLC0415
    from unmoor.lifecycle.explaining.vocabulary import translated  # noqa: PLC0415

    if target == ("shutdown",):
        raise click.UsageError("write shutdown node/NAME; `unmoor check` finds nodes that are down")
    typed, *parts = "/".join(target).split("/")
    if is_shutdown := typed == "shutdown":
        typed, *parts = parts if len(parts) > 1 else ["node", *parts]
    elif overrides.config is not None or overrides.limit_s is not None:
        raise click.UsageError("the shutdown options are for: unmoor explain shutdown node/NAME")
    kind = _KINDS.get(typed.lower().removesuffix("s"))
    is_named = all(parts) and 1 <= len(parts) <= 1 + (kind == "pod")
    if kind is None or not is_named or (is_shutdown and kind != "node"):
        raise click.UsageError(
            f"cannot explain {' '.join(target)!r}: write node/NAME, pod/NAMESPACE/NAME, "
            "provisioner/NAME, nodepool/NAME, disruption/NAME or shutdown node/NAME"
        )
    topic, more = ("shutdown", [overrides]) if is_shutdown else (kind, [])
    module = importlib.import_module(f"unmoor.lifecycle.explaining.{topic}")
    with without_gc():
        survey = read_survey(source, edits=edits)
        view, moment = survey.store, survey.moment
        subject = _find(view, kind, typed, parts, survey.warnings())
        found = translated(view, module.explain(view, moment, subject, *more))
        report_text.show(survey, output, found, report_text.of_explanation(found, moment.wall))
        gc.freeze()  # or the next collection would go through all of it, just before the exit


def _find(view: View, kind: str, typed: str, parts: list[str], warnings: list[str]) -> object:
    from unmoor.model.kinds import KINDS  # noqa: PLC0415 - heavy
    from unmoor.model.wording import named  # noqa: PLC0415

    resource, wanted = KINDS[kind.capitalize()], "/".join(parts)
    namespace, _, name = wanted.rpartition("/")
    if kind == "pod" and not namespace:
        keys = (*view.all(resource), *view.broken(resource))
        namespaces = sorted({key[0] for key in keys if key[1] == name})
        if len(namespaces) > 1:
            choices = tuple(f"pod/{one}/{name}" for one in namespaces)
            raise Failure(f"several pods are called {name}; write one of {named(choices)}")
        namespace = next(iter(namespaces), "")
    # A NodePool that shares its name with a Provisioner is read under a longer one.
    if typed.lower().startswith("nodepool") and (pool := view.provisioner(f"{name}.nodepool")):
        return pool
    if (found := view.get(resource, name, namespace)) is not None:
        return found
    if problem := view.broken(resource).get((namespace, name)):
        raise Failure(f"{typed}/{wanted} cannot be read: {problem}")
    known = sorted("/".join(filter(None, key)) for key in view.all(resource))
    close = [one for one in known if name in one] or get_close_matches(wanted, known[:COMPARED_MAX])
    hint = f"did you mean {named((*close,))}?" if close else f"found: {named((*known,)) or 'none'}"
    raise Failure(f"there is no {typed}/{wanted}; {hint}", warnings)
