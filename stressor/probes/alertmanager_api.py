"""Alertmanager API v2."""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from stressor.core.alert_silence import Matcher

CREATED_BY = "stressor"
NEGATIVE_SINCE = (0, 22)
"""Older versions read `!=` as `=`, and would silence exactly the protected alerts (changelog, 0.22.0)."""
EARLIER_S = 3600.0
"""Alertmanager's clock may lag ours. It replaces a start in the past with its own current time."""
_VERSION = re.compile(r"v?(\d+)\.(\d+)")
_ID = re.compile(r"[0-9A-Za-z-]{1,64}")
_WORDS = 200


def silence(matchers: Iterable[Matcher], comment: str, from_unix_s: float, to_unix_s: float) -> bytes:
    """Build a silence that starts now and expires at `to_unix_s`."""
    document = {
        "matchers": [
            {
                "name": one.label,
                "value": one.value,
                "isRegex": one.is_regex,
                "isEqual": one.is_equal,
            }
            for one in matchers
        ],
        "startsAt": _moment(from_unix_s - EARLIER_S),
        "endsAt": _moment(to_unix_s),
        "createdBy": CREATED_BY,
        "comment": comment,
    }
    return json.dumps(document).encode("ascii")


def require_negative_matchers(status: int, body: bytes) -> None:
    """Check the response to /api/v2/status. Raises ValueError with the cause unless it comes from
    an Alertmanager that supports negative matchers."""
    if status != 200:
        raise ValueError(describe_status(status))
    info = _document(status, body).get("versionInfo")
    match = _VERSION.match(str(info.get("version"))) if isinstance(info, dict) else None
    needed = "{}.{}".format(*NEGATIVE_SINCE)
    if match is None:
        raise ValueError(
            f"HTTP 200 without a version: check that `alertmanager` is the address of an Alertmanager {needed} or newer"
        )
    if (int(match[1]), int(match[2])) < NEGATIVE_SINCE:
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


def silence_id(status: int, body: bytes, *, quote: bool) -> str:
    """Return the new silence's ID, or raise ValueError. With `quote`, the error includes the response."""
    found = _document(status, body).get("silenceID")
    if isinstance(found, str) and _ID.fullmatch(found):
        return found
    said = " ".join(body.decode("utf-8", "replace").split())[:_WORDS]
    raise ValueError(describe_status(status) + (f": {said}" if quote and said else ""))


def _document(status: int, body: bytes) -> Mapping[str, object]:
    try:
        found = json.loads(body) if status == 200 else {}
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _moment(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="milliseconds")
