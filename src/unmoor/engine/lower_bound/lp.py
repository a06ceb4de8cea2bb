"""Solves the bin packing relaxation exactly, as a linear program. Needs the ``optimize`` extra.

The variables are the fraction of each node that stays, the amount of each offering launched, and
the flows: how many pods of each group move to each destination. A node with a pod that fits nowhere
else stays entirely. An offering is dropped if another is at least as good in every respect.

An optimum uses few flows, so column generation starts with none and adds those with a negative
reduced cost. Import this module lazily: numpy and the solver take a quarter of a second.
"""

from collections.abc import Iterable, Sequence

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from unmoor.engine.lower_bound.relaxation import Relaxation, RelaxedNode, RelaxedOffering
from unmoor.model.resources import Resources

type Amounts = NDArray[np.float64]
type Flags = NDArray[np.bool_]
type Numbers = NDArray[np.int64]

MAX_FLOWS = 400_000
"""Larger problems are rejected, since solve time grows faster than the number of flows."""
MAX_ENTERING = 16
"""The most flows added per pod group in one iteration of column generation."""
REDUCED_COST_TOLERANCE = 1e-9
"""Smaller reduced costs, in USD per hour and pod, count as zero. HiGHS itself stops at 1e-7."""
_PRIMAL_SIMPLEX = 4
"""The HiGHS ``simplex_strategy`` that can resume from the last basis after columns are added."""
_SCATTER = 2654435761
"""The multiplier of a 32-bit hash that breaks ties between flows."""
INSTALL_HINT = "run pip install '.[optimize]' in a clone of unmoor"


class SolverMissingError(Exception):
    """The extra ``optimize`` is not installed."""


class SolverError(Exception):
    """The solver has not found the optimum."""


def solve_lower_bound(problem: Relaxation, max_flows: int = MAX_FLOWS) -> float:
    """Return the minimum cost in USD per hour. Raises SolverMissingError or SolverError.

    Problems with more than ``max_flows`` flows are rejected.
    """
    program = _Program(problem, max_flows)
    return problem.fixed_usd_per_h + program.solve()


