"""Files as raw JSON, and the catalogue: the only data that the referee takes from unmoor."""

from __future__ import annotations

import gzip
import json
from functools import cache
from pathlib import Path
from typing import Any

from tests.plans.referee.objects import JSON
from unmoor.cloud.catalogue import all_ec2_types


def read(file: Path) -> Any:
    data = file.read_bytes()
    return json.loads(gzip.decompress(data) if file.suffix == ".gz" else data)


@cache
def catalogue() -> list[JSON]:
    """In the form of a ``--prices`` list."""
    return [
        {
            "name": one.name,
            "architecture": one.arch,
            "labels": dict(one.labels),
            "resources": {**one.allocatable, "cpu": f"{one.allocatable['cpu']}m"},
            "offerings": [
                {"zone": o.zone, "capacityType": o.capacity_type, "price": o.price_usd_per_h}
                for o in one.offerings
            ],
        }
        for one in all_ec2_types()
    ]
