"""``unmoor sim up``: serves a complete simulated cluster to kubectl and other clients."""

import shlex
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import click
lazy from msgspec import to_builtins
lazy from rich.console import Console

from unmoor.app.bundled import find_example
from unmoor.app.cli.options import CliCommand, FiniteRange, output_option, price_options
from unmoor.model.formatting import format_price_book, pluralize
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.sim.cli import controller_manager_options
lazy from unmoor.app import signals
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.model import cel_library, kinds, names
lazy from unmoor.sim import fault_catalog, paced_time
lazy from unmoor.sim.cli import timeline_format
lazy from unmoor.sim.demo.timeline import TimelineEntry
lazy from unmoor.sim.manifests.instances import add_simulated_instances
lazy from unmoor.sim.manifests.reader import (
    ManifestList,
    ManifestReport,
    infer_api,
    infer_cluster_name,
    read_manifests,
)
lazy from unmoor.sim.manifests.recorded_cloud import build_catalog
lazy from unmoor.sim.sandbox.cluster import (
    Sandbox,
    SandboxInfo,
    SandboxOptions,
    SandboxPrinter,
    SandboxSummary,
)
lazy from unmoor.sim.sandbox.kubeconfig import KubeconfigFile, claim_kubeconfig
lazy from unmoor.snapshot import pricing
lazy from unmoor.snapshot.instance_types import PriceSource
lazy from unmoor.snapshot.pricing import PricedCatalog

DEFAULT_PORT = 17443
DEFAULT_KUBECONFIG = "unmoor-sim.kubeconfig"
DEFAULT_CLUSTER = "sim"
DEFAULT_EXAMPLES = {"v1": "three-zones", "v1alpha5": "v1alpha5"}
MAX_NODES_SHOWN = 12
MAX_SPEED = 100.0
"""Above this ``--speed``, the Python interpreter cannot keep up with the simulation."""
HELP = "help"
SLOW_LOAD_OBJECTS = 300
"""Loading this many objects takes more than a second."""
MIN_HINT_CHARS = 3
"""A shorter unknown fault name gets no "did you mean" hint, since it would match almost
anything.
"""
EXAMPLES = (
    "unmoor sim up --mode webhook",
    "unmoor sim up --mode beside",
    "unmoor sim up --mode beside --load cluster.json.gz",
    "unmoor sim up --mode standalone --api v1",
    "unmoor sim up --mode standalone --port 0 --kubeconfig /tmp/a.kubeconfig --speed 10",
    "unmoor sim up --mode standalone --load ./manifests --faults api,node-dies",
    (
        "kubectl get nodes,pods,rs,deploy,ds,sts,jobs,pdb,nodeclaims,nodepools,ec2nodeclasses "
        "-A -o json | unmoor sim up --mode beside --load -"
    ),
    "unmoor sim up --mode standalone --api v1 --no-controller",
    "unmoor run --mode standalone --cloud simulated --kubeconfig unmoor-sim.kubeconfig",
    (
        "kubectl annotate node NAME sim.unmoor.dev/shutdown=reboot"
        " sim.unmoor.dev/kubelet-config='shutdownGracePeriod: 30s'"
    ),
)