class _Program:
    def __init__(self, problem: Relaxation, max_flows: int) -> None:
        problem = replace(problem, nodes=(*problem.nodes, *problem.emptied.values()))
        self._problem = problem
        self._flows_left = max_flows
        names = sorted({name for group in problem.groups for name in group.requests})
        requests = _to_array((group.requests for group in problem.groups), names)
        scale = np.maximum(requests.max(axis=0, initial=0.0), 1.0)
        self._requests = requests / scale
        self._names, self._scale = names, scale
        self._node_group_count = max((node.node_group for node in problem.nodes), default=-1) + 1
        self._removable = [node for node in problem.nodes if node.is_removable]
        self._costs: list[Amounts] = []
        self._lower: list[Amounts] = []
        self._upper: list[Amounts] = []
        self._entries: list[tuple[Numbers, Numbers, Amounts]] = []
        self._flows: list[tuple[Numbers, Numbers]] = []
        """The columns that are flows, and the group of each."""
        self._columns = 0
        self._row_lower: list[Amounts] = []
        self._row_upper: list[Amounts] = []
        self._rows = 0
        self._build()

    def _build(self) -> None:
        count = self._pod_counts()
        group_rows = self._new_rows(count.sum(axis=1), np.inf)  # Every pod is placed.
        unremovable = self._find_unremovable(count)
        node_columns = self._new_columns(
            _prices(self._removable), lower=unremovable.astype(np.float64), upper=1.0
        )
        group, node = count.nonzero()
        self._add_entries(group_rows[group], node_columns[node], count[group, node])
        self._add_node_constraints(group_rows, node_columns)
        self._add_offering_constraints(group_rows, node_columns)
        self._add_emptied_constraints(node_columns)

    def _add_emptied_constraints(self, node_columns: Numbers) -> None:
        """Let a node and its emptied copy stay only once between them. The copies come last."""
        if emptied := [*self._problem.emptied]:
            positions = np.cumsum([node.is_removable for node in self._problem.nodes]) - 1
            rows = self._new_rows(np.full(len(emptied), -np.inf), 1.0)
            for columns in (node_columns[positions[emptied]], node_columns[-len(emptied) :]):
                self._add_entries(rows, columns, np.ones(len(emptied)))

    def _pod_counts(self) -> Amounts:
        counts = np.zeros((len(self._problem.groups), len(self._removable)))
        for index, node in enumerate(self._removable):
            for group, count in node.pods.items():
                counts[group, index] = count
        return counts

    def _find_unremovable(self, count: Amounts) -> Flags:
        """Return the nodes with a pod that fits nowhere else; they cannot be removed in part."""
        nodes = self._problem.nodes
        fitting = self._fits(
            self._allowed("nodes", self._node_group_count)[:, _node_group_ids(nodes)],
            self._to_scaled_array(node.free for node in nodes),
        )
        destinations = fitting.sum(axis=1)
        if any(node.is_replaceable for node in self._removable):
            capacity = self._to_scaled_array(o.capacity for o in self._problem.offerings)
            destinations += self._fits(self._allowed("offerings", len(capacity)), capacity).sum(
                axis=1
            )
        removable = np.array([node.is_removable for node in nodes], dtype=bool)
        elsewhere = destinations[:, None] - fitting[:, removable]
        return np.asarray(((count > 0) & (elsewhere == 0)).any(axis=0), dtype=bool)

    def _add_node_constraints(self, group_rows: Numbers, node_columns: Numbers) -> None:
        """Limit the flow into a node group to the free capacity of its remaining nodes."""
        nodes, count = self._problem.nodes, self._node_group_count
        free = np.maximum(self._to_scaled_array(node.free for node in nodes), 0.0)
        group_ids = _node_group_ids(nodes)
        removable = np.array([node.is_removable for node in nodes], dtype=bool)
        available = np.zeros((count, len(self._names)))
        np.add.at(available, group_ids[~removable], free[~removable])
        largest = np.zeros((count, len(self._names)))
        np.maximum.at(largest, group_ids, free)
        rows = self._capacity_rows(available)
        index, resource = free[removable].nonzero()
        self._add_entries(
            rows[group_ids[removable][index], resource],
            node_columns[index],
            -free[removable][index, resource],
        )
        self._add_flows(group_rows, rows, self._fits(self._allowed("nodes", count), largest))

    def _add_offering_constraints(self, group_rows: Numbers, node_columns: Numbers) -> None:
        """Limit flows to the launched capacity, and its cost to that of the replaced nodes."""
        offerings = self._problem.offerings
        capacity = self._to_scaled_array(offering.capacity for offering in offerings)
        fitting = self._fits(self._allowed("offerings", len(offerings)), capacity)
        price = _prices(offerings)
        kept = _drop_dominated(capacity, price, fitting)
        capacity, price, fitting = capacity[kept], price[kept], fitting[:, kept]
        launched = self._new_columns(price, upper=np.inf)
        rows = self._capacity_rows(np.zeros_like(capacity))
        index, resource = capacity.nonzero()
        self._add_entries(rows[index, resource], launched[index], -capacity[index, resource])
        self._add_flows(group_rows, rows, fitting)
        replaced = np.array([node.is_replaceable for node in self._removable], dtype=bool)
        paid = _prices(self._removable)[replaced]
        [cost_row] = self._new_rows(np.array([-np.inf]), float(paid.sum()))
        self._add_entries(np.full(len(kept), cost_row), launched, price)
        self._add_entries(np.full(len(paid), cost_row), node_columns[replaced], paid)

    def _allowed(self, which: str, count: int) -> Flags:
        by_constraint = np.zeros((len(self._problem.constraints), count), dtype=bool)
        for index, c in enumerate(self._problem.constraints):
            by_constraint[index, sorted(c.node_groups if which == "nodes" else c.offerings)] = True
        constraint_ids: Numbers = np.array(
            [g.constraint_id for g in self._problem.groups], dtype=np.int64
        )
        allowed: Flags = by_constraint[constraint_ids]
        return allowed

    def _fits(self, allowed: Flags, capacity: Amounts) -> Flags:
        """Return the allowed destinations that fit at least one pod of each group."""
        mask = allowed.copy()
        for resource in range(len(self._names)):
            mask &= self._requests[:, resource, None] <= capacity[None, :, resource]
        return mask

    def _add_flows(self, group_rows: Numbers, rows: Numbers, fitting: Flags) -> None:
        """Add a flow column for each fitting pair of pod group and destination."""
        group, destination = fitting.nonzero()
        self._flows_left -= len(group)
        if self._flows_left < 0:
            raise SolverError("too many pod and node groups for a linear program")
        flows = self._new_columns(np.zeros(len(group)), upper=np.inf)
        self._flows.append((flows, group))
        self._add_entries(group_rows[group], flows, np.ones(len(group)))
        taken = self._requests[group]
        index, resource = taken.nonzero()
        self._add_entries(rows[destination[index], resource], flows[index], taken[index, resource])

    def _capacity_rows(self, available: Amounts) -> Numbers:
        """Add one row per destination and resource."""
        return self._new_rows(np.full(available.size, -np.inf), available.ravel()).reshape(
            available.shape
        )

    def _to_scaled_array(self, parts: Iterable[Resources]) -> Amounts:
        scaled: Amounts = _to_array(parts, self._names) / self._scale
        return scaled

    def _new_columns(
        self, costs: Amounts, *, upper: float, lower: Amounts | float = 0.0
    ) -> Numbers:
        first, self._columns = self._columns, self._columns + len(costs)
        self._costs.append(costs)
        self._lower.append(np.broadcast_to(lower, costs.shape))
        self._upper.append(np.full(len(costs), upper))
        return np.arange(first, self._columns)

    def _new_rows(self, lower: Amounts, upper: Amounts | float) -> Numbers:
        first, self._rows = self._rows, self._rows + len(lower)
        self._row_lower.append(lower)
        self._row_upper.append(np.broadcast_to(upper, lower.shape))
        return np.arange(first, self._rows)

    def _add_entries(self, rows: Numbers, columns: Numbers, values: Amounts) -> None:
        self._entries.append((rows, columns, values))

    def solve(self) -> float:
        """Return the minimum cost of the removable nodes and launched offerings."""
        if not self._columns:
            return 0.0
        try:
            import highspy  # noqa: PLC0415 - optional dependency
            from highspy._core import _Highs  # noqa: PLC0415 - the public class prints a banner
        except ImportError as error:
            raise SolverMissingError(f"highspy is not installed: {INSTALL_HINT}") from error
        rows, columns, values = (np.concatenate(part) for part in zip(*self._entries, strict=True))
        order = np.lexsort((rows, columns))
        rows, columns, values = rows[order], columns[order], values[order]
        costs, lower, upper = map(np.concatenate, (self._costs, self._lower, self._upper))
        flows, groups = (np.concatenate(part) for part in zip(*self._flows, strict=True))
        program = highspy.HighsLp()
        program.num_row_ = self._rows
        program.row_lower_ = np.concatenate(self._row_lower)
        program.row_upper_ = np.concatenate(self._row_upper)
        solver = _Highs()
        solver.setOptionValue("output_flag", False)
        solver.setOptionValue("threads", 1)
        solver.setOptionValue("solver", "simplex")
        solver.setOptionValue("simplex_strategy", _PRIMAL_SIMPLEX)
        solver.passModel(program)
        new = np.setdiff1d(np.arange(self._columns), flows, assume_unique=True)
        while len(new):
            index = np.flatnonzero(np.isin(columns, new, kind="table"))
            starts = np.searchsorted(columns[index], new).astype(np.int32)
            matrix = (len(index), starts, rows[index].astype(np.int32), values[index])
            added = solver.addCols(len(new), costs[new], lower[new], upper[new], *matrix)
            if added == highspy.HighsStatus.kError:
                raise SolverError("an amount or a price is too large for the solver")
            solver.run()
            status = solver.getModelStatus()
            if status != highspy.HighsModelStatus.kOptimal:
                raise SolverError(
                    f"the solver stopped with status {solver.modelStatusToString(status)}"
                )
            duals = np.array(solver.getSolution().row_dual)
            reduced = costs - np.bincount(columns, duals[rows] * values, self._columns)
            enters = _select_entering(reduced[flows], groups)
            new, flows, groups = flows[enters], flows[~enters], groups[~enters]
        return float(solver.getInfo().objective_function_value)


