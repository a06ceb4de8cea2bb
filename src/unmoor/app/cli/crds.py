"""``unmoor crds``: prints the CustomResourceDefinitions that unmoor needs."""

import click
from click.core import ParameterSource

from unmoor.app.cli.options import CliCommand, output_option, print_yaml
from unmoor.reports.render.json_output import print_json
lazy from unmoor.model.crds import definitions

_INSTANCE_NOTE = (
    "unmoor: the output includes the Instance CRD, in which the simulated cloud keeps its "
    "instances; it stays empty on AWS"
)
_OLD_API_NOTE = (
    "unmoor: without --api, these are the CRDs of Karpenter 0.30 (v1alpha5). Pass --mode beside to "
    "run beside Karpenter, or --api v1 for NodePools without Karpenter."
)


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor crds --mode beside | kubectl apply -f -",
        "unmoor crds --mode standalone --api v1 | kubectl create -f -",
        "unmoor crds --mode standalone --api v1 -o json > crds.json",
    ),
)
@click.option(
    "--api",
    type=click.Choice(("v1alpha5", "v1")),
    default="v1alpha5",
    show_default=True,
    help="Karpenter's API version. v1: NodePool, NodeClaim and EC2NodeClass. v1alpha5: "
    "Provisioner, Machine and AWSNodeTemplate.",
)
@click.option(
    "--mode",
    type=click.Choice(("standalone", "beside")),
    default="standalone",
    show_default=True,
    help="How unmoor will run. beside: print only the Disruption CRD, since Karpenter installs "
    "its own.",
)
@output_option
def crds(api: str, mode: str, output: str) -> None:
    """Print the CustomResourceDefinitions that unmoor needs, ready to apply.

    Without --mode beside, the output has CRDs of the same names as those of Karpenter 0.30, or with
    --api v1 of Karpenter v1. Where that version is or was installed, add them with `kubectl
    create`, since `kubectl apply` would overwrite its own.

    That output also has the Instance CRD, in which the simulated cloud keeps its instances. It
    stays empty with a real cloud.

    Text output is YAML documents; JSON output is one List.
    """
    items = (definitions.disruption_crd(),) if mode == "beside" else definitions.all_crds(api)
    if mode != "beside":
        click.echo(_INSTANCE_NOTE, err=True)
        if click.get_current_context().get_parameter_source("api") is ParameterSource.DEFAULT:
            click.echo(_OLD_API_NOTE, err=True)
    if output == "json":
        print_json({"apiVersion": "v1", "kind": "List", "items": list(items)})
    else:
        print_yaml(items)
