"""What a Prometheus answers to a query, in the JSON of its HTTP API (v1)."""

import json
import math
from collections.abc import Iterator, Mapping
from typing import Any

from stressor.core.over_time import Answer, Sampled

MAX_POINTS = 11_000
"""Per series of a range query. Prometheus has no setting for it; some other servers allow more."""
_WORDS = 300
"""Letters that are shown of what a server says in its own words."""
_INFO = "PromQL info:"
"""Begins what is only odd about a query. Prometheus 2.47 to 2.53 says it among the warnings
(prometheus#14135)."""


def parse(status: int, body: bytes) -> Answer:
    """The series of a matrix, a vector or a scalar. Raises ValueError with what Prometheus says is
    wrong, or when this is no whole answer of one."""
    document = _document(body)
    if document.get("status") == "success" and status == 200:
        said, infos = (tuple(_texts(document.get(key))) for key in ("warnings", "infos"))
        warnings = tuple(text for text in said if not text.startswith(_INFO))
        odd = tuple(text for text in said if text.startswith(_INFO))
        return Answer(tuple(_series(document.get("data"))), warnings, odd + infos)
    if document.get("status") == "error":
        raise ValueError(f"Prometheus says: {str(document.get('error'))[:_WORDS]}")
    raise ValueError(_refusal(status))


def has_too_many_points(status: int, body: bytes) -> bool:
    """Whether a range query was rejected for exceeding MAX_POINTS. Query frontends send the same
    words as Prometheus, but not always as JSON."""
    return status != 200 and b"exceeded maximum resolution" in body


def _refusal(status: int) -> str:
    if status in (401, 403):
        return f"refused ({status}): it wants a login that may query: --token-file"
    if 300 <= status < 400:
        return f"answered {status}: it sends us elsewhere, and no login is taken there"
    if status == 429:
        return "answered 429: a gateway limits the request rate; try later, or with fewer queries"
    if status in (502, 503):
        return f"answered {status}: Prometheus is not ready, or a gateway cannot reach it; try later"
    if status == 504:
        return "answered 504: a gateway timed out; use a larger --step, or raise its timeout"
    if status == 404:
        return "answered 404: check the address in --prometheus, including any path prefix"
    return f"answered {status}, which is no answer of a Prometheus"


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
        raise ValueError("not a whole answer of a Prometheus") from error


def _labels(one: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    return {str(name): str(value) for name, value in one["metric"].items()}


def _one(one: Mapping[str, object]) -> Iterator[tuple[float, float | None]]:
    """A native histogram has no value of its own."""
    if "value" in one:
        yield _value(one["value"])


def _many(one: Mapping[str, Any]) -> Iterator[tuple[float, float | None]]:
    yield from map(_value, one.get("values", ()))


def _value(pair: Any) -> tuple[float, float | None]:
    """NaN and infinity come as text, like every value; both are no figures."""
    at, text = pair
    value = float(text)
    return float(at), value if math.isfinite(value) else None
