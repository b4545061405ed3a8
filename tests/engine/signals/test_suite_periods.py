"""The periods of a run's signals."""

from types import SimpleNamespace

from stressor.engine.signals.apiserver_metrics import LATENCY_SIGNALS
from stressor.engine.signals.registry import SIGNALS, list_suite_signals


def list_changed_periods(ramp, gated_signal, **params):
    phase = SimpleNamespace(ramp=ramp, params=params, gates=[SimpleNamespace(signal=gated_signal)])
    specs = list_suite_signals(SimpleNamespace(phases=[phase]))
    return {spec.name: spec.period_s for spec in specs if spec not in SIGNALS}


def test_only_a_search_or_a_need_without_a_gate_on_them_reads_api_metrics_less_often():
    assert list_changed_periods(object(), "apiserver_ready") == {spec.name: 25.0 for spec in LATENCY_SIGNALS}
    assert list_changed_periods(object(), "apiserver_write_p99_s") == {}
    assert list_changed_periods(None, "apiserver_ready") == {}
    assert list_changed_periods(None, "apiserver_ready", need=True) != {}
