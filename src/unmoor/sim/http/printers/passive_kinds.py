"""Table printers for kinds that are only stored, with no controller acting on them.

Role, ClusterRole and LimitRange have no printer. As in kube-apiserver, they show only name and
creation time. Admission policies and their bindings have no printer either, although
kube-apiserver shows more columns for them.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.http.printers.columns import (
    AGE,
    NAME,
    NONE,
    TablePrinter,
    format_age,
    format_labels,
    get_name,
    get_nested,
    text_columns,
    wide_columns,
)
from unmoor.sim.http.printers.workloads import format_selector

MAX_HOSTS_SHOWN = 3
PENDING = "<pending>"


def _print_service(obj: JSON, now: datetime) -> list[Any]:
    spec = get_nested(obj, "spec")
    ports = [_format_port(port) for port in spec.get("ports") or ()]
    return [
        get_name(obj),
        spec.get("type") or "",
        spec.get("clusterIP") or NONE,
        _format_external_ip(spec, get_nested(obj, "status")),
        ",".join(ports) or NONE,
        format_age(obj, now),
        format_labels(spec.get("selector") or {}),
    ]


def _format_port(port: JSON) -> str:
    node_port = f":{port['nodePort']}" if port.get("nodePort") else ""
    return f"{port.get('port', 0)}{node_port}/{port.get('protocol', '')}"


def _format_external_ip(spec: JSON, obj_status: JSON) -> str:
    if spec.get("type") == "ExternalName":
        return str(spec.get("externalName") or "")
    is_load_balancer = spec.get("type") == "LoadBalancer"
    addresses = [
        *(_iter_load_balancer_addresses(obj_status) if is_load_balancer else ()),
        *(spec.get("externalIPs") or ()),
    ]
    return ",".join(addresses) or (PENDING if is_load_balancer else NONE)


def _iter_load_balancer_addresses(obj_status: JSON) -> Iterator[str]:
    for ingress in get_nested(obj_status, "loadBalancer").get("ingress") or ():
        yield ingress.get("ip") or ingress.get("hostname") or ""


def _print_secret(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), obj.get("type", ""), len(get_nested(obj, "data")), format_age(obj, now)]


def _print_service_account(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), format_age(obj, now)]


def _print_quota(obj: JSON, now: datetime) -> list[Any]:
    hard, used = get_nested(obj, "status", "hard"), get_nested(obj, "status", "used")
    formatted: dict[bool, list[str]] = {True: [], False: []}
    for name in sorted(hard):
        formatted[name.startswith("limits.")].append(f"{name}: {used.get(name, '0')}/{hard[name]}")
    return [
        get_name(obj),
        ", ".join(formatted[False]),
        ", ".join(formatted[True]),
        format_age(obj, now),
    ]


def _print_role_binding(obj: JSON, now: datetime) -> list[Any]:
    role = get_nested(obj, "roleRef")
    subjects: dict[str, list[str]] = {"User": [], "Group": [], "ServiceAccount": []}
    for subj in obj.get("subjects") or ():
        prefix = f"{subj.get('namespace', '')}/" if subj.get("kind") == "ServiceAccount" else ""
        subjects.get(subj.get("kind", ""), []).append(f"{prefix}{subj.get('name', '')}")
    return [
        get_name(obj),
        f"{role.get('kind', '')}/{role.get('name', '')}",
        format_age(obj, now),
        *(", ".join(names) for names in subjects.values()),
    ]


def _print_ingress(obj: JSON, now: datetime) -> list[Any]:
    spec = get_nested(obj, "spec")
    hosts = [rule["host"] for rule in spec.get("rules") or () if rule.get("host")]
    more = f" + {len(hosts) - MAX_HOSTS_SHOWN} more..." if len(hosts) > MAX_HOSTS_SHOWN else ""
    return [
        get_name(obj),
        spec.get("ingressClassName") or NONE,
        (",".join(hosts[:MAX_HOSTS_SHOWN]) or "*") + more,
        ",".join(_iter_load_balancer_addresses(get_nested(obj, "status"))),
        "80, 443" if spec.get("tls") else "80",
        format_age(obj, now),
    ]


def _print_ingress_class(obj: JSON, now: datetime) -> list[Any]:
    spec = get_nested(obj, "spec")
    parameters = spec.get("parameters")
    formatted = NONE
    if parameters:
        group = f".{parameters['apiGroup']}" if parameters.get("apiGroup") else ""
        formatted = f"{parameters.get('kind', '')}{group}/{parameters.get('name', '')}"
    return [get_name(obj), spec.get("controller", ""), formatted, format_age(obj, now)]


def _print_runtime_class(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), obj.get("handler", ""), format_age(obj, now)]


def _print_network_policy(obj: JSON, now: datetime) -> list[Any]:
    return [
        get_name(obj),
        format_selector(get_nested(obj, "spec", "podSelector")),
        format_age(obj, now),
    ]


_ROLE_BINDING_PRINTER = TablePrinter(
    (NAME, *text_columns("Role", "Age"), *wide_columns("Users", "Groups", "ServiceAccounts")),
    _print_role_binding,
)

PRINTERS: dict[str, TablePrinter] = {
    "Service": TablePrinter(
        (
            NAME,
            *text_columns("Type", "Cluster-IP", "External-IP", "Port(s)", "Age"),
            *wide_columns("Selector"),
        ),
        _print_service,
    ),
    "Secret": TablePrinter((NAME, *text_columns("Type", "Data", "Age")), _print_secret),
    "ServiceAccount": TablePrinter((NAME, AGE), _print_service_account),
    "ResourceQuota": TablePrinter((NAME, *text_columns("Request", "Limit", "Age")), _print_quota),
    "RoleBinding": _ROLE_BINDING_PRINTER,
    "ClusterRoleBinding": _ROLE_BINDING_PRINTER,
    "Ingress": TablePrinter(
        (NAME, *text_columns("Class", "Hosts", "Address", "Ports", "Age")), _print_ingress
    ),
    "IngressClass": TablePrinter(
        (NAME, *text_columns("Controller", "Parameters", "Age")), _print_ingress_class
    ),
    "NetworkPolicy": TablePrinter(
        (NAME, *text_columns("Pod-Selector", "Age")), _print_network_policy
    ),
    "RuntimeClass": TablePrinter((NAME, *text_columns("Handler", "Age")), _print_runtime_class),
}
