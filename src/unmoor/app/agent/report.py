"""``unmoor agent --check-config``: previews a shutdown and reports what would break it.

Read-only. An unreachable logind or cluster produces a warning, not a failure.
"""

import asyncio
import textwrap
from collections.abc import Iterator
from http import HTTPStatus

import msgspec

from unmoor.app.agent.options import AgentOptions
from unmoor.app.agent.process import INACTIVE, KUBELET, KUBELET_IS_ACTIVE, connect_logind
from unmoor.app.connect import connect
from unmoor.errors import Failure
from unmoor.host.drop_ins import DEFAULT_LIMIT_S, KEY, DropIns, LimitAssignment
from unmoor.kube.rest_config import ConfigError
from unmoor.lifecycle.shutdown.node_patches import TAINT
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS
from unmoor.policy.shutdown.agent_annotation import is_terminated_by_agent
from unmoor.policy.shutdown.config import Parsed
from unmoor.policy.shutdown.schedule import ShutdownSchedule, build_schedule
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, PortError, Query

LIMITATIONS = (
    "stop static pods: they run until the machine goes down",
    "keep Terminated pods for inspection: all pods are deleted, including bare pods",
    "reject pods at admission: a pod that sets nodeName or tolerates every taint still starts",
    "stop any pod while the API server is unreachable",
)
AUTH_ERRORS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
RBAC_REMEDY = (
    "apply deploy/agent/rbac.yaml and use a certificate for "
    "/O=unmoor:agents/CN=unmoor:agent:NODE, not the kubelet's"
)


class ConfigCheckReport(msgspec.Struct, kw_only=True, rename="camel"):
    """The result of a configuration check.

    ``schedule`` assumes the logind delay limit that applies once the agent has started; it is None
    if the agent is inactive. ``current_limit_s`` is None if logind was unreachable, and
    ``skipped_pods`` is None if the pods could not be listed. ``files`` are the logind config files
    that set the limit; the last one wins. ``drop_in_path`` is the file that the agent would write.
    """

    node: str
    errors: list[str]
    warnings: list[str]
    schedule: ShutdownSchedule | None = None
    current_limit_s: float | None = None
    files: tuple[LimitAssignment, ...] = ()
    drop_in_path: str = msgspec.field(default="", name="writes")
    skipped_pods: list[str] | None = msgspec.field(default=None, name="spared")
    limitations: tuple[str, ...] = msgspec.field(default=LIMITATIONS, name="cannot")


async def check_agent_config(options: AgentOptions, parsed: Parsed) -> ConfigCheckReport:
    """Compare the configuration with logind, its files and the node's pods."""
    report = ConfigCheckReport(
        node=options.node_name, errors=[*parsed.errors], warnings=[*parsed.warnings]
    )
    if parsed.config.is_active:
        limit_s = await _check_delay_limit_s(options, parsed.config.requested_s, report)
        report.schedule = build_schedule(parsed.config, await _list_pods(options, report), limit_s)
    return report


async def _check_delay_limit_s(
    options: AgentOptions, requested_s: int, report: ConfigCheckReport
) -> float:
    drop_ins = DropIns(options.host_root)
    report.files = drop_ins.assignments()
    limit_s = report.files[-1].limit_s if report.files else DEFAULT_LIMIT_S
    try:
        async with connect_logind(options) as logind:
            limit_s = report.current_limit_s = await logind.delay_limit_s()
            if KUBELET in await logind.lock_holders():
                report.errors.append(KUBELET_IS_ACTIVE)
    except PortError as error:
        report.warnings.append(f"logind was not checked: {error}")
    if conflict := drop_ins.conflict(requested_s):
        report.errors.append(conflict)
    elif limit_s >= requested_s:
        return limit_s
    else:
        report.drop_in_path = str(drop_ins.ours)
    override = drop_ins.overriding()
    return requested_s if override is None else override.limit_s


