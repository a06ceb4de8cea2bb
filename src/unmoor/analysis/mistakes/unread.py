"""Finds what is written correctly, but is not read in this mode, release or pool.

The modes and releases come from the tables in ``model/keys.py`` and ``model/config/scopes.py``.
"""

from collections.abc import Iterable, Iterator

from unmoor.analysis.mistakes.types import Mistake
from unmoor.drain.deadlines import rollout_deadline
from unmoor.model import keys, names, spelling
from unmoor.model.config import scopes
from unmoor.model.core.meta import Object
from unmoor.model.formatting import join_limited, join_with_and, pluralize
from unmoor.model.karpenter.node_claim import parse_seconds
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.model.validation import truncate_text
from unmoor.policy.modes.permission import is_handed_over
from unmoor.policy.schedules import pod_windows, windows

OLD_CONTROLLER = "controller-too-old"
_SET_DEADLINE = f"to finish a rollout on time, annotate the pool with {names.ROLLOUT_DEADLINE}"
_ALTERNATIVES = dict.fromkeys((names.DRAIN_DEADLINE, "unmoor.drainDeadline"), _SET_DEADLINE)


def check_key(identity: OperatorIdentity, subject: str, key: str) -> Iterator[Mistake]:
    """Check an annotation that is on the right kind of object."""
    spec = keys.BY_KEY[key]
    yield from _check_mode(identity, subject, key, spec.modes)
    yield from _check_release(identity, subject, key, spec.since)


def check_setting(identity: OperatorIdentity, subject: str, key: str) -> Iterator[Mistake]:
    yield from _check_mode(identity, subject, key, scopes.get_setting_modes(key))
    for mistake in _check_release(identity, subject, key, scopes.SETTING_RELEASES.get(key, "")):
        yield mistake._replace(impact="no command starts, because the key is unknown")


def _check_mode(
    identity: OperatorIdentity, subject: str, key: str, modes: tuple[str, ...]
) -> Iterator[Mistake]:
    if identity.modes and set(identity.modes).isdisjoint(modes):
        cause = (
            f"{key} has no effect in {join_with_and(identity.modes)} mode "
            f"({scopes.describe_modes(modes)})"
        )
        yield Mistake("key-ignored", subject, cause, _ALTERNATIVES.get(key, "remove it"))


def _check_release(
    identity: OperatorIdentity, subject: str, key: str, since: str
) -> Iterator[Mistake]:
    if (version := identity.controller_version) and scopes.is_older(version, since):
        older = " or older" if version == scopes.UNVERSIONED else ""
        cause = f"{key} needs unmoor {since}, but the controller is {truncate_text(version)}{older}"
        yield Mistake(OLD_CONTROLLER, subject, cause, "upgrade the controller")


def check_grace_period(view: View, pool: NodePool) -> Iterator[Mistake]:
    """A NodeClaim keeps the ``terminationGracePeriod`` with which it was created."""
    period = pool.spec.template.spec.termination_grace_period
    # With a deadline, the user has already done all that can be done for the existing nodes.
    if not period or rollout_deadline.read(pool):
        return
    if older := [
        claim
        for claim in view.present_node_claims(pool.name)
        if not claim.is_deleting
        if parse_seconds(claim.spec.termination_grace_period) != parse_seconds(period)
    ]:
        cause = (
            f"terminationGracePeriod ({truncate_text(period)}) applies only to new nodes, and not "
            f"to {pluralize(len(older), 'existing node')}"
        )
        nodes = (node.name for c in older for node in view.nodes_by_provider_id(c.provider_id))
        yield Mistake("key-ignored", pool.display_ref, cause, _SET_DEADLINE, tuple(nodes))


def check_unadopted_pools(view: View, pools: Iterable[NodePool]) -> Iterator[Mistake]:
    """Find the controls that do nothing yet, because Karpenter still disrupts their pool."""
    for pool in (pool for pool in pools if not is_handed_over(pool)):
        nodes = [node for node in view.present_nodes() if node.node_pool_name == pool.name]
        found = {
            (f"the windows of {source.ref}", node.name)
            for node in nodes
            for reason in windows.REASONS
            for source in pod_windows.list_sources(view, node.name, reason)
        }
        found |= {(key, node.name) for node in nodes for key in _list_controls("Node", node)}
        own = _list_controls("NodePool", pool)
        if ignored := [*own, *sorted({name for name, _ in found})]:
            cause = f"the pool is not adopted, and Karpenter ignores {join_limited(ignored)}"
            remedy = f"run `unmoor adopt {pool.display_ref}` before you rely on that"
            affected = [node.name for node in nodes] if own else sorted({n for _, n in found})
            yield Mistake("key-ignored", pool.display_ref, cause, remedy, tuple(affected))


def _list_controls(kind: str, obj: Object) -> list[str]:
    specs = (spec for spec in keys.USER_KEYS if spec.needs_adoption and kind in spec.kinds)
    words = {spec.key: spelling.get_word(obj.metadata.annotations, spec.key) for spec in specs}
    return [key for key, word in words.items() if word and word != names.FALSE]
