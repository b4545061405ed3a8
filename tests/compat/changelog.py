"""Which released names the changelog allows to be gone."""

import re
from functools import cache
from pathlib import Path

CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"


def list_announced_names(changelog):
    """Return every word that the newest section has in backquotes."""
    newest_section = re.split(r"^## \d+\.\d+", changelog, flags=re.MULTILINE)[1]
    names = set()
    for quoted in re.findall(r"`([^`\n]+)`", newest_section):
        names.update(re.findall(r"[\w-]+", quoted))
    return frozenset(names)


@cache
def read_announced_names():
    return list_announced_names(CHANGELOG.read_text())
