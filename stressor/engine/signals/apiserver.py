"""API server readiness signals, from /readyz.

No response from /readyz means unknown rather than unready, because the network path may be at fault. A stale signal
fires its gate anyway.
"""

from stressor.base.model.signals import Sample, SignalSpec, SignalSubject

READYZ_PERIOD_S = 2.0
"""Twice the 1 s polling interval, because three slow responses may only mean a busy local machine. The signal goes
stale after 6 s."""

READYZ_SIGNALS = (
    SignalSpec(
        "apiserver_ready", SignalSubject.APISERVER, READYZ_PERIOD_S, "1 if /readyz returned 200, 0 for any other status"
    ),
    SignalSpec("apiserver_readyz_s", SignalSubject.APISERVER, READYZ_PERIOD_S, "response time of /readyz"),
)

# These statuses reject the request and say nothing about the server's health.
_ACCESS_DENIED_STATUSES = frozenset({401, 403, 404})


def parse_readyz(status: int, body: bytes | str, took_s: float, *, source: str, at_s: float) -> tuple[Sample, ...]:
    """Convert a /readyz response to its two samples."""
    return (_build_ready_sample(status, body, source, at_s), Sample(at_s, "apiserver_readyz_s", source, took_s, 1))


def _build_ready_sample(status: int, body: bytes | str, source: str, at_s: float) -> Sample:
    if status == 200:
        return Sample(at_s, "apiserver_ready", source, 1.0, 1)
    if status in _ACCESS_DENIED_STATUSES:
        detail = f"/readyz returned {status}: access denied"
        return Sample(at_s, "apiserver_ready", source, None, None, detail)
    return Sample(at_s, "apiserver_ready", source, 0.0, 1, _describe_failed_checks(status, body))


def _describe_failed_checks(status: int, body: bytes | str) -> str:
    text = body.decode("utf-8", "replace") if isinstance(body, bytes) else body
    failed = [line[3:].strip() for line in text.splitlines() if line.startswith("[-]")]
    return f"/readyz returned {status}" + (": " + "; ".join(failed) if failed else "")
