"""kubectl as the lab's administrator."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from stressor.lab import cluster
from stressor.lab.faults import RunningLab


def get_program(lab: RunningLab) -> Path:
    return Path(lab.state.record.facts["programs"]["kubectl"])


def run(lab: RunningLab, *argv: str) -> str:
    return cluster.run_kubectl(lab.paths, get_program(lab), *argv)


def apply(lab: RunningLab, *objects: Mapping[str, Any]) -> None:
    document = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    argv = ("apply", "--server-side", "--force-conflicts", "--validate=false", "--filename=-")
    cluster.run_kubectl(lab.paths, get_program(lab), *argv, stdin=document)
