"""Find the cluster and the suite of a run from its input files, for the messages about a run that never starts."""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from stressor.access.config.settings import load_settings
from stressor.access.config.values import parse_cluster_name
from stressor.access.config.yaml_loader import read_yaml
from stressor.access.inventory.loader import open_inventory_without_dns
from stressor.access.inventory.parse import read_groups
from stressor.base.errors import ConfigError
from stressor.load.plan.plan_file import is_plan_file, read_outline


@dataclass(frozen=True, slots=True)
class RunSubject:
    """A name is empty if it is unknown."""

    cluster: str = ""
    suite: str = ""


UNKNOWN_SUBJECT = RunSubject()


def read_run_subject(phasefile: Path | None, inventory: str | None, *, uses_settings: bool = True) -> RunSubject:
    """Read as much as invalid files allow; the run reports their errors. `inventory` is the value of --inventory.

    Without `uses_settings`, the default inventory is not read. A pipe is never read: the run would find it empty.
    """
    suite = ""
    if phasefile is not None and os.path.isfile(phasefile):
        with suppress(ConfigError):
            if is_plan_file(phasefile):
                inputs = read_outline(phasefile).inputs
                return RunSubject(inputs.inventory.cluster, inputs.suite.name)
            data = read_yaml(phasefile).data
            name = data.get("suite") if isinstance(data, dict) else None
            suite = name if isinstance(name, str) else ""
    with suppress(ConfigError):
        if inventory:
            return RunSubject(_read_cluster_name(Path(os.path.expanduser(inventory))), suite)
        if uses_settings:
            return RunSubject(_read_cluster_name(load_settings(os.environ).inventory_path), suite)
    return RunSubject("", suite)


def _read_cluster_name(path: Path) -> str:
    """Raises ConfigError."""
    if not os.path.isfile(path) and not os.path.isdir(path):
        return ""
    # An inventory with errors elsewhere still names its cluster.
    with suppress(ConfigError, KeyError, ValueError):
        return parse_cluster_name(read_groups(read_yaml(path)).global_vars["stressor_cluster"].value)
    # Only Ansible can read this one, such as an INI file or a directory.
    return open_inventory_without_dns(path, lambda _note: None).cluster
