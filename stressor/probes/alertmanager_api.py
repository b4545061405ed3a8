"""Alertmanager API v2."""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from stressor.core.alert_silence import AlertMatcher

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


def parse_silence_id(status: int, body: bytes, *, quote: bool) -> str:
    """Return the new silence's ID, or raise ValueError. With `quote`, the error includes the response."""
    silence_id = _parse_response(status, body).get("silenceID")
    if isinstance(silence_id, str) and _SILENCE_ID.fullmatch(silence_id):
        return silence_id
    excerpt = " ".join(body.decode("utf-8", "replace").split())[:_MAX_QUOTED_CHARS]
    raise ValueError(describe_status(status) + (f": {excerpt}" if quote and excerpt else ""))


def _parse_response(status: int, body: bytes) -> Mapping[str, object]:
    try:
        document = json.loads(body) if status == 200 else {}
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}


def _format_timestamp(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="milliseconds")
