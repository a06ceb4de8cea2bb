"""Decides the next step of ``unmoor drain --exec`` from the records on the nodes.

Each phase is stored before it has an effect, so a run can be killed at any point and repeated.
Writes carry the node's resource version, so of two runs only one starts a node's command. A run
first marks its node and then reads all others, so of two runs on different nodes at least one sees
the other and gives way.
"""

import shlex
from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import NamedTuple, assert_never

import msgspec
from msgspec.structs import replace

from unmoor.analysis.maintenance import record as records
from unmoor.analysis.maintenance import recovery
from unmoor.analysis.maintenance.record import MaintenanceRecord, Phase
from unmoor.analysis.room import RoomCheck
from unmoor.drain.recovery import workload_recovery
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptedNode
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, join_limited
from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Patch, build_uncordon_body, patch_if_unchanged

NOT_STARTED_CODES = frozenset({126, 127})
"""A shell exits with these if it cannot run a program. A lost connection never does."""
MAX_FAILURE_CODE = 128
"""A shell reports a signal with a higher exit code, and ssh reports a lost connection with 255."""
ROOM_REMEDY = (
    "add or uncordon a node, or add --allow-pending if an autoscaler adds one or the pods may wait"
)
REPEAT = "repeat the run to resume"
_CHOICE = (
    "check the node, and repeat the run with --rerun to run the command again, or with "
    "--assume-done to go on without it"
)


type Records = Mapping[str, MaintenanceRecord]


