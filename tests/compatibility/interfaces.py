"""Collects the interfaces that the imported unmoor declares, one section of the record each."""

import enum
import functools
import inspect
import json
import pkgutil
import re
from importlib.metadata import entry_points
from pathlib import Path

import click
import msgspec
import yaml
from click.testing import CliRunner

import unmoor
from hack.docs import plan_schema
from tests.compatibility.record import REQUIRES, new_section
from unmoor.app.agent.process import AgentTelemetry
from unmoor.app.cli import main
from unmoor.app.observability.metric_definitions import METRICS_BY_PREFIX
from unmoor.model.names import SIM_GROUP, WELL_KNOWN_LABELS
from unmoor.sim.virtual_time import run
from unmoor.steps.verdict import Reason

SOURCE = Path(unmoor.__file__).parent
CHART = Path(__file__).parents[2] / "charts/unmoor"
QUALIFIED_NAME = re.compile(r'"((?:[a-z0-9-]+\.)+(?:dev|sh|aws|io))/([\w.-]*\w)"')


def commands():
    """Flags (``--flag=`` takes a value), their choices, and positional arguments."""
    section = new_section()

    def visit(command, path):
        context = click.Context(command)
        section[path] = set()
        arguments = [param for param in command.params if isinstance(param, click.Argument)]
        for param in command.params:
            if param in arguments:
                names = [f"<{arguments.index(param) + 1}>"]
            else:
                suffix = "" if param.is_flag or param.count else "="
                names = [flag + suffix for flag in (*param.opts, *param.secondary_opts)]
            section[path].update(names)
            if param.required:
                section[path + REQUIRES].add(names[0])
            for name in names:
                if name.startswith(("--", "<")) and (choices := _choices(param)):
                    section[f"{path} {name}"].update(choices)
            if param.multiple or param.nargs == -1:
                section[f"{path} (repeatable)"].update(names)
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                visit(command.get_command(context, name), f"{path} {name}")

    visit(main, "unmoor")
    return section


def _choices(param):
    if isinstance(param.type, click.Choice):
        return set(map(str, param.type.choices))
    if "--cloud" in param.opts:  # takes the name of any installed provider
        default = {param.default} if isinstance(param.default, str) else set()
        return default | entry_points(group="unmoor.clouds").names
    return set()


def crds():
    section = new_section()
    output = CliRunner().invoke(main, ["crds", "-o", "json"], catch_exceptions=False).stdout
    for crd in json.loads(output)["items"]:
        spec, names = crd["spec"], crd["spec"]["names"]
        section[crd["metadata"]["name"]] = {spec["scope"], *names.get("shortNames", ())}
        for version in spec["versions"]:
            if version["served"]:
                path = f"{version['name']}/{names['kind']}"
                _add_schema(section, path, version["schema"]["openAPIV3Schema"], {})
    return section


def plan_fields():
    """Every field that a plan can have, whether or not the fixture's plan has it."""
    section, schema = new_section(), json.loads(plan_schema.render_schema())
    _add_schema(section, "Plan", schema, schema["$defs"])
    return section


def chart_values():
    """The values that the chart's schema accepts."""
    section, schema = new_section(), json.loads((CHART / "values.schema.json").read_text())
    _add_schema(section, "values", schema, schema["definitions"])
    # Helm merges values.yaml first, so a user need not give a required value that it has.
    for owner in [owner for owner in section if owner.endswith(REQUIRES)]:
        defaults = yaml.safe_load((CHART / "values.yaml").read_text())
        for key in owner.removesuffix(REQUIRES).split(".")[1:]:
            defaults = defaults.get(key, {})
        section[owner] -= set(defaults)
    return section


def _add_schema(section, path, schema, definitions):
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for alternative in schema.get("anyOf", ()):
        _add_schema(section, path, alternative, definitions)
    if "enum" in schema:
        section[f"{path}="].update(json.dumps(value).replace(" ", "_") for value in schema["enum"])
    if schema.get("required"):
        section[path + REQUIRES].update(schema["required"])
    for name, field in schema.get("properties", {}).items():
        section[path].add(f"{name}:{field['type']}" if "type" in field else name)
        _add_schema(section, f"{path}.{name}", field, definitions)
    for keyword in ("items", "additionalProperties"):
        if isinstance(schema.get(keyword), dict):
            _add_schema(section, f"{path}[]", schema[keyword], definitions)


