"""Recognizes the tool that keeps an object equal to its source, such as a Git repository."""

from unmoor.model.core.meta import JSON

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_HELM_RELEASE = "meta.helm.sh/release-name"
_HELM_LABELS = {"app.kubernetes.io/managed-by": "Helm"}
_SIGNS = {
    "Argo CD": (
        "argocd.argoproj.io/tracking-id",
        "argocd.argoproj.io/instance",
        "argocd-controller",
        "argocd-application-controller",
    ),
    "Flux": (
        "kustomize.toolkit.fluxcd.io/name",
        "helm.toolkit.fluxcd.io/name",
        "kustomize-controller",
        "helm-controller",
    ),
    "Config Sync": ("configmanagement.gke.io/managed",),
    "Terraform": ("Terraform",),
    "Helm": (_HELM_RELEASE, "helm"),
}
"""The labels, annotations and field managers of each tool. Helm is last, as the others run it."""


def find_tool(metadata: JSON) -> str:
    """Return the name of the tool that manages the object, or ""."""
    found = {*(metadata.get("labels") or ()), *(metadata.get("annotations") or ())}
    if metadata.get("labels") == _HELM_LABELS:
        found.discard(_HELM_RELEASE)  # No release has imported it yet, and added its own labels.
    found |= {entry.get("manager") for entry in metadata.get("managedFields") or ()}
    return next((tool for tool, signs in _SIGNS.items() if found.intersection(signs)), "")


def build_helm_metadata(release: str, namespace: str) -> JSON:
    """Return the metadata without which ``helm install`` refuses to import an existing object."""
    annotations = {_HELM_RELEASE: release, "meta.helm.sh/release-namespace": namespace}
    return {"labels": dict(_HELM_LABELS), "annotations": annotations}


def is_annotation_applied(metadata: JSON, key: str) -> bool:
    """Return whether an applied manifest is known to have the annotation.

    Only server-side apply and ``kubectl apply`` leave such a record.
    """
    if f'"{key}"' in (metadata.get("annotations") or {}).get(LAST_APPLIED, ""):
        return True
    return any(
        f"f:{key}" in entry.get("fieldsV1", {}).get("f:metadata", {}).get("f:annotations", {})
        for entry in metadata.get("managedFields") or ()
        if entry.get("operation") == "Apply"
    )


def find_budgets_applier(metadata: JSON) -> str:
    """Return the field manager whose applied manifest has a NodePool's budgets, or ""."""
    for entry in metadata.get("managedFields") or ():
        if entry.get("operation") == "Apply" and owns_budgets(entry):
            return str(entry.get("manager", ""))
    last_applied = (metadata.get("annotations") or {}).get(LAST_APPLIED, "")
    return "kubectl" if '"budgets":' in last_applied else ""


def owns_budgets(entry: JSON) -> bool:
    """Return whether an entry of a NodePool's ``managedFields`` includes its budgets."""
    return "f:budgets" in entry.get("fieldsV1", {}).get("f:spec", {}).get("f:disruption", {})