class Request(Enum):
    """What the user wants for the node at which an earlier run stopped."""

    RESUME = auto()
    RERUN = auto()
    ASSUME_DONE = auto()


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a run. ``command`` is the digest of its command."""

    nodes: tuple[str, ...]
    command: str
    waits_for_reboot: bool
    wait_timeout_s: float
    request: Request = Request.RESUME
    allows_pending: bool = False


class Host(NamedTuple):
    """What a live read says about the current node. ``heartbeat`` is "" if it has no Lease."""

    boot_id: str = ""
    heartbeat: str = ""


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """What only this process knows."""

    found: Records
    """The records at its start. A request or a retry applies only to a record that is unchanged."""
    marked: Records = frozendict()
    """The latest record beyond ``STARTING`` that it has seen on each node."""
    is_cleaning: bool = False
    is_drained: bool = False
    """Whether its last step has drained the current node."""
    exit_code: int | None = None
    """That of the command that it has just run, until it is stored."""
    waited_s: float = 0.0


class Write(NamedTuple):
    """Patch the node. With ``runs_command``, run the command once that has succeeded."""

    patch: Patch
    phase: Phase | None
    message: str = ""
    runs_command: bool = False


class Drain(NamedTuple):
    """Cordon and drain the node."""

    node: str


class Wait(NamedTuple):
    """Decide again soon. ``remedies`` say how to go on if the wait times out."""

    cause: str
    remedies: tuple[str, ...]


class Stop(NamedTuple):
    """End the run with an error."""

    cause: str
    remedies: tuple[str, ...]


class Finish(NamedTuple):
    """End the run, since every node is done."""


type NextStep = Write | Drain | Wait | Stop | Finish


def read_records(view: View) -> Records | Stop:
    """Return the records of all nodes, also of those that the run has not selected."""
    found = {}
    for node in view.sorted(NODES):
        try:
            if record := records.read(node):
                found[node.name] = record
        except (msgspec.DecodeError, RecursionError) as error:
            cause = f"annotation {names.MAINTENANCE} of node/{node.name} is invalid: {error}"
            return Stop(cause, (describe_giving_up(node.name),))
    return found


def describe_giving_up(node: str) -> str:
    command = f"kubectl annotate node {shlex.quote(node)} {names.MAINTENANCE}-"
    return f"to give that node up, run `{command}`, and uncordon it if it works"


def remember(memory: Memory, run: Run, current: Records) -> Memory:
    """Add what the records show now, so that their removal starts no node a second time."""
    own = {name: current[name] for name in run.nodes if name in current}
    marked = {name: record for name, record in own.items() if record.phase is not Phase.STARTING}
    is_cleaning = any(r.phase is Phase.CLEANING and r.command == run.command for r in own.values())
    return replace(
        memory, marked={**memory.marked, **marked}, is_cleaning=memory.is_cleaning or is_cleaning
    )


def list_done(run: Run, current: Records) -> list[str]:
    """Return the selected nodes on which this very command has succeeded."""
    return [
        name
        for name in run.nodes
        if (record := current.get(name)) and record.command == run.command
        if not record.is_unfinished
    ]


def list_remaining(view: View, run: Run, current: Records) -> list[str]:
    """Return the nodes that still need the command, with the one whose turn it is first.

    Of several unfinished nodes, those that must give way come first.
    """
    done = set(list_done(run, current))
    present = [name for name in run.nodes if (node := view.node(name)) and not node.is_deleting]
    unfinished = [name for name in present if name in current and current[name].is_unfinished]
    unfinished.sort(key=lambda name: (current[name].phase is Phase.STARTING, name), reverse=True)
    return list(dict.fromkeys((*unfinished, *(name for name in present if name not in done))))


def decide(
    view: View, run: Run, current: Records, memory: Memory, host: Host, moment: Moment
) -> NextStep:
    """Return the next step. ``host`` describes the first of the remaining nodes."""
    if memory.is_cleaning:
        return _clean(view, run, current)
    for name, record in memory.marked.items():
        node = view.node(name)
        if record.is_unfinished and (node is None or node.is_deleting):
            return Stop(f"node/{name} was deleted in phase {record.phase}", (REPEAT,))
        if node is not None and name not in current:
            cause = f"another run or a user removed {names.MAINTENANCE} from node/{name}"
            return Stop(cause, ("a new run treats a node without it as not started",))
    if not (remaining := list_remaining(view, run, current)):
        return _start_cleaning(view, run, current, moment)
    node = view.node(remaining[0])
    assert node is not None
    step = _Turn(view, run, current, node, host, moment).decide(memory)
    if isinstance(step, Wait) and memory.waited_s >= run.wait_timeout_s:
        limit = format_duration(run.wait_timeout_s)
        return Stop(f"after {limit} (--wait-timeout), {step.cause}", step.remedies)
    return step


def find_obstacle(view: View, run: Run, current: Records, moment: Moment) -> Stop | Wait | None:
    """Return why a run would not start its next node, for a dry run. Its room is not checked."""
    remaining = list_remaining(view, run, current)
    if not remaining or ((record := current.get(remaining[0])) and record.is_unfinished):
        return None
    run = replace(run, allows_pending=True)
    step = decide(view, run, current, Memory(found=current), Host(), moment)
    return step if isinstance(step, Stop | Wait) else None


def _start_cleaning(view: View, run: Run, current: Records, moment: Moment) -> NextStep:
    if not (done := list_done(run, current)) or (node := view.node(done[-1])) is None:
        return Finish()
    record = MaintenanceRecord(Phase.CLEANING, run.command, moment.wall)
    return Write(patch_if_unchanged(node, records.build_patch(record)), record.phase)


def _clean(view: View, run: Run, current: Records) -> NextStep:
    done = sorted(list_done(run, current), key=lambda name: current[name].phase is Phase.CLEANING)
    if not done or (node := view.node(done[0])) is None:
        return Finish()
    return Write(patch_if_unchanged(node, records.build_patch(None)), None)


class _Turn(msgspec.Struct, frozen=True):
    """The node whose turn it is, with a method for each phase."""

    view: View
    run: Run
    current: Records
    node: Node
    host: Host
    moment: Moment

    def decide(self, memory: Memory) -> NextStep:
        if (record := self.current.get(self.node.name)) is None:
            return self._start()
        is_found = memory.found.get(self.node.name) == record
        request = self.run.request if is_found else None
        match record.phase:
            case Phase.DONE | Phase.CLEANING:  # That was another command.
                return self._start()
            case Phase.STARTING:
                return self._confirm_turn(record)
            case Phase.DRAINING:
                return self._drain(record, is_drained=memory.is_drained)
            case Phase.RUNNING if memory.exit_code is not None:
                return self._store_exit_code(record, memory.exit_code)
            case Phase.RUNNING:
                return self._await_outcome(record, request)
            case Phase.FAILED:
                return self._handle_failure(record, request)
            case Phase.RETURNING:
                return self._await_node(record, request)
            case Phase.RECOVERING:
                return self._await_pods(record, request)
            case never:
                assert_never(never)

    def _enter(self, record: MaintenanceRecord, phase: Phase, message: str = "") -> Write:
        body = records.build_patch(replace(record, phase=phase, since=self.moment.wall))
        return Write(patch_if_unchanged(self.node, body), phase, message)

    def _list_rivals(self) -> list[str]:
        others = (name for name in self.current if name != self.node.name)
        return [name for name in others if self.current[name].is_unfinished]

    def _describe_rival(self, name: str) -> tuple[str, tuple[str, ...]]:
        record = self.current[name]
        cause = (
            f"node/{name} is unfinished in another run (phase {record.phase} since "
            f"{record.since:%Y-%m-%d %H:%M:%S})"
        )
        return cause, ("let that run finish, or repeat it", describe_giving_up(name))

    def _await_ready(self, is_awaited: Callable[[Node], bool]) -> Wait | None:
        nodes = (node for node in self.view.sorted(NODES) if is_awaited(node))
        if not (down := [n.name for n in nodes if not (_is_up(n) or n.is_deleting)]):
            return None
        remedy = f"repair each such node, or delete it if it is gone for good, and {REPEAT}"
        return Wait(f"not all nodes are Ready: {format_names(down)}", (remedy,))

    def _start(self) -> NextStep:
        if rivals := self._list_rivals():
            return Stop(*self._describe_rival(rivals[0]))
        if wait := self._await_ready(lambda _: True):
            return wait
        room = None if self.run.allows_pending else RoomCheck(self.view.freeze())
        if room and (lack := room.describe_lack_of_room((self.node.name,))):
            return Stop(f"cannot drain {self.node.name}: {lack}", (ROOM_REMEDY,))
        record = MaintenanceRecord(Phase.STARTING, self.run.command, self.moment.wall)
        return self._enter(record, Phase.STARTING)

    def _confirm_turn(self, record: MaintenanceRecord) -> NextStep:
        """Of nodes that have claimed the turn at once, the first by name keeps it."""
        rivals = self._list_rivals()
        if any(n < self.node.name or self.current[n].phase is not Phase.STARTING for n in rivals):
            return Write(patch_if_unchanged(self.node, records.build_patch(None)), None)
        if rivals:
            return Wait(*self._describe_rival(rivals[0]))
        drained = [DisruptedNode(self.node.name, self.node.uid)]
        moved = workload_recovery.record_baseline(self.view, drained, self.moment)
        record = replace(record, moved=moved, was_cordoned=self.node.spec.unschedulable)
        return self._enter(record, Phase.DRAINING)

    def _drain(self, record: MaintenanceRecord, *, is_drained: bool) -> NextStep:
        # This node may be NotReady because of an earlier attempt, which the command may repair.
        if wait := self._await_ready(lambda node: node is not self.node):
            return wait
        if not (is_drained and self.node.spec.unschedulable):
            return Drain(self.node.name)
        record = replace(
            record,
            command=self.run.command,
            node_pods=recovery.list_node_pods(self.view, self.node.name, record.node_pods),
            waits_for_reboot=self.run.waits_for_reboot,
            boot_id=self.host.boot_id,
            exit_code=None,
            heartbeat="",
        )
        return self._enter(record, Phase.RUNNING, "running the command")._replace(runs_command=True)

    def _store_exit_code(self, record: MaintenanceRecord, code: int) -> Write:
        if record.waits_for_reboot:
            phase = Phase.FAILED if code in NOT_STARTED_CODES else Phase.RUNNING
        elif code == 0:
            phase = Phase.RETURNING
        else:
            phase = Phase.FAILED if 0 < code <= MAX_FAILURE_CODE else Phase.RUNNING
        record = replace(record, exit_code=code, heartbeat=self.host.heartbeat)
        return self._enter(record, phase, _describe_exit(code))

    def _has_rebooted(self, record: MaintenanceRecord) -> bool:
        return self.host.boot_id not in {"", record.boot_id}

    def _await_outcome(self, record: MaintenanceRecord, request: Request | None) -> NextStep:
        if record.waits_for_reboot and self._has_rebooted(record):
            return self._enter(record, Phase.RETURNING, "the node has a new boot ID")
        if step := self._follow(record, request):
            return step
        ending = _describe_exit(record.exit_code)
        if record.waits_for_reboot:
            return Wait(f"node/{self.node.name} has not rebooted ({ending})", (_CHOICE,))
        cause = f"the outcome of the command on node/{self.node.name} is unknown: {ending}"
        return Stop(cause, (_CHOICE,))

    def _follow(self, record: MaintenanceRecord, request: Request | None) -> Write | None:
        if request is Request.RERUN:
            return self._enter(record, Phase.DRAINING, "the command runs again, as requested")
        if request is Request.ASSUME_DONE:
            return self._enter(record, Phase.RETURNING, "the command counts as done, as requested")
        return None

    def _handle_failure(self, record: MaintenanceRecord, request: Request | None) -> NextStep:
        if request is Request.RESUME:
            return self._enter(record, Phase.DRAINING, "the command had failed, so it runs again")
        remedy = (
            "repeat the run to run the command again, or add --assume-done if you have done its "
            "work by hand"
        )
        cause = f"{_describe_exit(record.exit_code)} on node/{self.node.name}"
        return self._follow(record, request) or Stop(cause, (remedy,))

    def _await_node(self, record: MaintenanceRecord, request: Request | None) -> NextStep:
        """A node looks Ready for most of a minute after its kubelet has stopped."""
        is_silent = bool(record.heartbeat) and self.host.heartbeat == record.heartbeat
        if is_silent or not _is_up(self.node):
            if request is Request.RERUN and (step := self._follow(record, request)):
                return step
            state = "has not renewed its Lease" if is_silent else "is not Ready"
            remedy = f"repair the node and {REPEAT}, with --rerun if the command must run again"
            return Wait(f"node/{self.node.name} {state} after the command", (remedy,))
        if record.was_cordoned:
            return self._enter(record, Phase.RECOVERING, "it stays cordoned, as it was before")
        write = self._enter(record, Phase.RECOVERING, "uncordoned")
        body = build_uncordon_body(self.node)
        body["metadata"]["annotations"] |= write.patch.body["metadata"]["annotations"]
        return write._replace(patch=patch_if_unchanged(self.node, body))

    def _await_pods(self, record: MaintenanceRecord, request: Request | None) -> NextStep:
        name, has_rebooted = self.node.name, self._has_rebooted(record)
        awaited = [*recovery.list_awaited(self.view, name, record, has_rebooted=has_rebooted)]
        if not _is_up(self.node):
            awaited.insert(0, f"node/{self.node.name} is not Ready")
        if awaited and request is not Request.ASSUME_DONE:
            remedy = f"fix that and {REPEAT}, or add --assume-done to go on without these pods"
            return Wait(join_limited(awaited, "; "), (remedy,))
        done = MaintenanceRecord(Phase.DONE, record.command, self.moment.wall)
        return self._enter(done, Phase.DONE)


def _is_up(node: Node) -> bool:
    return node.is_ready and not node.has_shutdown_taint


def _describe_exit(code: int | None) -> str:
    if code is None:
        return "no run has seen the command end, so it may still be running"
    if code < 0:
        return f"the command was ended by signal {-code}"
    return f"the command exited with {code}"