def metrics():
    section = {
        f"{prefix}_{row.name} ({row.kind.value})": set(row.labels)
        for prefix, rows in METRICS_BY_PREFIX.items()
        for row in rows
    }
    exposition = run(AgentTelemetry().scrape()).decode()
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", exposition, re.MULTILINE):
        section[f"{name} ({kind})"] = set()
    return section


@functools.cache
def source_text():
    """The source of the package, without the simulator, which repeats names to check them."""
    paths = (path for path in SOURCE.rglob("*.py") if path.relative_to(SOURCE).parts[0] != "sim")
    return "\n".join(path.read_text() for path in paths)


def labels_and_annotations():
    """Label, annotation, taint and finalizer keys and API versions, by their prefix."""
    section = new_section()
    simulator = "\n".join(path.read_text() for path in (SOURCE / "sim").rglob("*.py"))
    qualified = _qualified_names(source_text())
    qualified += [name for name in _qualified_names(simulator) if name[0] == SIM_GROUP]
    for prefix, name in (*qualified, *(label.split("/") for label in WELL_KNOWN_LABELS)):
        section[prefix].add(name)
    return section


def _qualified_names(text):
    return QUALIFIED_NAME.findall(re.sub(r"\{[\w.]*SIM_GROUP\}", SIM_GROUP, text))


def reasons():
    """The reason codes of reports, and every CamelCase literal, which may be an event's reason."""
    return {
        "codes": {reason.value for reason in Reason},
        "events": set(re.findall(r'"([A-Z][a-z]\w+)"', source_text())),
    }


def python_api(names):
    """The members and parameters of ``module:name`` objects; ``0:x`` is ``x`` at position 0."""
    section = new_section()
    for name in names:
        try:
            value = pkgutil.resolve_name(name)
        except ImportError, AttributeError:
            continue
        section[name] = set()
        if inspect.isclass(value):
            _add_class(section, name, value)
        elif inspect.isfunction(value):
            _add_signature(section, f"{name}()", value)
    return section


def _add_class(section, name, cls):
    own = [base for base in cls.__mro__ if base.__module__.startswith("unmoor.")]
    members = {member for base in own for member in vars(base) if not member.startswith("_")}
    if issubclass(cls, enum.Enum):
        section[name] = {f"{member.name}={member.value}" for member in cls}
        return
    section[name] = members
    if getattr(cls, "_is_protocol", False):
        section[name + REQUIRES] = members  # a user's implementation lacks any new method
    elif issubclass(cls, msgspec.Struct):
        _add_fields(section, f"{name}()", cls)
        section[name] -= set(cls.__struct_fields__)
    elif inspect.isfunction(cls.__init__):
        _add_signature(section, f"{name}()", cls)
    for member in members:
        if inspect.isfunction(method := getattr(cls, member)):
            _add_signature(section, f"{name}.{member}()", method)


def _add_fields(section, owner, struct):
    """``inspect.signature`` would evaluate annotations, some of which are only for mypy."""
    fields = struct.__struct_fields__
    for position, field in enumerate(fields):
        section[owner].add(f"{position}:{field}" if field in struct.__match_args__ else field)
    defaults = dict(zip(reversed(fields), reversed(struct.__struct_defaults__), strict=False))
    missing = msgspec.NODEFAULT
    section[owner + REQUIRES] = {name for name in fields if defaults.get(name, missing) is missing}


def _add_signature(section, owner, function):
    section[owner] = {"async"} if inspect.iscoroutinefunction(function) else set()
    parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    for position, parameter in enumerate(parameters):
        is_positional = parameter.kind <= parameter.POSITIONAL_OR_KEYWORD
        section[owner].add(f"{position}:{parameter.name}" if is_positional else parameter.name)
        is_variadic = parameter.kind in {parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD}
        if parameter.default is parameter.empty and not is_variadic:
            section[owner + REQUIRES].add(parameter.name)


SECTIONS = {
    "chart-values": chart_values,
    "commands": commands,
    "crds": crds,
    "labels-and-annotations": labels_and_annotations,
    "metrics": metrics,
    "plan-fields": plan_fields,
    "reasons": reasons,
}
