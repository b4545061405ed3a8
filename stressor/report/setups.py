"""Text rendering. The lines contain untrusted text."""

from collections.abc import Iterator

from stressor.core.setups import Altered, Differences, Topic, Unrecorded

SHOWN = 5
"""Changes per topic in text output. JSON has up to MAX_CHANGES."""


def changed(found: Differences) -> Iterator[str]:
    """Yield one line per change, grouped by topic."""
    more = dict(found.more)
    for topic in Topic:
        own = [one for one in found.changed if one.topic is topic]
        for one in own[:SHOWN]:
            what = " ".join(filter(None, (topic, one.name)))
            yield f"{what} {_value(one.before)} -> {_value(one.after)}{_where(one)}"
        if len(own) > SHOWN:
            yield f"{topic}: {len(own) - SHOWN + more.get(topic, 0)} more"


def not_known(found: Differences) -> Iterator[str]:
    """Yield at most one line."""
    if found.not_known:
        topics = "; ".join(f"{one.topic}{_where(one)}" for one in found.not_known)
        yield f"not recorded in both runs: {topics}"


def _value(text: str) -> str:
    return text or '""'


def _where(one: Altered | Unrecorded) -> str:
    if one.count > len(one.nodes):
        return f" on {one.count} nodes"
    return f" on {', '.join(one.nodes)}" if one.nodes else ""
