"""A phase file with some phases of another one, to run them once more."""

from collections.abc import Collection
from pathlib import Path

import yaml

from stressor.config.taken import expanded
from stressor.config.yamlfile import read_yaml
from stressor.core.again import suite_again
from stressor.errors import ConfigError


class _Plain(yaml.SafeDumper):
    """Phase files have no aliases."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def only(path: Path, wanted: Collection[str]) -> str:
    """The phase file at `path` with those of its phases that are `wanted`, as a suite of another
    name. What they need was there the first time, and is not asked for again.

    Raises ConfigError for a file that has changed so much since that there is none of them.
    """
    data = expanded(read_yaml(path)).data
    items = data.get("phases") if isinstance(data, dict) else None
    phases = [
        {key: value for key, value in item.items() if key not in ("needs", "stands_on")}
        for item in (items if isinstance(items, list) else ())
        if isinstance(item, dict) and item.get("name") in wanted
    ]
    if not isinstance(data, dict) or not phases:
        raise ConfigError((f"{path}: has no phase {' or '.join(wanted)} any more",))
    suite = suite_again(str(data.get("suite")))
    whole = {**data, "suite": suite, "phases": phases}
    return yaml.dump(whole, Dumper=_Plain, sort_keys=False, allow_unicode=True)
