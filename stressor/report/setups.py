"""Text rendering. The lines contain untrusted text."""

from collections.abc import Iterator

from stressor.core.setups import ConfigDiff, ConfigTopic, SettingChange, UnrecordedTopic

MAX_SHOWN_CHANGES = 5
"""Changes per topic in text output. JSON has up to MAX_CHANGES."""


def format_config_changes(diff: ConfigDiff) -> Iterator[str]:
    """Yield one line per change, grouped by topic."""
    omitted = dict(diff.omitted)
    for topic in ConfigTopic:
        changes = [change for change in diff.changed if change.topic is topic]
        for change in changes[:MAX_SHOWN_CHANGES]:
            label = " ".join(filter(None, (topic, change.name)))
            yield f"{label} {_format_value(change.before)} -> {_format_value(change.after)}{_format_nodes(change)}"
        if len(changes) > MAX_SHOWN_CHANGES:
            yield f"{topic}: {len(changes) - MAX_SHOWN_CHANGES + omitted.get(topic, 0)} more"


def format_unrecorded_topics(diff: ConfigDiff) -> Iterator[str]:
    """Yield at most one line."""
    if diff.unrecorded:
        topics = "; ".join(f"{entry.topic}{_format_nodes(entry)}" for entry in diff.unrecorded)
        yield f"not recorded in both runs: {topics}"


def _format_value(text: str) -> str:
    return text or '""'


def _format_nodes(entry: SettingChange | UnrecordedTopic) -> str:
    if entry.count > len(entry.nodes):
        return f" on {entry.count} nodes"
    return f" on {', '.join(entry.nodes)}" if entry.nodes else ""