def _select_entering(reduced: Amounts, groups: Numbers) -> Flags:
    """Return which flows to add: of each group, those with the lowest negative reduced cost."""
    index = np.flatnonzero(reduced < -REDUCED_COST_TOLERANCE)
    # Break ties by hash; otherwise all groups would compete for the same few destinations.
    index = index[np.lexsort((index * _SCATTER % 2**32, reduced[index], groups[index]))]
    rank = np.arange(len(index)) - np.searchsorted(groups[index], groups[index])
    mask = np.zeros(len(reduced), dtype=bool)
    mask[index[rank < MAX_ENTERING]] = True
    return mask


def _drop_dominated(capacity: Amounts, price: Amounts, fitting: Flags) -> list[int]:
    """Return the indices of the offerings worth keeping.

    An offering is dropped if another gives as much of each resource per dollar and accepts all of
    its pods.
    """
    per_usd = capacity / price[:, None]
    accepted = np.packbits(fitting.T, axis=1)
    remaining = np.lexsort((np.arange(len(price)), -fitting.sum(axis=0), -per_usd.sum(axis=1)))
    remaining, kept = remaining[accepted[remaining].any(axis=1)], []
    while len(remaining):
        best, remaining = int(remaining[0]), remaining[1:]
        kept.append(best)
        worse = np.flatnonzero((per_usd[best] >= per_usd[remaining]).all(axis=1))
        remaining = np.delete(
            remaining, worse[~(accepted[remaining[worse]] & ~accepted[best]).any(axis=1)]
        )
    return sorted(kept)


def _to_array(parts: Iterable[Resources], names: Sequence[str]) -> Amounts:
    values = [[amounts.get(name, 0) for name in names] for amounts in parts]
    return np.array(values, dtype=np.float64).reshape(len(values), len(names))


def _node_group_ids(nodes: Sequence[RelaxedNode]) -> Numbers:
    return np.array([node.node_group for node in nodes], dtype=np.int64)


def _prices(parts: Sequence[RelaxedNode | RelaxedOffering]) -> Amounts:
    return np.array([part.price_usd_per_h for part in parts], dtype=np.float64)
