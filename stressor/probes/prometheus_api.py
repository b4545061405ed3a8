import json
import math
from collections.abc import Iterator, Mapping
from typing import Any

from stressor.core.over_time import Answer, Sampled

MAX_POINTS = 11_000
"""Per series of a range query. Prometheus has no setting for it; some other servers allow more."""
_WORDS = 300
"""Messages from the server are truncated to this length."""
_INFO = "PromQL info:"
"""Marks a hint about a query. Prometheus 2.47 to 2.53 return these among the warnings (prometheus#14135)."""


def parse(status: int, body: bytes) -> Answer:
    """Parse a matrix, vector or scalar result. Raises ValueError for an error or an incomplete response."""
    document = _document(body)
    if document.get("status") == "success" and status == 200:
        said, infos = (tuple(_texts(document.get(key))) for key in ("warnings", "infos"))
        warnings = tuple(text for text in said if not text.startswith(_INFO))
        odd = tuple(text for text in said if text.startswith(_INFO))
        return Answer(tuple(_series(document.get("data"))), warnings, odd + infos)
    if document.get("status") == "error":
        raise ValueError(f"Prometheus error: {str(document.get('error'))[:_WORDS]}")
    raise ValueError(_refusal(status))


def has_too_many_points(status: int, body: bytes) -> bool:
    """Return whether a range query exceeded MAX_POINTS. Query frontends send the same text, not always as JSON."""
    return status != 200 and b"exceeded maximum resolution" in body


def _refusal(status: int) -> str:
    if status in (401, 403):
        return f"HTTP {status}: pass a token that may run queries with --token-file"
    if 300 <= status < 400:
        return f"HTTP {status}: redirects are not followed; give the final URL in --prometheus"
    if status == 429:
        return "HTTP 429: a gateway limits the request rate; try later, or with fewer queries"
    if status in (502, 503):
        return f"HTTP {status}: Prometheus is not ready, or a gateway cannot reach it; try later"
    if status == 504:
        return "HTTP 504: a gateway timed out; use a larger --step, or raise its timeout"
    if status == 404:
        return "HTTP 404: check the address in --prometheus, including any path prefix"
    return f"HTTP {status}: not a Prometheus API response"


def _document(body: bytes) -> Mapping[str, object]:
    try:
        found = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, list):
        yield from (str(text)[:_WORDS] for text in value)


def _series(data: Any) -> Iterator[Sampled]:
    if isinstance(data, dict) and data.get("resultType") == "string":
        raise ValueError("the query yields a string, not numbers")
    try:
        kind, result = data["resultType"], data["result"]
        if kind == "scalar":
            yield Sampled({}, (_value(result),))
        elif kind == "vector":
            yield from (Sampled(_labels(one), tuple(_one(one))) for one in result)
        else:
            yield from (Sampled(_labels(one), tuple(_many(one))) for one in result)
    except (TypeError, KeyError, AttributeError, ValueError, OverflowError) as error:
        raise ValueError("incomplete Prometheus response") from error


def _labels(one: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    return {str(name): str(value) for name, value in one["metric"].items()}


def _one(one: Mapping[str, object]) -> Iterator[tuple[float, float | None]]:
    """A native histogram has no `value`."""
    if "value" in one:
        yield _value(one["value"])


def _many(one: Mapping[str, Any]) -> Iterator[tuple[float, float | None]]:
    yield from map(_value, one.get("values", ()))


def _value(pair: Any) -> tuple[float, float | None]:
    """All values arrive as text. NaN and infinity become None."""
    at, text = pair
    value = float(text)
    return float(at), value if math.isfinite(value) else None
