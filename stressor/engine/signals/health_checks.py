"""The signals of the operator's health checks. `health_reader` samples them."""

from stressor.base.model.signals import HEALTH_SIGNAL, SignalSpec, SignalSubject

STATUS_SIGNAL, LATENCY_SIGNAL = "health_check_status", "health_check_latency_s"
PERIOD_S = 2.0
"""The signals are stale after 6 s. The first request that hangs is sent a second after the last answer."""
HEALTH_SIGNALS = (
    SignalSpec(HEALTH_SIGNAL, SignalSubject.HEALTH_CHECK, PERIOD_S, "1 for a 2xx answer, 0 for any other or an error"),
    SignalSpec(STATUS_SIGNAL, SignalSubject.HEALTH_CHECK, PERIOD_S, "HTTP status of the answer"),
    SignalSpec(LATENCY_SIGNAL, SignalSubject.HEALTH_CHECK, PERIOD_S, "time to connect and get the answer"),
)
