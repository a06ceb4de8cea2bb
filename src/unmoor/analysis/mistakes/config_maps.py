"""Finds the settings that do not take effect: wrong keys or values, and unread ConfigMaps."""

from collections.abc import Iterator

from unmoor.analysis.mistakes import unread, values
from unmoor.analysis.mistakes.types import Mistake
from unmoor.model import usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.config import commitments, settings
from unmoor.model.formatting import format_names
from unmoor.model.kinds import CONFIG_MAPS, object_ref
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


def check_settings(view: View) -> Iterator[Mistake]:
    identity = view.identity
    if config := view.get(CONFIG_MAPS, identity.settings_name, identity.namespace):
        subject, errors = str(object_ref(config)), settings.read(config.data)[1]
        for error in errors:
            if error.field != f"data[{commitments.SETTING}]":  # It has a rule of its own.
                yield Mistake("setting-invalid", subject, error.cause, error.remedy)
        reported = {error.field for error in errors}
        for key in sorted(config.data.keys() - settings.BY_KEY.keys()):
            if f"data[{key}]" not in reported:
                cause = f"data[{truncate_text(key)}] is not a setting of unmoor"
                remedy = "remove it, unless another program reads it"
                yield Mistake("key-ignored", subject, cause, remedy)
        for key in sorted(config.data.keys() & settings.BY_KEY.keys()):
            yield from unread.check_setting(identity, subject, key)
        yield from values.check_pause(subject, pause.SETTING, view.settings.paused)
    yield from (mistake for _, mistake in find_unread(view))


def find_unread(view: View) -> Iterator[tuple[ConfigMap, Mistake]]:
    """Yield the other ConfigMaps. A snapshot has only those that seem to hold settings."""
    namespace, name = view.identity.namespace, view.identity.settings_name
    for config in view.sorted(CONFIG_MAPS):
        if config.key == (namespace, name) or not config.data:
            continue
        if config.name == usage_record.CONFIG_MAP_NAME:
            continue
        listed = format_names([truncate_text(key) for key in sorted(config.data)])
        cause = f"its settings ({listed}) are ignored, because they are not in {namespace}/{name}"
        flags = [f"--namespace {config.namespace}"] if config.namespace != namespace else []
        flags += [f"--settings-name {truncate_text(config.name)}"] if config.name != name else []
        remedy = f"move them there, or pass {' '.join(flags)} if the controller reads this one"
        # A ConfigMap with only Karpenter's keys may be left over from an old Karpenter.
        is_own = any(settings.suggest_key(k).startswith(settings.OWN_PREFIXES) for k in config.data)
        rule = "settings-ignored" if is_own else "key-ignored"
        yield config, Mistake(rule, str(object_ref(config)), cause, remedy)
