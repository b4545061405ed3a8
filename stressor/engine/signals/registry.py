"""The signals that gates can use.

Each signal source has one parser module in this package and one folder of recorded fixtures.
"""

from dataclasses import replace

from stressor.base.common.need import holds_need
from stressor.base.model.plans import Suite
from stressor.base.model.signals import SignalSpec
from stressor.engine.signals import apiserver, apiserver_metrics, etcd, health_checks, psi

SIGNALS: tuple[SignalSpec, ...] = (
    *etcd.ETCD_SIGNALS,
    *apiserver.READYZ_SIGNALS,
    *apiserver_metrics.LATENCY_SIGNALS,
    *psi.PSI_SIGNALS,
    *health_checks.HEALTH_SIGNALS,
)


def list_suite_signals(suite: Suite) -> tuple[SignalSpec, ...]:
    """Return SIGNALS with their periods in a run of `suite`. A capacity search and the hold of a need read the API
    servers' metrics less often, because their cost lowers what the cluster carries."""
    tests_limit = any(phase.ramp is not None or holds_need(phase.params) for phase in suite.phases)
    scraped = {spec.name for spec in apiserver_metrics.LATENCY_SIGNALS}
    gated = {gate.signal for phase in suite.phases for gate in phase.gates}
    # A gate must react as fast in a search as in any other run. No built-in gate uses these signals.
    if not tests_limit or scraped & gated:
        return SIGNALS
    period_s = apiserver_metrics.SEARCH_METRICS_EVERY + apiserver_metrics.METRICS_DEADLINE_S
    return tuple(replace(spec, period_s=period_s) if spec.name in scraped else spec for spec in SIGNALS)
