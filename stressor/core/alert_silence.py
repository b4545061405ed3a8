"""Which alerts a run may silence, and the Alertmanager API v2 payloads for it.

A silence mutes what all its matchers match. Protected alerts are excluded by negative matchers, which no user
configuration can override.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

_MATCHER_SYNTAX = re.compile(
    r"\s*(?P<label>[a-zA-Z_][a-zA-Z0-9_]*)\s*(?P<sign>=~|!~|!=|=)\s*"
    r'(?:"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<bare>[^\s"=~!,{}]+))\s*',
    re.DOTALL,
)
_ESCAPE_SEQUENCE = re.compile(r'\\([\\"n])')
"""Alertmanager's escapes; before any other character a backslash is literal."""


@dataclass(frozen=True, slots=True)
class AlertMatcher:
    """An Alertmanager label matcher: `=`, `!=`, `=~` or `!~`. A missing label counts as empty."""

    label: str
    value: str
    is_equal: bool = True
    is_regex: bool = False

    def __str__(self) -> str:
        sign = {(1, 0): "=", (0, 0): "!=", (1, 1): "=~", (0, 1): "!~"}
        value = self.value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        return f'{self.label}{sign[self.is_equal, self.is_regex]}"{value}"'

    def matches(self, value: str) -> bool:
        """Return whether a label with this value matches."""
        hit = bool(re.fullmatch(self.value, value)) if self.is_regex else value == self.value
        return hit is self.is_equal

    @property
    def is_exact(self) -> bool:
        """Whether it matches exactly one non-empty value."""
        return self.is_equal and not self.is_regex and self.value != ""


_PROTECTED_PREFIXES = (
    *("etcd", "stressor"),
    *("watchdog", "dead.?man"),
    *("ceph", "rook", "odf", "longhorn", "(kube)?persistentvolume"),
    *("openebs", "portworx", "linstor", "drbd", "cinder"),
)
PROTECTED_ALERTS = (
    AlertMatcher("alertname", f"(?is:({'|'.join(_PROTECTED_PREFIXES)}).*)", is_regex=True),
    AlertMatcher("job", "(?is:.*(etcd|ceph).*)", is_regex=True),
    AlertMatcher("type", "ceph_default"),
    AlertMatcher("severity", "critical"),
)
"""Alerts that are never silenced: etcd and stressor alerts; storage alerts, which are often only warnings but are the
first sign that load hurts a neighbour; critical alerts; and heartbeats (Watchdog, DeadMansSwitch), whose absence
triggers a page. Ceph's rules all have `type="ceph_default"`."""


def parse_matcher(text: str) -> AlertMatcher:
    """Parse Alertmanager's syntax, such as `namespace=~"shop-.*"`. Raises ValueError."""
    match = _MATCHER_SYNTAX.fullmatch(text)
    if match is None:
        raise ValueError(f'`{text}` is not a valid matcher: write it like cluster="staging"')
    quoted = match["quoted"]
    value = match["bare"] if quoted is None else _ESCAPE_SEQUENCE.sub(_replace_escape, quoted)
    operator = match["sign"]
    matcher = AlertMatcher(match["label"], value, operator.startswith("="), operator.endswith("~"))
    try:
        matcher.matches("")
    except re.error as error:
        raise ValueError(f"`{text}`: invalid regular expression: {error}") from error
    return matcher


def _replace_escape(match: re.Match[str]) -> str:
    return "\n" if match[1] == "n" else match[1]


def can_match_all_alerts(requested: Sequence[AlertMatcher]) -> bool:
    """Return whether the matchers could match every alert. Such a silence is refused."""
    return not any(matcher.is_exact for matcher in requested)


def find_ineffective_matchers(
    requested: Sequence[AlertMatcher], protected: Sequence[AlertMatcher]
) -> Iterator[AlertMatcher]:
    """Yield the matchers that match only protected alerts, so that the silence would mute nothing."""
    for matcher in requested:
        same_label = (rule for rule in protected if rule.label == matcher.label)
        if matcher.is_exact and any(rule.matches(matcher.value) for rule in same_label):
            yield matcher


def build_silence_matchers(
    requested: Sequence[AlertMatcher], protected: Sequence[AlertMatcher]
) -> tuple[AlertMatcher, ...]:
    """Return the requested matchers, plus the negation of each protected one."""
    return (*requested, *(replace(matcher, is_equal=not matcher.is_equal) for matcher in protected))
