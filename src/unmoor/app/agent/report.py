"""What would the agent do on this node, and what is in its way? ``unmoor agent --check-config``.

Must not: change anything, or fail because logind or the cluster cannot be asked.
"""

from __future__ import annotations

import asyncio
import textwrap
from collections.abc import Iterator
from http import HTTPStatus

import msgspec

from unmoor.app.agent.options import AgentOptions
from unmoor.app.agent.process import INACTIVE, KUBELET, KUBELET_IS_ACTIVE, asking_logind
from unmoor.app.cli.command import Failure
from unmoor.app.cluster import connected
from unmoor.host.drop_ins import DEFAULT_LIMIT_S, KEY, Assignment, DropIns
from unmoor.kube.access import ConfigError
from unmoor.lifecycle.shutdown.marks import TAINT
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S
from unmoor.model.base import Ref
from unmoor.model.kinds import NODES, PODS
from unmoor.model.pod import Pod
from unmoor.policy.shutdown.config import Parsed
from unmoor.policy.shutdown.published import is_terminated_by_agent
from unmoor.policy.shutdown.schedule import Schedule, schedule
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, PortError, Query

LIMITATIONS = (
    "stop static pods: they run until the machine goes down",
    "leave a Terminated pod to look at: pods are deleted, also those without an owner",
    "reject pods at admission: one that names the node or tolerates every taint still starts",
    "stop any pod while the API server is unreachable",
)
REFUSED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
NEEDS_RIGHTS = (
    "apply deploy/agent/rbac.yaml and use a certificate for "
    "/O=unmoor:agents/CN=unmoor:agent:NODE, not the kubelet's"
)


class Report(msgspec.Struct, kw_only=True, rename="camel"):
    """``schedule``: under the limit that holds once the agent has started; None when inactive.

    ``current_limit_s``: None if logind was not reached. ``files``: the last one wins.
    ``writes``: the drop-in that the agent would write. ``spared``: None if no pods were read.
    """

    node: str
    errors: list[str]
    warnings: list[str]
    schedule: Schedule | None = None
    current_limit_s: float | None = None
    files: tuple[Assignment, ...] = ()
    writes: str = ""
    spared: list[str] | None = None
    cannot: tuple[str, ...] = LIMITATIONS


async def check(options: AgentOptions, parsed: Parsed) -> Report:
    """Compare the configuration with logind, its files and the node's pods."""
    report = Report(node=options.node_name, errors=[*parsed.errors], warnings=[*parsed.warnings])
    if parsed.config.is_active:
        limit_s = await _limit_s(options, parsed.config.requested_s, report)
        report.schedule = schedule(parsed.config, await _pods(options, report), limit_s)
    return report


async def _limit_s(options: AgentOptions, requested_s: int, report: Report) -> float:
    drop_ins = DropIns(options.host_root)
    report.files = drop_ins.assignments()
    limit_s = report.files[-1].limit_s if report.files else DEFAULT_LIMIT_S
    try:
        async with asking_logind(options) as logind:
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
        report.writes = str(drop_ins.ours)
    other = drop_ins.overriding()
    return requested_s if other is None else other.limit_s


async def _pods(options: AgentOptions, report: Report) -> list[Pod]:
    node = NODES.ref(options.node_name)
    try:
        async with (
            asyncio.timeout(CALL_LIMIT_S),
            connected(options.kubeconfig, options.context, SystemClock()) as api,
        ):
            await _try_marking(api, node)
            page = await api.list(PODS, Query(fields=f"spec.nodeName={node.name}"))
    except (ConfigError, Failure, PortError, TimeoutError) as error:
        if isinstance(error, ApiError) and error.is_absence_of(node):
            report.errors.append(f"{node} does not exist: give its name with --node-name")
        elif isinstance(error, ApiError) and error.code in REFUSED:
            report.errors.append(f"{error}; {NEEDS_RIGHTS}")
        else:
            report.warnings.append(f"pods were not checked: {str(error) or 'no answer in time'}")
        return []
    report.warnings += [f"{one.ref} cannot be read: {one.problem}" for one in page.broken]
    pods, report.spared = [], []
    for pod in page.items:
        if is_terminated_by_agent(pod, options.own_pod):
            pods.append(pod)
        elif not pod.is_terminal:
            report.spared.append("/".join(pod.key))
    return pods


async def _try_marking(api: Api, node: Ref) -> None:
    """Cordon and taint as a dry run, so that a refusal shows before a shutdown. Raises ApiError."""
    taints = ((await api.get(node)).get("spec") or {}).get("taints") or []
    others = [one for one in taints if one.get("key") != TAINT.key]
    spec = {"unschedulable": True, "taints": [*others, msgspec.to_builtins(TAINT)]}
    await api.patch(node, {"spec": spec}, dry_run=True)


def lines(report: Report) -> Iterator[str]:
    """The report as text."""
    if report.schedule is not None:
        yield from _phases(report, report.schedule)
        yield from _limits(report, report.schedule)
        yield "\nBeside a kubelet, the agent cannot"
        yield from (f"  - {one}" for one in report.cannot)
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


def _phases(report: Report, planned: Schedule) -> Iterator[str]:
    yield f"Shutdown of node/{report.node}\n"
    yield "PHASE  FROM PRIORITY  PERIOD  PODS"
    for number, phase in enumerate(planned.phases, start=1):
        pods = "unknown" if report.spared is None else len(phase.pods) or "0 (skipped)"
        yield f"{number:<5}  {phase.priority:>13}  {phase.period_s:>5}s  {pods}"
    notes = []
    for pod in planned.pods:
        name = f"pod/{pod.namespace}/{pod.name}"
        if pod.is_shortened:
            notes.append(f"{name} asks for {pod.own_grace_s}s and gets {pod.grace_s}s")
        if pod.is_cut_off:
            notes.append(f"{name} may be cut off by logind's limit")
    notes += [f"pod/{name} is not stopped by the agent" for name in report.spared or ()]
    if notes:
        yield "\n" + "\n".join(notes)


def _limits(report: Report, planned: Schedule) -> Iterator[str]:
    now = "unknown" if report.current_limit_s is None else f"{report.current_limit_s:g}s"
    yield f"\nThe phases need {planned.requested_s}s; logind's {KEY} is {now}."
    for one in report.files:
        yield f"  {one.path}: {one.limit_s:g}s{' (wins)' if one is report.files[-1] else ''}"
    if report.writes:
        yield f"The agent will write {report.writes}; the limit is then {planned.limit_s:g}s."
