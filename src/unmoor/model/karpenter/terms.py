"""The names of a Provisioner's kind and fields, as its user wrote them.

Reports convert NodePools and node groups to Provisioners, but messages use the original terms.
"""

from __future__ import annotations

from typing import NamedTuple

from unmoor.model import names


class PoolTerms(NamedTuple):
    """The words that messages use for a pool's kind and fields.

    ``noun`` is the kind as written within a sentence. Each ``no_*`` phrase explains why a
    disruption method is off for the pool.
    """

    kind: str = "Provisioner"
    noun: str = "provisioner"
    name_label: str = names.PROVISIONER_NAME
    expiry: str = "ttlSecondsUntilExpired"
    empty_ttl: str = "ttlSecondsAfterEmpty"
    limits: str = "spec.limits.resources"
    requirements: str = "spec.requirements"
    budgets: str = f"metadata.annotations[{names.BUDGETS}]"
    no_expiration: str = "does not set ttlSecondsUntilExpired"
    no_emptiness: str = "does not set ttlSecondsAfterEmpty"
    no_consolidation: str = "does not set consolidation.enabled"

    def format_ref(self, name: str) -> str:
        return f"{self.kind.lower()}/{name}"


_TERMS = {
    names.FROM_NODE_GROUP: PoolTerms(names.FROM_NODE_GROUP, names.FROM_NODE_GROUP),
    names.FROM_NODE_POOL: PoolTerms(
        kind=names.FROM_NODE_POOL,
        noun=names.FROM_NODE_POOL,
        name_label=names.NODE_POOL,
        expiry="expireAfter",
        empty_ttl="consolidateAfter",
        limits="spec.limits",
        requirements="spec.template.spec.requirements",
        budgets="spec.disruption.budgets",
        no_expiration="has no expireAfter other than Never",
        no_emptiness=(
            "does not set consolidationPolicy WhenEmpty with a consolidateAfter other than Never"
        ),
        no_consolidation=(
            "does not set consolidationPolicy WhenEmptyOrUnderutilized with a consolidateAfter "
            "other than Never"
        ),
    ),
}
DEFAULT_TERMS = PoolTerms()


def get_terms(converted_from: str) -> PoolTerms:
    return _TERMS.get(converted_from, DEFAULT_TERMS)
