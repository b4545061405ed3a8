"""Which alerts a run may silence, and the Alertmanager API v2 payloads for it.

A silence mutes what all its matchers match. Protected alerts are excluded by negative matchers, which no user
configuration can override.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

_TEXT = re.compile(
    r"\s*(?P<label>[a-zA-Z_][a-zA-Z0-9_]*)\s*(?P<sign>=~|!~|!=|=)\s*"
    r'(?:"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<bare>[^\s"=~!,{}]+))\s*',
    re.DOTALL,
)
_ESCAPED = re.compile(r'\\([\\"n])')
"""Alertmanager's escapes; before any other character a backslash is literal."""


@dataclass(frozen=True, slots=True)
class Matcher:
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
SAFETY = (
    Matcher("alertname", f"(?is:({'|'.join(_PROTECTED_PREFIXES)}).*)", is_regex=True),
    Matcher("job", "(?is:.*(etcd|ceph).*)", is_regex=True),
    Matcher("type", "ceph_default"),
    Matcher("severity", "critical"),
)
"""Alerts that are never silenced: etcd and stressor alerts; storage alerts, which are often only warnings but are the
first sign that load hurts a neighbour; critical alerts; and heartbeats (Watchdog, DeadMansSwitch), whose absence
triggers a page. Ceph's rules all have `type="ceph_default"`."""


def matcher(text: str) -> Matcher:
    """Parse Alertmanager's syntax, such as `namespace=~"shop-.*"`. Raises ValueError."""
    found = _TEXT.fullmatch(text)
    if found is None:
        raise ValueError(f'`{text}` is not a valid matcher: write it like cluster="staging"')
    quoted = found["quoted"]
    value = found["bare"] if quoted is None else _ESCAPED.sub(_unescaped, quoted)
    sign = found["sign"]
    one = Matcher(found["label"], value, sign.startswith("="), sign.endswith("~"))
    try:
        one.matches("")
    except re.error as error:
        raise ValueError(f"`{text}`: invalid regular expression: {error}") from error
    return one


def _unescaped(found: re.Match[str]) -> str:
    return "\n" if found[1] == "n" else found[1]


def may_match_all(wanted: Sequence[Matcher]) -> bool:
    """Return whether the matchers could match every alert. Such a silence is refused."""
    return not any(one.is_exact for one in wanted)


def in_vain(wanted: Sequence[Matcher], protected: Sequence[Matcher]) -> Iterator[Matcher]:
    """Yield the matchers that match only protected alerts, so that the silence would mute nothing."""
    for one in wanted:
        kept = (each for each in protected if each.label == one.label)
        if one.is_exact and any(each.matches(one.value) for each in kept):
            yield one


def silenced(wanted: Sequence[Matcher], protected: Sequence[Matcher]) -> tuple[Matcher, ...]:
    """Return the requested matchers, plus the negation of each protected one."""
    return (*wanted, *(replace(one, is_equal=not one.is_equal) for one in protected))
