"""Table printer for pods, following kube-apiserver's ``printPod``."""

from datetime import datetime
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.delete import TERMINAL_PHASES
from unmoor.sim.http.printers.columns import (
    NAME,
    NONE,
    TablePrinter,
    format_age,
    format_since,
    get_name,
    get_nested,
    text_columns,
    wide_columns,
)


def _print_pod(pod: JSON, now: datetime) -> list[Any]:
    spec, status = get_nested(pod, "spec"), get_nested(pod, "status")
    ready, reason, restarts = _PodSummary(pod).compute(now)
    total = len(spec.get("containers") or ()) + len(_get_sidecar_names(pod))
    addresses = status.get("podIPs") or ([{"ip": status["podIP"]}] if status.get("podIP") else [])
    return [
        get_name(pod),
        f"{ready}/{total}",
        reason,
        restarts,
        format_age(pod, now),
        addresses[0].get("ip") or NONE if addresses else NONE,
        spec.get("nodeName") or NONE,
        status.get("nominatedNodeName") or NONE,
        _format_readiness_gates(spec.get("readinessGates") or [], status.get("conditions") or []),
    ]


def _format_readiness_gates(gates: list[JSON], conditions: list[JSON]) -> str:
    if not gates:
        return NONE
    true_types = {c.get("type") for c in conditions if c.get("status") == "True"}
    met = sum(1 for gate in gates if gate.get("conditionType") in true_types)
    return f"{met}/{len(gates)}"


def _get_sidecar_names(pod: JSON) -> set[str]:
    return {
        container.get("name", "")
        for container in get_nested(pod, "spec", "initContainers") or ()
        if container.get("restartPolicy") == "Always"
    }


def _is_condition_true(pod: JSON, condition_type: str) -> bool:
    conditions = get_nested(pod, "status", "conditions") or []
    return any(c.get("type") == condition_type and c.get("status") == "True" for c in conditions)


class _RestartCounter:
    def __init__(self) -> None:
        self.count, self.last = 0, ""

    def add(self, container: JSON) -> None:
        self.count += container.get("restartCount") or 0
        finished_at = get_nested(container, "lastState", "terminated").get("finishedAt") or ""
        self.last = max(self.last, finished_at)

    def format(self, now: datetime) -> str:
        if self.count and self.last:
            return f"{self.count} ({format_since(self.last, now)} ago)"
        return str(self.count)


class _PodSummary:
    """Derives the READY, STATUS and RESTARTS columns from container statuses."""

    def __init__(self, pod: JSON) -> None:
        self._pod = pod
        self._ready = 0
        self._reason = ""
        self._restarts, self._sidecar_restarts = _RestartCounter(), _RestartCounter()

    def compute(self, now: datetime) -> tuple[int, str, str]:
        """Return the ready count, the status reason and the restarts."""
        pod = self._pod
        pod_status = get_nested(pod, "status")
        self._reason = pod_status.get("reason") or pod_status.get("phase") or ""
        for c in pod_status.get("conditions") or ():
            if c.get("type") == "PodScheduled" and c.get("reason") == "SchedulingGated":
                self._reason = "SchedulingGated"
        if not self._is_initializing() or _is_condition_true(pod, "Initialized"):
            self._restarts = self._sidecar_restarts
            self._read_containers()
        if "deletionTimestamp" in pod["metadata"]:
            if pod_status.get("reason") == "NodeLost":
                self._reason = "Unknown"
            elif pod_status.get("phase") not in TERMINAL_PHASES:
                self._reason = "Terminating"
        return self._ready, self._reason, self._restarts.format(now)

    def _is_initializing(self) -> bool:
        sidecars = _get_sidecar_names(self._pod)
        total = len(get_nested(self._pod, "spec", "initContainers"))
        for i, c in enumerate(get_nested(self._pod, "status", "initContainerStatuses") or ()):
            self._restarts.add(c)
            is_sidecar = c.get("name") in sidecars
            if is_sidecar:
                self._sidecar_restarts.add(c)
            terminated = get_nested(c, "state").get("terminated")
            waiting_reason = get_nested(c, "state", "waiting").get("reason")
            if terminated is not None and not terminated.get("exitCode"):
                continue
            if is_sidecar and c.get("started"):
                self._ready += 1 if c.get("ready") else 0
                continue
            if terminated is not None:
                self._reason = f"Init:{_format_termination(terminated)}"
            elif waiting_reason and waiting_reason != "PodInitializing":
                self._reason = f"Init:{waiting_reason}"
            else:
                self._reason = f"Init:{i}/{total}"
            return True
        return False

    def _read_containers(self) -> None:
        has_running = False
        for container in reversed(get_nested(self._pod, "status", "containerStatuses") or []):
            self._restarts.add(container)
            state = get_nested(container, "state")
            if waiting_reason := get_nested(state, "waiting").get("reason"):
                self._reason = waiting_reason
            elif state.get("terminated") is not None:
                self._reason = _format_termination(state["terminated"])
            elif container.get("ready") and state.get("running") is not None:
                has_running = True
                self._ready += 1
        if self._reason == "Completed" and has_running:
            self._reason = "Running" if _is_condition_true(self._pod, "Ready") else "NotReady"


def _format_termination(terminated: JSON) -> str:
    if terminated.get("reason"):
        return str(terminated["reason"])
    if terminated.get("signal"):
        return f"Signal:{terminated['signal']}"
    return f"ExitCode:{terminated.get('exitCode', 0)}"


PRINTER = TablePrinter(
    (
        NAME,
        *text_columns("Ready", "Status", "Restarts", "Age"),
        *wide_columns("IP", "Node", "Nominated Node", "Readiness Gates"),
    ),
    _print_pod,
)
