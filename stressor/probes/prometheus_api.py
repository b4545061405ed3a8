import json
import math
from collections.abc import Iterator, Mapping
from typing import Any

from stressor.core.over_time import QueryResponse, SampledSeries

MAX_POINTS = 11_000
"""Per series of a range query. Prometheus has no setting for it; some other servers allow more."""
_MAX_MESSAGE_CHARS = 300
"""Messages from the server are truncated to this length."""
_INFO_PREFIX = "PromQL info:"
"""Marks a hint about a query. Prometheus 2.47 to 2.53 return these among the warnings (prometheus#14135)."""


def parse_query_response(status: int, body: bytes) -> QueryResponse:
    """Parse a matrix, vector or scalar result. Raises ValueError for an error or an incomplete response."""
    document = _parse_json_object(body)
    if document.get("status") == "success" and status == 200:
        messages, infos = (tuple(_read_messages(document.get(key))) for key in ("warnings", "infos"))
        warnings = tuple(text for text in messages if not text.startswith(_INFO_PREFIX))
        hints = tuple(text for text in messages if text.startswith(_INFO_PREFIX))
        return QueryResponse(tuple(_parse_series(document.get("data"))), warnings, hints + infos)
    if document.get("status") == "error":
        raise ValueError(f"Prometheus error: {str(document.get('error'))[:_MAX_MESSAGE_CHARS]}")
    raise ValueError(_explain_http_status(status))


def has_too_many_points(status: int, body: bytes) -> bool:
    """Return whether a range query exceeded MAX_POINTS. Query frontends send the same text, not always as JSON."""
    return status != 200 and b"exceeded maximum resolution" in body


def _explain_http_status(status: int) -> str:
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


def _parse_json_object(body: bytes) -> Mapping[str, object]:
    try:
        data = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def _read_messages(value: object) -> Iterator[str]:
    if isinstance(value, list):
        yield from (str(text)[:_MAX_MESSAGE_CHARS] for text in value)


def _parse_series(data: Any) -> Iterator[SampledSeries]:
    if isinstance(data, dict) and data.get("resultType") == "string":
        raise ValueError("the query yields a string, not numbers")
    try:
        kind, result = data["resultType"], data["result"]
        if kind == "scalar":
            yield SampledSeries({}, (_parse_sample(result),))
        elif kind == "vector":
            yield from (SampledSeries(_parse_labels(entry), tuple(_parse_vector_sample(entry))) for entry in result)
        else:
            yield from (SampledSeries(_parse_labels(entry), tuple(_parse_matrix_samples(entry))) for entry in result)
    except (TypeError, KeyError, AttributeError, ValueError, OverflowError) as error:
        raise ValueError("incomplete Prometheus response") from error


def _parse_labels(entry: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    return {str(name): str(value) for name, value in entry["metric"].items()}


def _parse_vector_sample(entry: Mapping[str, object]) -> Iterator[tuple[float, float | None]]:
    """A native histogram has no `value`."""
    if "value" in entry:
        yield _parse_sample(entry["value"])


def _parse_matrix_samples(entry: Mapping[str, Any]) -> Iterator[tuple[float, float | None]]:
    yield from map(_parse_sample, entry.get("values", ()))


def _parse_sample(pair: Any) -> tuple[float, float | None]:
    """All values arrive as text. NaN and infinity become None."""
    timestamp, text = pair
    value = float(text)
    return float(timestamp), value if math.isfinite(value) else None