async def _list_pods(options: AgentOptions, report: ConfigCheckReport) -> list[Pod]:
    node = NODES.ref(options.node_name)
    try:
        async with (
            asyncio.timeout(CALL_LIMIT_S),
            connect(options.kubeconfig, options.context, SystemClock()) as api,
        ):
            await _dry_run_cordon(api, node)
            page = await api.list(PODS, Query(fields=f"spec.nodeName={node.name}"))
    except (ConfigError, Failure, PortError, TimeoutError) as error:
        if isinstance(error, ApiError) and error.is_not_found(node):
            report.errors.append(f"{node} not found: set the node name with --node-name")
        elif isinstance(error, ApiError) and error.code in AUTH_ERRORS:
            report.errors.append(f"{error}; {RBAC_REMEDY}")
        else:
            report.warnings.append(f"pods were not checked: {str(error) or 'timed out'}")
        return []
    report.warnings += [f"cannot decode {item.ref}: {item.problem}" for item in page.undecodable]
    pods, report.skipped_pods = [], []
    for pod in page.items:
        if is_terminated_by_agent(pod, options.own_pod):
            pods.append(pod)
        elif not pod.is_terminal:
            report.skipped_pods.append("/".join(pod.key))
    return pods


async def _dry_run_cordon(api: Api, node: Ref) -> None:
    """Dry-run the cordon and taint, to find a denial before a shutdown. Raises ApiError."""
    taints = ((await api.get(node)).get("spec") or {}).get("taints") or []
    other_taints = [taint for taint in taints if taint.get("key") != TAINT.key]
    spec = {"unschedulable": True, "taints": [*other_taints, msgspec.to_builtins(TAINT)]}
    await api.patch(node, {"spec": spec}, dry_run=True)


def format_report(report: ConfigCheckReport) -> Iterator[str]:
    if report.schedule is not None:
        yield from _format_phases(report, report.schedule)
        yield from _format_limits(report, report.schedule)
        yield "\nUnlike the kubelet, the agent cannot"
        yield from (f"  - {limitation}" for limitation in report.limitations)
        if report.warnings or report.errors:
            yield ""
    elif not report.errors:
        yield f"The agent is {INACTIVE}."
    for level, texts in (("warning", report.warnings), ("error", report.errors)):
        for text in texts:
            yield textwrap.fill(
                f"{level}: {text}",
                100,
                subsequent_indent="  ",
                break_long_words=False,
                break_on_hyphens=False,
            )


def _format_phases(report: ConfigCheckReport, planned: ShutdownSchedule) -> Iterator[str]:
    yield f"Shutdown of node/{report.node}\n"
    yield "PHASE  FROM PRIORITY  PERIOD  PODS"
    for number, phase in enumerate(planned.phases, start=1):
        pods = "unknown" if report.skipped_pods is None else len(phase.pods) or "0 (skipped)"
        yield f"{number:<5}  {phase.priority:>13}  {phase.period_s:>5}s  {pods}"
    notes = []
    for pod in planned.pods:
        name = f"pod/{pod.namespace}/{pod.name}"
        if pod.is_shortened:
            notes.append(
                f"{name} has a grace period of {pod.requested_grace_s}s but gets {pod.grace_s}s"
            )
        if pod.is_cut_off:
            notes.append(f"{name} may be cut off by logind's limit")
    notes += [f"pod/{name} is not stopped by the agent" for name in report.skipped_pods or ()]
    if notes:
        yield "\n" + "\n".join(notes)


def _format_limits(report: ConfigCheckReport, planned: ShutdownSchedule) -> Iterator[str]:
    current = "unknown" if report.current_limit_s is None else f"{report.current_limit_s:g}s"
    yield f"\nThe phases need {planned.requested_s}s; logind's {KEY} is {current}."
    for file in report.files:
        yield (f"  {file.path}: {file.limit_s:g}s{' (wins)' if file is report.files[-1] else ''}")
    if report.drop_in_path:
        yield f"The agent will write {report.drop_in_path}; the limit is then {planned.limit_s:g}s."
