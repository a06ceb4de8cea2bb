"""``unmoor infra``: prints the cloud resources that the controller needs."""

import re

import click

from unmoor.app.cli.options import EXIT_CODES, CliCommand, output_option, print_yaml
from unmoor.cloud.aws.infra import CLUSTER_NAME_PATTERN, build_template
from unmoor.reports.render.json_output import print_json


@click.group(epilog=EXIT_CODES)
def infra() -> None:
    """Print the cloud resources that the controller needs.

    Example: unmoor infra aws --cluster-name shop
    """


def _check_cluster_name(_context: click.Context, _option: click.Parameter, name: str | None) -> str:
    if name is not None and not re.fullmatch(CLUSTER_NAME_PATTERN, name):
        raise click.BadParameter(
            f"{name!r} is not an EKS cluster name; use up to 100 letters, digits, '-' and '_', "
            "starting with a letter or digit"
        )
    return name or ""


@infra.command(
    cls=CliCommand,
    short_help="A CloudFormation template for an EKS cluster.",
    examples=(
        "unmoor infra aws --cluster-name shop > unmoor.yaml",
        "aws cloudformation deploy --stack-name unmoor-shop --template-file unmoor.yaml \\",
        "    --capabilities CAPABILITY_IAM",
    ),
)
@click.option(
    "--cluster-name",
    metavar="NAME",
    callback=_check_cluster_name,
    help="The default of the template's parameter ClusterName.",
)
@output_option
def aws(cluster_name: str, output: str) -> None:
    """Print the CloudFormation template for standalone mode on AWS, as YAML or JSON.

    It creates the interruption queue and its EventBridge rules, the node role with its instance
    profile and access entry, and the controller's role for EKS Pod Identity or IRSA. The stack's
    outputs are the values of the aws.* settings. This command does not call AWS.
    """
    template = build_template(cluster_name)
    if output == "json":
        print_json(template)
    else:
        print_yaml([template])