@click.command(
    cls=CliCommand,
    short_help="Serve a simulated cluster for kubectl and unmoor.",
    examples=EXAMPLES,
    option_groups={
        "Usual options": ("--mode", "--api", "--load", "--speed", "--kubeconfig"),
        "Simulation": ("--empty", "--no-controller", "--faults", "--seed"),
        "API server": ("--host", "--port"),
        "Controller manager": (
            "--disable-force-detach-on-timeout",
            "--terminated-pod-gc-threshold",
            "--feature-gates",
        ),
    },
)
@click.option(
    "--mode",
    type=click.Choice(("standalone", "beside", "webhook")),
    default="standalone",
    show_default=True,
    help=(
        "beside: a model of Karpenter manages the cluster, and you start unmoor yourself, to "
        "rehearse observing, adopting and releasing a NodePool. standalone: unmoor manages the "
        "cluster without Karpenter. webhook: only the eviction webhook runs, on two fixed nodes, "
        "and protects a `kubectl drain` of node-1."
    ),
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=DEFAULT_PORT,
    show_default=True,
    help="Port of the API server. 0 picks a free port.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option(
    "--kubeconfig",
    type=click.Path(path_type=Path, dir_okay=False),
    default=DEFAULT_KUBECONFIG,
    show_default=True,
    metavar="FILE",
    help="The kubeconfig to write. It is removed on exit; an unrelated file is never overwritten.",
)
@click.option(
    "--load",
    type=click.Path(path_type=Path, allow_dash=True),
    multiple=True,
    metavar="PATH",
    help=(
        "Start with these objects instead of the default cluster: a file or folder of "
        "manifests, the output of `kubectl get -o json`, or - for standard input. May be repeated."
    ),
)
@click.option("--empty", is_flag=True, help="Start without nodes.")
@click.option(
    "--api",
    type=click.Choice(("v1", "v1alpha5")),
    help=(
        "Serve NodePools (v1) or Provisioners (v1alpha5). Defaults to the version of the loaded "
        "objects, or else v1alpha5 in standalone mode. --mode beside always serves v1."
    ),
)
@click.option(
    "--no-controller",
    is_flag=True,
    help=(
        "Do not run unmoor, and print the `unmoor run` command that starts it separately. Until "
        "then, no node is launched and no eviction is held."
    ),
)
@click.option(
    "--speed",
    type=FiniteRange(min=0, max=MAX_SPEED, min_open=True),
    default=1.0,
    show_default=True,
    help=(
        "Simulated seconds per real second. At any speed other than 1 the cluster's clock diverges "
        "from yours, so ages computed by a client (kubectl describe) are wrong."
    ),
)
@click.option(
    "--faults",
    metavar="LIST",
    help=(
        "Comma-separated faults to inject at random; node-dies, for example, terminates an "
        f"instance. `--faults {HELP}` lists them."
    ),
)
@click.option(
    "--seed", type=int, default=1, show_default=True, help="Seed for names, delays and faults."
)
@controller_manager_options.controller_manager_options
@price_options
@click.option("-q", "--quiet", is_flag=True, help="Print only errors.")
@output_option
def up(
    load: tuple[Path, ...], faults: str | None, output: str, *, quiet: bool, **kwargs: Any
) -> None:
    """Serve a simulated Kubernetes cluster until SIGTERM or Ctrl-C.

    It has four nodes in three zones, a scheduler, controllers, hollow kubelets, a simulated cloud
    and, by default, unmoor. Any client can use the kubeconfig that is written after startup.
    Startup fast-forwards two minutes so that unmoor can launch the first nodes, and object ages
    include that time; --no-controller launches none. No containers run: a pod becomes ready after
    a few seconds and stops within its grace period. All state is lost on exit.

    With --mode beside, a model of Karpenter runs instead of unmoor. It launches nodes for a small
    shop in the NodePool default, or manages all the loaded NodeClaims. The objects of a dump keep
    the age that they had when it was taken, and startup then fast-forwards only a few seconds.

    Loaded nodes get hollow kubelets. Services, Secrets, Roles and similar kinds are stored, but no
    controller acts on them. Kinds that the cluster does not serve are skipped with a warning,
    unless their CustomResourceDefinition is among the objects.

    A dump must include the owners of its objects. On v1alpha5, get machines and provisioners
    instead of nodeclaims, nodepools and ec2nodeclasses. A loaded NodeClaim's cloud instance is
    replaced by a simulated one, so it can be disrupted like any other. In standalone mode, unmoor
    ignores NodeClaims without the annotation unmoor.dev/managed-by.
    """
    if faults == HELP:
        _print_faults()
        return
    configure_logging(level="error", log_format="text")
    kubeconfig, report = kwargs.pop("kubeconfig"), ManifestReport()
    mode, no_controller = kwargs.pop("mode"), kwargs.pop("no_controller")
    is_beside, off_flag = mode == "beside", _find_off_flag(mode, no_controller=no_controller)
    api = kwargs.pop("api") or ("v1" if mode == "webhook" and not load else None)
    example = DEFAULT_EXAMPLES[api or "v1alpha5"] if mode == "standalone" else mode
    objects = _read_objects(load, report, example, is_empty=kwargs.pop("empty"))
    prices, keep_rest = kwargs.pop("prices"), kwargs.pop("keep_rest")
    catalog = _load_catalog(objects if is_beside and load else [], prices, keep_rest=keep_rest)
    options = SandboxOptions(
        faults=_parse_faults(faults, off_flag),
        cluster=(cluster := infer_cluster_name(objects, DEFAULT_CLUSTER)),
        api=_choose_api(objects, api, is_beside=is_beside),
        objects=_add_instances(objects, cluster),
        manifest_report=report,
        catalog=catalog,
        controller_manager=controller_manager_options.pop_controller_manager_options(kwargs),
        has_controller=not off_flag,
        has_karpenter=is_beside,
        seeds_cluster_name=mode != "webhook",
        has_webhook=mode == "webhook" and not no_controller,
        **kwargs,
    )
    _warn_about_setup(options)
    price_flags = _format_price_flags(prices, keep_rest=keep_rest)
    printer = _QuietPrinter() if quiet else _make_printer(output, mode, price_flags)
    if len(objects) >= SLOW_LOAD_OBJECTS and not quiet:
        terminal.echo(f"unmoor: loading {len(objects):,} objects", err=True)
    _serve(options, printer, kubeconfig)


