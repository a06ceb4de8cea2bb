"""``unmoor run``: runs the controller, in a pod or locally."""

import asyncio
import faulthandler
import os
import re
import socket
from typing import Any

import click
lazy from msgspec.structs import replace

from unmoor.app import startup
from unmoor.app.cli.options import (
    CliCommand,
    cluster_options,
    fencing_option,
    karpenter_metrics_option,
    log_options,
    output_option,
    price_options,
    read_karpenter_prices,
)
from unmoor.app.cli.prometheus_options import build_prometheus_client, prometheus_options
from unmoor.app.cli.service import ServiceOutput
from unmoor.app.cli.webhook_options import build_webhook_options
from unmoor.errors import Failure
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.names import MANAGED_BY
lazy from unmoor.app import karpenter, signals
lazy from unmoor.app.operator import probes, process
lazy from unmoor.app.operator.beside import BesideOptions
lazy from unmoor.cloud import fencing, plugins
lazy from unmoor.cloud.plugins import CloudFactory
lazy from unmoor.model.cloudprovider.pricing import PriceBook, identity_book
lazy from unmoor.snapshot import pricing
lazy from unmoor.snapshot.instance_types import PriceSource

PORT = click.IntRange(0, 65535)
CLUSTER_NAME_PLACEHOLDER = "CHANGE-ME"
"""The cluster name in the manifests in ``deploy/``, which users must replace."""

_DISRUPTION_FLAGS = ("cloud", "api", "prices", "karpenter-metrics", "prometheus-url", "ui-port")

OBJECT_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")


def validate_object_name(_context: click.Context, _option: click.Parameter, value: str) -> str:
    """Reject an invalid object name early; the controller would wait for it forever."""
    if not OBJECT_NAME.fullmatch(value):
        raise click.BadParameter(f"invalid name {value!r}: use a-z, 0-9, '-' and '.'")
    return value


