"""Which alerts a run may silence, and the Alertmanager API v2 payloads for it.

A silence mutes what all its matchers match. Protected alerts are excluded by negative matchers, which no user
configuration can override.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from stressor.base.common.lenient_json import parse_json_object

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


# Alertmanager API v2.

CREATED_BY = "stressor"
MIN_ALERTMANAGER_VERSION = (0, 22)
"""Older versions read `!=` as `=`, and would silence exactly the protected alerts (changelog, 0.22.0)."""
START_BACKDATE_S = 3600.0
"""Alertmanager's clock may lag ours. It replaces a start in the past with its own current time."""
_VERSION = re.compile(r"v?(\d+)\.(\d+)")
_SILENCE_ID = re.compile(r"[0-9A-Za-z-]{1,64}")
_MAX_QUOTED_CHARS = 200


def build_silence_body(matchers: Iterable[AlertMatcher], comment: str, from_unix_s: float, to_unix_s: float) -> bytes:
    """Build a silence that starts now and expires at `to_unix_s`."""
    document = {
        "matchers": [
            {"name": matcher.label, "value": matcher.value, "isRegex": matcher.is_regex, "isEqual": matcher.is_equal}
            for matcher in matchers
        ],
        "startsAt": _format_timestamp(from_unix_s - START_BACKDATE_S),
        "endsAt": _format_timestamp(to_unix_s),
        "createdBy": CREATED_BY,
        "comment": comment,
    }
    return json.dumps(document).encode("ascii")


def require_negative_matchers(status: int, body: bytes) -> None:
    """Check the response to /api/v2/status. Raises ValueError with the cause unless it comes from
    an Alertmanager that supports negative matchers."""
    if status != 200:
        raise ValueError(describe_status(status))
    info = _parse_response(status, body).get("versionInfo")
    match = _VERSION.match(str(info.get("version"))) if isinstance(info, dict) else None
    needed = "{}.{}".format(*MIN_ALERTMANAGER_VERSION)
    if match is None:
        raise ValueError(
            f"HTTP 200 without a version: check that `alertmanager` is the address of an Alertmanager {needed} or newer"
        )
    if (int(match[1]), int(match[2])) < MIN_ALERTMANAGER_VERSION:
        raise ValueError(f"Alertmanager is version {match[1]}.{match[2]}: upgrade it to {needed} or newer")


def describe_status(status: int) -> str:
    """Describe an HTTP error of an Alertmanager, or of a proxy before it, and what to check."""
    if status in (401, 403):
        hint = "set `token` to one that may edit silences (on OpenShift: the role monitoring-alertmanager-edit)"
    elif 300 <= status < 400:
        hint = "redirects are not followed; set `alertmanager` to the final address, or set `token`"
    elif status == 404:
        hint = "check the address in `alertmanager`, including any path prefix"
    elif status in (429, 502, 503, 504):
        hint = "Alertmanager or its proxy is overloaded or unavailable"
    else:
        return f"HTTP {status}"
    return f"HTTP {status}: {hint}"


def parse_silence_id(status: int, body: bytes) -> str:
    """Return the new silence's ID, or raise ValueError, which quotes the response."""
    silence_id = _parse_response(status, body).get("silenceID")
    if isinstance(silence_id, str) and _SILENCE_ID.fullmatch(silence_id):
        return silence_id
    excerpt = " ".join(body.decode("utf-8", "replace").split())[:_MAX_QUOTED_CHARS]
    raise ValueError(describe_status(status) + (f": {excerpt}" if excerpt else ""))


def _parse_response(status: int, body: bytes) -> Mapping[str, object]:
    return parse_json_object(body) if status == 200 else {}


def _format_timestamp(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="milliseconds")