def _find_off_flag(mode: str, *, no_controller: bool) -> str:
    """Return the option that turns the standalone controller off, if one does."""
    if mode != "standalone":
        return f"--mode {mode}"
    return "--no-controller" if no_controller else ""


def _serve(options: SandboxOptions, printer: SandboxPrinter, kubeconfig: Path) -> None:
    async def serve(file: KubeconfigFile) -> None:
        await Sandbox(options, printer).run(file)

    async def serve_until_signal(file: KubeconfigFile) -> None:
        loop = paced_time.get_running_loop()

        def reset_speed() -> None:
            loop.speed = 1.0  # The shutdown timeout is in real time.

        await signals.run_until_signal(serve(file), on_stop=reset_speed, on_force_exit=file.remove)

    with claim_kubeconfig(kubeconfig) as file:
        paced_time.run(serve_until_signal(file))


def _read_objects(
    load: tuple[Path, ...], manifest_report: ManifestReport, example: str, *, is_empty: bool
) -> ManifestList:
    if load and is_empty:
        raise click.UsageError("--empty and --load are mutually exclusive")
    if not load:
        return [] if is_empty else read_manifests(find_example(example))
    objects = read_manifests(*load, report=manifest_report)
    _warn(manifest_report.warning)
    return objects


def _load_catalog(dump: ManifestList, prices: str, *, keep_rest: bool) -> PricedCatalog:
    """Return the bundled catalog, adapted to the zones and nodes of ``dump`` if there is one."""
    if dump:
        catalog, warning = build_catalog(dump, PriceSource(prices, keep_rest=keep_rest))
    else:
        catalog, warning = pricing.load_catalog(prices, keep_rest=keep_rest)
    _warn(warning)
    return catalog


def _choose_api(objects: ManifestList, requested: str | None, *, is_beside: bool) -> KarpenterApi:
    if is_beside and requested == KarpenterApi.V1ALPHA5:
        raise click.UsageError("--mode beside needs Karpenter's v1 API: omit --api v1alpha5")
    api = KarpenterApi.V1 if is_beside else KarpenterApi(requested or infer_api(objects))
    flag, value = ("--mode", "beside") if is_beside else ("--api", api.value)
    for ref, _ in objects:
        if ref.kind in kinds.KINDS and kinds.served_as(ref.kind, api).kind != ref.kind:
            raise click.UsageError(
                f"{flag} {value} does not serve {ref}: omit {flag}, or load {api} objects"
            )
    return api


def _warn(message: str) -> None:
    if message:
        terminal.echo(f"unmoor: {message}", err=True)


def _add_instances(objects: ManifestList, cluster: str) -> ManifestList:
    all_objects, replaced = add_simulated_instances(objects, cluster=cluster)
    for cloud, count in sorted(replaced.items()):
        node_claims = pluralize(count, infer_api(objects).terms.claim_noun)
        verb = "uses a simulated instance" if count == 1 else "use simulated instances"
        terminal.echo(f"unmoor: {node_claims} {verb} instead of {cloud}", err=True)
    return all_objects