def _validate_cluster_name(_context: click.Context, _option: click.Parameter, value: str) -> str:
    if value == CLUSTER_NAME_PLACEHOLDER:
        raise click.BadParameter(
            f"{value} is a placeholder: replace it with the cluster name that your NodeClaims are "
            f"annotated with ({MANAGED_BY})"
        )
    return value


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor run --mode beside",
        "unmoor run --mode beside --observe",
        "unmoor run --mode webhook",
        "unmoor run --mode standalone --cluster-name shop --cloud aws",
        "unmoor run --mode rescue --cluster-name shop --fencing redfish --redfish-config bmc.yaml",
        "unmoor run --mode standalone --context kind --cluster-name shop --cloud simulated",
        "unmoor run --mode beside --prices prices.csv --keep-rest --log-level debug",
        "unmoor run --mode beside --metrics-port 0 --health-port 0",
    ),
    option_groups={
        "Usual options": ("--mode", "--observe", "--context", "--ui-port"),
        "Standalone mode": ("--cloud", "--api"),
        "Eviction webhook": ("--webhook", "--webhook-port", "--webhook-url", "--webhook-name"),
        "Fencing": ("--fencing", "--redfish-config"),
        "Startup": ("--wait-for-setup", "--no-leader-election", "--identity"),
    },
)
@cluster_options
@click.option(
    "--mode",
    type=click.Choice(("standalone", "beside", "rescue", "webhook")),
    default="standalone",
    show_default=True,
    help=(
        "beside: Karpenter launches and terminates nodes, and unmoor disrupts those of the "
        "NodePools handed over with `unmoor adopt`. It needs no --cloud, which then only lists "
        "instance types and prices. standalone: unmoor also launches and terminates nodes, in "
        "place of Karpenter. rescue: only taint the nodes that --fencing reports as powered off, "
        "which needs neither Karpenter nor a cloud. webhook: only serve the eviction webhook, "
        "which needs neither of them, nor a CRD."
    ),
)
@click.option(
    "--webhook",
    is_flag=True,
    help=(
        "Also serve the eviction webhook, which keeps workloads available in the drains of "
        "kubectl, node groups and Karpenter."
    ),
)
@click.option(
    "--webhook-port",
    type=PORT,
    default=9443,
    show_default=True,
    help="Port for the eviction webhook. 0 picks a free port and prints it.",
)
@click.option(
    "--webhook-url",
    default="",
    metavar="URL",
    help=(
        "Outside the cluster: serve the webhook, and register it as https://HOST[:PORT] until the "
        "process ends. PORT and --webhook-port default to each other."
    ),
)
@click.option(
    "--webhook-name",
    default="unmoor-webhook",
    callback=validate_object_name,
    show_default=True,
    metavar="NAME",
    help="The name of the webhook's configuration, Service and Secret, which the chart creates.",
)
@click.option(
    "--cloud",
    default="none",
    show_default=True,
    metavar="[aws|simulated|none|PLUGIN]",
    help=(
        "The cloud provider that launches and terminates instances. Nodes of any other provider "
        "are ignored."
    ),
)
@click.option(
    "--api",
    type=click.Choice(("v1", "v1alpha5")),
    help=(
        "Karpenter's API version: NodePools (v1) or Provisioners (v1alpha5). Defaults to the "
        "version that the cluster serves; if it serves both, to v1alpha5 unless only NodePools "
        "exist."
    ),
)
@fencing_option
@price_options
@karpenter_metrics_option
@prometheus_options("The Prometheus server that answers the setting unmoor.alertQuery.")
@click.option(
    "--cluster-name",
    default="",
    callback=_validate_cluster_name,
    metavar="NAME",
    help=(
        "Manage the NodeClaims annotated unmoor.dev/managed-by with this name. Defaults to "
        "aws.clusterName in the settings."
    ),
)
@click.option(
    "--namespace",
    default=NAMESPACE,
    callback=validate_object_name,
    show_default=True,
    help="The namespace of the settings and the leader lease.",
)
@click.option(
    "--settings-name",
    default=CONFIG_MAP_NAME,
    callback=validate_object_name,
    show_default=True,
    metavar="NAME",
    help="The name of the settings ConfigMap.",
)
@click.option(
    "--observe",
    is_flag=True,
    help=(
        "Record what would be done (kubectl get disruptions) without modifying any node, pod or "
        "instance. The webhook admits every eviction, and records those that it would have held."
    ),
)
@click.option(
    "--wait-for-setup",
    is_flag=True,
    help=(
        "If a CRD or a permission is missing at startup, or Karpenter must stop first, fail the "
        "readiness probe and try again instead of exiting."
    ),
)
@click.option(
    "--address",
    help="Listen only on this address, instead of on all interfaces over IPv4 and IPv6.",
)
@click.option(
    "--metrics-port",
    type=PORT,
    default=8000,
    show_default=True,
    help="Port for /metrics. 0 picks a free port and prints it.",
)
@click.option(
    "--health-port",
    type=PORT,
    default=8081,
    show_default=True,
    help="Port for /healthz and /readyz. 0 picks a free port and prints it.",
)
@click.option(
    "--ui-port",
    type=PORT,
    help=(
        "Serve a read-only page with the plan and the commands on this port of 127.0.0.1, for "
        "`kubectl port-forward`. 0 picks a free port and prints it. Off by default."
    ),
)
@log_options
@click.option(
    "--no-leader-election",
    is_flag=True,
    help="Run without leader election. Safe only if no other replica is running.",
)
@click.option(
    "--identity",
    default="",
    metavar="NAME",
    help="The unique leader election identity. Defaults to the host name and process ID.",
)
@output_option
def run(output: str, log_level: str, log_format: str, **kwargs: Any) -> None:
    """Run the controller, which removes and replaces nodes. On a cluster that runs Karpenter, pass
    --mode beside.

    It prints the bound ports to stdout, logs to stderr, and runs until SIGTERM or SIGINT. A second
    signal, at least one second later, exits immediately.
    """
    service = ServiceOutput(output, log_level, log_format)
    with service.report_failure():
        _run_controller(service, kwargs)


