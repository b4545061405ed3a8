from collections.abc import Collection
from pathlib import Path

import yaml

from stressor.config.taken import expand_includes
from stressor.config.yamlfile import read_yaml
from stressor.core.again import suite_again
from stressor.errors import ConfigError


class _Plain(yaml.SafeDumper):
    """Phase files do not allow YAML aliases."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def only(path: Path, wanted: Collection[str]) -> str:
    """Return the phase file with only `phase_names`, under the rerun suite's name.

    Dependencies are dropped: the first run met them. Raises ConfigError if none of the phases exists.
    """
    data = expand_includes(read_yaml(path)).data
    items = data.get("phases") if isinstance(data, dict) else None
    phases = [
        {key: value for key, value in item.items() if key not in ("needs", "stands_on")}
        for item in (items if isinstance(items, list) else ())
        if isinstance(item, dict) and item.get("name") in wanted
    ]
    if not isinstance(data, dict) or not phases:
        raise ConfigError((f"{path}: no longer has the phase {' or '.join(wanted)}",))
    suite = suite_again(str(data.get("suite")))
    whole = {**data, "suite": suite, "phases": phases}
    return yaml.dump(whole, Dumper=_Plain, sort_keys=False, allow_unicode=True)