def _warn_about_setup(options: SandboxOptions) -> None:
    if not cel_library.is_installed():
        _warn(f"the CEL rules of CRDs are not enforced; to change that, {cel_library.REMEDY}")
    if options.has_karpenter:
        if options.speed != 1:
            _warn(
                f"--speed {options.speed:g}: `unmoor run` follows your clock, so it will misjudge "
                "the ages of nodes and of Karpenter's Lease; omit --speed to rehearse an adoption"
            )
        return
    if options.has_webhook:  # It manages no NodeClaims.
        return
    objects, cluster = options.objects, options.cluster
    for kind in ("Machine", "NodeClaim"):
        metadata = [body["metadata"] for ref, body in objects if ref.kind == kind]
        if metadata and not any(names.MANAGED_BY in (m.get("annotations") or {}) for m in metadata):
            command = f"kubectl annotate {kind.lower()}s --all {names.MANAGED_BY}={cluster}"
            _warn(f"no {kind} is managed by unmoor; to adopt them, run `{command}`")
            if kind == "NodeClaim":
                _warn("to have a model of Karpenter manage them instead, add --mode beside")


def _parse_faults(value: str | None, controller_off_flag: str) -> tuple[str, ...]:
    if value is None:
        return ()
    requested = [name.strip() for name in value.split(",") if name.strip()]
    if not requested:
        raise click.UsageError(
            f"--faults: {value!r} contains no fault name: see `unmoor sim up --faults {HELP}`, or "
            "omit the option"
        )
    try:
        faults = fault_catalog.resolve_faults(requested)
    except KeyError as error:
        unknown = str(error.args[0])
        valid = (*fault_catalog.FAULT_DESCRIPTIONS, *fault_catalog.GROUPS, fault_catalog.ALL)
        suggestion = names.closest_match(unknown, valid) if len(unknown) >= MIN_HINT_CHARS else ""
        hint = f"did you mean {suggestion}? See" if suggestion else "see"
        raise click.UsageError(
            f"--faults: unknown fault {unknown!r}: {hint} `unmoor sim up --faults {HELP}`"
        ) from None
    if controller_off_flag and (
        conflicts := [name for name in faults if fault_catalog.targets_controller(name)]
    ):
        raise click.UsageError(
            f"--faults: {conflicts[0]} targets the controller, which {controller_off_flag} "
            "disables: remove one of the two"
        )
    return faults


def _print_faults() -> None:
    width = max(map(len, fault_catalog.FAULT_DESCRIPTIONS))
    for name, description in fault_catalog.FAULT_DESCRIPTIONS.items():
        terminal.echo(f"  {name:<{width}}  {description}")
    groups = ", ".join(fault_catalog.GROUPS)
    terminal.echo(
        f"\nA prefix selects its whole group: {groups}. Use {fault_catalog.ALL} for every fault."
    )


def _make_printer(output: str, mode: str, prices: str) -> SandboxPrinter:
    if output == "json":
        return _JsonPrinter()
    return _TextPrinter(Console(highlight=False), mode, prices)


def _format_price_flags(prices: str, *, keep_rest: bool) -> str:
    """Return the flags that give a separate ``unmoor run`` the same prices."""
    if not prices:
        return ""
    return f" --prices={shlex.quote(prices)}{' --keep-rest' if keep_rest else ''}"


def _format_run_flags(mode: str, price_flags: str) -> str:
    """Return the flags with which ``unmoor run`` does what ``--no-controller`` leaves out."""
    if mode == "webhook":
        return "--mode webhook --webhook-url https://127.0.0.1"
    return f"--mode standalone --cloud simulated{price_flags}"


def _describe_rehearsal(pools: tuple[str, ...], price_flags: str) -> str:
    pool = "default" if "default" in pools else next(iter(pools), "NAME")
    first = "" if pools else "There is no NodePool yet, so apply one and its EC2NodeClass first.\n"
    return f"""\
A model of Karpenter manages this cluster; the real one may decide differently.
{first}unmoor is not running. Export that variable in two more terminals, and try:

  unmoor plan{price_flags}
  unmoor run --mode beside --observe{price_flags}
  unmoor history{price_flags}

Then stop the observer with Ctrl-C, let unmoor act, and hand the pool back:

  unmoor adopt nodepool/{pool}
  unmoor run --mode beside{price_flags}
  unmoor release nodepool/{pool}
"""


class _QuietPrinter:
    def print_started(self, info: SandboxInfo) -> None: ...

    def print_entry(self, entry: TimelineEntry, at: datetime) -> None: ...

    def print_summary(self, summary: SandboxSummary) -> None: ...