def _run_controller(service: ServiceOutput, kwargs: dict[str, Any]) -> None:
    faulthandler.enable(file=2)  # Otherwise a crash in a C extension leaves nothing in the log.
    if kwargs["mode"] == "rescue":
        _check_rescue_flags(kwargs)
    if kwargs["mode"] == "webhook":
        _reject_flags(kwargs, (*_DISRUPTION_FLAGS, "fencing"))
    prometheus = build_prometheus_client(kwargs)
    prices, keep_rest = kwargs.pop("prices"), kwargs.pop("keep_rest")
    provider = _load_provider(kwargs["cloud"])
    beside, price_book, price_warning = None, None, ""
    if kwargs["mode"] == "beside":
        beside = _build_beside_options(kwargs, prices, keep_rest=keep_rest)
    else:
        price_book, price_warning = _load_price_book(kwargs["cloud"], prices, keep_rest=keep_rest)
        price_book = _load_karpenter_book(kwargs, has_prices=bool(prices)) or price_book
    options = process.RunOptions(
        webhook=build_webhook_options(kwargs),
        provider=provider,
        prometheus=prometheus,
        beside=beside,
        api=KarpenterApi(api) if (api := kwargs.pop("api")) else None,
        price_book=price_book,
        price_warning=price_warning,
        has_lease=not kwargs.pop("no_leader_election"),
        identity=kwargs.pop("identity") or _default_identity(),
        **kwargs,
    )
    if not options.is_webhook_only:
        process.import_deferred_modules()
    work = process.run(options, service.report_started)
    try:
        asyncio.run(signals.run_until_signal(work, on_stop=startup.exit_if_starting))
    except probes.ListenError as error:
        raise Failure(str(error)) from None


def _check_rescue_flags(kwargs: dict[str, Any]) -> None:
    for flag in ("fencing", "cluster-name"):
        if not kwargs[flag.replace("-", "_")]:
            raise click.UsageError(f"--mode rescue needs --{flag}")
    _reject_flags(kwargs, _DISRUPTION_FLAGS)


def _reject_flags(kwargs: dict[str, Any], flags: tuple[str, ...]) -> None:
    for flag in flags:
        if kwargs[flag.replace("-", "_")] not in {None, "", "none"}:
            raise click.UsageError(f"--mode {kwargs['mode']} has no use for --{flag}: remove it")


def _build_beside_options(kwargs: dict[str, Any], prices: str, *, keep_rest: bool) -> BesideOptions:
    """Check the flags. Metrics are read later, so that unmoor starts while Karpenter is down."""
    metrics = kwargs.pop("karpenter_metrics")
    if kwargs["api"] not in {None, "", KarpenterApi.V1}:
        raise click.UsageError(f"--mode beside needs karpenter.sh/v1: remove --api {kwargs['api']}")
    if kwargs["fencing"] is not None:
        raise click.UsageError("--mode beside does not fence nodes: remove --fencing")
    if metrics and prices:
        raise click.UsageError("--karpenter-metrics cannot be combined with --prices")
    if metrics and metrics != karpenter.LEADER:
        karpenter.describe_url(metrics)
    default = "" if prices or kwargs["cloud"] != "none" else karpenter.LEADER
    source = PriceSource(prices, keep_rest=keep_rest)
    return BesideOptions(source, prices, metrics or default, is_chosen=bool(metrics))


def _load_provider(cloud: str) -> CloudFactory | None:
    try:
        return None if cloud == "none" else plugins.load(cloud)
    except fencing.PluginError as error:
        raise click.BadParameter(str(error), param_hint="'--cloud'") from None


def _load_price_book(cloud: str, prices: str, *, keep_rest: bool) -> tuple[PriceBook | None, str]:
    """Return the prices that replace the provider's, and a warning about the file."""
    if cloud == "simulated":
        book = pricing.load_price_book(prices, keep_rest=keep_rest)
        return book, pricing.describe_problems(book, prices)
    if not (prices or keep_rest):
        return None, ""
    if cloud == "none":
        raise click.UsageError(
            "--prices and --keep-rest require a cloud provider: add --cloud simulated, or remove "
            "them"
        )
    book = pricing.load_price_book(
        prices, keep_rest=keep_rest, base=identity_book(f"{cloud} prices")
    )
    return book, pricing.describe_problems(book, prices, is_simulated=False)


def _load_karpenter_book(kwargs: dict[str, Any], *, has_prices: bool) -> PriceBook | None:
    """Read Karpenter's prices once. Availability is left out, as it would soon be outdated."""
    source = kwargs.pop("karpenter_metrics")
    if source and kwargs["cloud"] == "none":
        raise click.UsageError("--karpenter-metrics requires a cloud provider: add --cloud")
    book = read_karpenter_prices(
        source, kwargs["kubeconfig"], kwargs["context"], has_prices=has_prices
    )
    return book and replace(book, available=None)


def _default_identity() -> str:
    """Return the leader election identity: the host name and the process ID.

    In a pod it is the pod name alone, so that a restarted container regains its Lease.
    """
    host = socket.gethostname()
    return host if "KUBERNETES_SERVICE_HOST" in os.environ else f"{host}-{os.getpid()}"
