"""Which alerts a run may silence for its own time, and which never.

A silence mutes what all of its matchers match. So whatever must stay audible is excepted by
matchers of its own, and no word of the operator can bring it back in.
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
"""What Alertmanager takes for an escape; before any other letter a backslash is itself."""


@dataclass(frozen=True, slots=True)
class Matcher:
    """A condition on one label, as Alertmanager has it: `=`, `!=`, `=~` and `!~`. A label that an
    alert lacks is empty there."""

    label: str
    value: str
    is_equal: bool = True
    is_regex: bool = False

    def __str__(self) -> str:
        sign = {(1, 0): "=", (0, 0): "!=", (1, 1): "=~", (0, 1): "!~"}
        value = self.value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        return f'{self.label}{sign[self.is_equal, self.is_regex]}"{value}"'

    def matches(self, value: str) -> bool:
        """Whether an alert whose label has this value meets the condition."""
        hit = bool(re.fullmatch(self.value, value)) if self.is_regex else value == self.value
        return hit is self.is_equal

    @property
    def is_exact(self) -> bool:
        """Whether only alerts with one value, which is not empty, meet it."""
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
"""An alert that meets any of these is never silenced: those of etcd and of stressor; those of the
storage, which often are only warnings and are the first sign that load hurts a neighbour; critical
ones; and heartbeats (Watchdog, DeadMansSwitch), whose absence pages someone. Ceph's own rules have
the label `type="ceph_default"` whatever their name."""


def matcher(text: str) -> Matcher:
    """A matcher as Alertmanager writes it: `namespace=~"shop-.*"`. Raises ValueError."""
    found = _TEXT.fullmatch(text)
    if found is None:
        raise ValueError(f'`{text}` is no matcher: write it like cluster="staging"')
    quoted = found["quoted"]
    value = found["bare"] if quoted is None else _ESCAPED.sub(_unescaped, quoted)
    sign = found["sign"]
    one = Matcher(found["label"], value, sign.startswith("="), sign.endswith("~"))
    try:
        one.matches("")
    except re.error as error:
        raise ValueError(f"`{text}`: no regular expression: {error}") from error
    return one


def _unescaped(found: re.Match[str]) -> str:
    return "\n" if found[1] == "n" else found[1]


def may_match_all(wanted: Sequence[Matcher]) -> bool:
    """Whether there may be no alert that fails to meet them. Then they may not be silenced."""
    return not any(one.is_exact for one in wanted)


def in_vain(wanted: Sequence[Matcher], protected: Sequence[Matcher]) -> Iterator[Matcher]:
    """Those that only protected alerts meet: with one of them a silence mutes nothing."""
    for one in wanted:
        kept = (each for each in protected if each.label == one.label)
        if one.is_exact and any(each.matches(one.value) for each in kept):
            yield one


def silenced(wanted: Sequence[Matcher], protected: Sequence[Matcher]) -> tuple[Matcher, ...]:
    """The matchers of a silence: all that are `wanted`, and none of the `protected`."""
    return (*wanted, *(replace(one, is_equal=not one.is_equal) for one in protected))
