"""Admission webhooks (API reference: admissionregistration/v1).

URLs, CA bundles and the expressions of match conditions are not decoded, so no dump has them.
"""

from collections.abc import Mapping

from unmoor.model.core.label_selector import LabelSelector, check_selector
from unmoor.model.core.meta import Object, Struct

POD_RESOURCES = frozenset({"pods", "pods/*", "*", "*/*"})


class ServiceReference(Struct):
    """API reference: ServiceReference."""

    namespace: str = ""
    name: str = ""


class WebhookClientConfig(Struct):
    """A webhook that is called by URL has no ``service``."""

    service: ServiceReference | None = None


class RuleWithOperations(Struct):
    """API reference: RuleWithOperations."""

    operations: tuple[str, ...] = ()
    api_groups: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    scope: str = "*"

    @property
    def matches_new_pods(self) -> bool:
        return self.scope != "Cluster" and not (
            {"CREATE", "*"}.isdisjoint(self.operations)
            or {"", "*"}.isdisjoint(self.api_groups)
            or POD_RESOURCES.isdisjoint(self.resources)
        )


class MatchCondition(Struct):
    """API reference: MatchCondition. Only its presence is read."""


class Webhook(Struct):
    """API reference: MutatingWebhook and ValidatingWebhook."""

    client_config: WebhookClientConfig = WebhookClientConfig()
    failure_policy: str = "Fail"
    rules: tuple[RuleWithOperations, ...] = ()
    namespace_selector: LabelSelector = LabelSelector()
    object_selector: LabelSelector = LabelSelector()
    match_conditions: tuple[MatchCondition, ...] = ()

    def must_admit(self, labels: Mapping[str, str], namespace: Object | None) -> bool:
        """Return whether a new pod with these labels is known to need this webhook."""
        if self.match_conditions or not (namespace or self.namespace_selector.is_empty):
            return False
        return (
            any(rule.matches_new_pods for rule in self.rules)
            and not any(map(check_selector, (self.object_selector, self.namespace_selector)))
            and self.object_selector.matches(labels)
            and self.namespace_selector.matches(namespace.metadata.labels if namespace else {})
        )


class MutatingWebhookConfiguration(Object):
    """API reference: MutatingWebhookConfiguration."""

    webhooks: tuple[Webhook, ...] = ()


class ValidatingWebhookConfiguration(Object):
    """API reference: ValidatingWebhookConfiguration."""

    webhooks: tuple[Webhook, ...] = ()
