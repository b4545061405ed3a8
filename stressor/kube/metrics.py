from collections.abc import Generator

from stressor.errors import KubeError
from stressor.kube.readyz import ApiServerCredentials, open_response

_METRICS_PATH = "/metrics"
_CHUNK_BYTES = 64 * 1024
_LINE_BYTES = 64 * 1024
"""Longer lines are not valid Prometheus exposition lines."""
_NOT_ALLOWED = frozenset({401, 403})


def stream_metrics(
    endpoint_url: str, credentials: ApiServerCredentials, deadline_s: float
) -> Generator[bytes, None, None]:
    """Stream the lines of /metrics, which can be many megabytes. Compression is not requested, to save server CPU.

    Raises KubeError if the status is not 200, or if the response is incomplete after `deadline_s`, even after some
    lines were yielded.
    """
    with open_response(endpoint_url, _METRICS_PATH, credentials, deadline_s) as response:
        if response.status != 200:
            hint = ": these credentials are not authorized to read it" if response.status in _NOT_ALLOWED else ""
            raise KubeError(f"{_METRICS_PATH} returned HTTP {response.status}{hint}")
        rest = b""
        while chunk := response.read(_CHUNK_BYTES):
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines
            if len(rest) > _LINE_BYTES:
                raise ValueError(f"a line exceeds {_LINE_BYTES} bytes")
        if rest or response.length:
            raise ValueError("the response was truncated")
