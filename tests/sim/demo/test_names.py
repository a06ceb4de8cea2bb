"""On a v1 cluster, nothing that the demo or its controller says uses the names of v1alpha5."""

import re

import pytest

from tests.support.sim.demo import SHOP
from unmoor.app.observability import log_messages
from unmoor.sim import virtual_time
from unmoor.sim.demo.runner import Demo
from unmoor.sim.manifests.reader import ManifestReport, read_manifests
from unmoor.snapshot.pricing import load_catalog
from unmoor.steps.effects import Publish

OLD_NAMES = re.compile(r"machine|provisioner|node ?template|ttlSeconds|providerRef", re.IGNORECASE)


@pytest.mark.slow
def test_timeline_events_verdicts_and_logs_use_v1_names() -> None:
    texts = {"timeline": set(), "events": set(), "verdicts": set(), "logs": set()}

    class RecordingDemo(Demo):
        def _on_step(self, record):
            super()._on_step(record)
            texts["verdicts"].update(verdict.message for verdict in record.step.verdicts)
            for outcome in record.outcomes:
                if isinstance(outcome.effect, Publish):
                    texts["events"].add(outcome.effect.message)
                for _, message, fields in log_messages.format_outcome(outcome):
                    texts["logs"].update((message, *map(str, fields.values())))

    async def run():
        demo = RecordingDemo(
            read_manifests(SHOP),
            catalog=load_catalog(None, keep_rest=False)[0],
            seed=0,
            manifest_report=ManifestReport(),
            on_entry=lambda entry: texts["timeline"].add(entry.text),
            on_stage=texts["timeline"].add,
        )
        return await demo.run()

    result = virtual_time.run(run())

    texts["timeline"].update(check.description for check in result.checks)
    for source, lines in texts.items():
        assert any("nodeclaim" in line.lower() for line in lines), source
    assert sorted(line for line in set().union(*texts.values()) if OLD_NAMES.search(line)) == []
