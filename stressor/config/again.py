from collections.abc import Collection
from pathlib import Path

import yaml

from stressor.config.yaml_loader import read_yaml
from stressor.core.again import get_rerun_suite_name
from stressor.errors import ConfigError
from stressor.plan.phase_file import expand_includes


class _NoAliasDumper(yaml.SafeDumper):
    """Phase files do not allow YAML aliases."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def build_rerun_phase_file(path: Path, phase_names: Collection[str]) -> str:
    """Return the phase file with only `phase_names`, under the rerun suite's name.

    Dependencies are dropped: the first run met them. Raises ConfigError if none of the phases exists.
    """
    data = expand_includes(read_yaml(path)).data
    items = data.get("phases") if isinstance(data, dict) else None
    phases = [
        {key: value for key, value in item.items() if key not in ("needs", "stands_on")}
        for item in (items if isinstance(items, list) else ())
        if isinstance(item, dict) and item.get("name") in phase_names
    ]
    if not isinstance(data, dict) or not phases:
        raise ConfigError((f"{path}: no longer has the phase {' or '.join(phase_names)}",))
    suite = get_rerun_suite_name(str(data.get("suite")))
    document = {**data, "suite": suite, "phases": phases}
    return yaml.dump(document, Dumper=_NoAliasDumper, sort_keys=False, allow_unicode=True)
