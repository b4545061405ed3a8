"""What was set up otherwise in one of two runs, a line each. The lines are hostile text."""

from collections.abc import Iterator

from stressor.core.setups import Altered, Differences, Topic, Unrecorded

SHOWN = 5
"""Changes of a topic that text names; JSON has up to `core.setups.MOST_CHANGES`."""


def changed(found: Differences) -> Iterator[str]:
    """Topic by topic."""
    more = dict(found.more)
    for topic in Topic:
        own = [one for one in found.changed if one.topic is topic]
        for one in own[:SHOWN]:
            what = " ".join(filter(None, (topic, one.name)))
            yield f"{what} {_value(one.before)} -> {_value(one.after)}{_where(one)}"
        if len(own) > SHOWN:
            yield f"{topic}: {len(own) - SHOWN + more.get(topic, 0)} more"


def not_known(found: Differences) -> Iterator[str]:
    """One line, or none."""
    if found.not_known:
        topics = "; ".join(f"{one.topic}{_where(one)}" for one in found.not_known)
        yield f"not known of both runs: {topics}"


def _value(text: str) -> str:
    return text or '""'


def _where(one: Altered | Unrecorded) -> str:
    if one.count > len(one.nodes):
        return f" on {one.count} nodes"
    return f" on {', '.join(one.nodes)}" if one.nodes else ""