class _JsonPrinter:
    """Prints one JSON object per line, with the cost fields at the top level."""

    def print_started(self, info: SandboxInfo) -> None:
        self._print("up", info)

    def print_entry(self, entry: TimelineEntry, at: datetime) -> None:
        self._print("line", entry, time=at.isoformat(timespec="milliseconds"))

    def print_summary(self, summary: SandboxSummary) -> None:
        self._print("down", summary)

    def _print(self, event: str, payload: Any, **extra: str) -> None:
        fields: dict[str, Any] = to_builtins(payload, enc_hook=str)
        cost = fields.pop("cost", {})
        print_json({"event": event, **fields, **cost, **extra})


class _TextPrinter:
    def __init__(self, console: Console, mode: str, prices: str) -> None:
        """``prices`` holds the price flags to suggest for a separate ``unmoor run``."""
        self._console, self._mode, self._prices = console, mode, prices

    def print_started(self, info: SandboxInfo) -> None:
        echo = partial(self._console.print, soft_wrap=True)
        terms = info.api.terms
        echo(f"A simulated Kubernetes cluster is up: {info.server}\n")
        if not info.nodes:
            waiting = pluralize(info.node_claims, terms.claim_kind) if info.node_claims else ""
            echo("  no nodes yet" + (f": {waiting} to be launched by unmoor" if waiting else ""))
        elif len(info.nodes) <= MAX_NODES_SHOWN:
            for node in info.nodes:
                state = "[green]ready[/green]" if node.is_ready else "[yellow]not ready[/yellow]"
                kind = f"{node.instance_type:<11} " if node.instance_type else ""
                zone = f"{node.zone:<11} " if node.zone else ""
                echo(f"  {node.name:<20} {zone}{kind}{state}")
        else:
            echo(f"  {pluralize(len(info.nodes), 'node')}, {pluralize(info.pods, 'pod')}")
        path = shlex.quote(str(info.kubeconfig))
        echo(f"\n  [bold]export KUBECONFIG={path}[/bold]\n")
        if info.has_karpenter:
            echo(_describe_rehearsal(info.node_pools, self._prices), markup=False)
        elif info.has_webhook:
            first = info.nodes[0].name if info.nodes else "NAME"
            echo("The eviction webhook is running. Export that variable in another terminal,")
            echo(f"and try:\n\n  kubectl drain {first} --ignore-daemonsets\n")
        elif info.has_controller:
            echo(f"unmoor manages {pluralize(info.node_claims, terms.claim_noun)}.")
        else:
            echo(
                "unmoor is not running. To start it, run in another terminal:\n\n  unmoor run "
                f"{_format_run_flags(self._mode, self._prices)} --kubeconfig {path}\n"
            )
        echo(f"Prices: {format_price_book(info.prices)}.")
        if info.api is KarpenterApi.V1ALPHA5 and self._mode != "webhook":
            echo("This is the API of Karpenter 0.30. For NodePools, use --mode beside or --api v1.")
            echo("Node templates are optional: a Provisioner may have any providerRef, or none.")
        echo("Press Ctrl-C to stop. Events follow (negative times are from startup):\n")

    def print_entry(self, entry: TimelineEntry, at: datetime) -> None:
        del at
        timeline_format.print_entry(self._console, entry)

    def print_summary(self, summary: SandboxSummary) -> None:
        echo = partial(self._console.print, soft_wrap=True)
        minutes, seconds = divmod(round(summary.duration_s), 60)
        uptime = f"{minutes} min {seconds} s" if minutes else f"{seconds} s"
        echo(f"\nThe cluster ran for {uptime}; its state has been discarded.")
        removed = summary.nodes_removed
        if removed:
            latest = "" if len(removed) == summary.removed_count else "most recently "
            echo(
                f"{pluralize(summary.removed_count, 'node')} removed: {latest}{', '.join(removed)}"
            )
        if summary.evictions or summary.blocked_evictions:
            admitted = pluralize(summary.evictions, "eviction")
            echo(f"{admitted} succeeded, {summary.blocked_evictions} blocked and retried")
        for line in summary.cost.format_lines("at startup", "spent:"):
            echo(line)
        if summary.unused_node_claims:
            echo(f"launched but never used: {', '.join(summary.unused_node_claims)}")
        if summary.crashes:
            echo(
                f"[red]{pluralize(summary.crashes, 'controller step')} crashed: this is a bug[/red]"
            )
        if summary.faults:
            counts = ", ".join(f"{name} {count}" for name, count in summary.faults.items())
            echo(f"faults: {counts}")
