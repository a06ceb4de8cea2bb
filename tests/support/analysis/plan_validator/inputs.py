"""Loads raw JSON files and the instance catalog, the only data taken from unmoor."""

import gzip
import json
from functools import cache
from pathlib import Path
from typing import Any

from tests.support.analysis.plan_validator.objects import JSON
from unmoor.cloud.catalog.instance_types import all_ec2_types


def read_json(file: Path) -> Any:
    data = file.read_bytes()
    return json.loads(gzip.decompress(data) if file.suffix == ".gz" else data)


@cache
def load_catalog() -> list[JSON]:
    """In the form of a ``--prices`` list."""
    return [
        {
            "name": instance_type.name,
            "architecture": instance_type.arch,
            "labels": dict(instance_type.labels),
            "resources": {
                **instance_type.allocatable,
                "cpu": f"{instance_type.allocatable['cpu']}m",
            },
            "offerings": [
                {"zone": o.zone, "capacityType": o.capacity_type, "price": o.price_usd_per_h}
                for o in instance_type.offerings
            ],
        }
        for instance_type in all_ec2_types()
    ]
