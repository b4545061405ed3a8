"""The signals that gates can use.

Each signal source has one parser module in this package and one folder of recorded fixtures.
"""

from stressor.model import SignalSpec
from stressor.signals import apiserver, apiserver_metrics, etcd, psi

SIGNALS: tuple[SignalSpec, ...] = (
    *etcd.ETCD_SIGNALS,
    *apiserver.READYZ_SIGNALS,
    *apiserver_metrics.LATENCY_SIGNALS,
    *psi.PSI_SIGNALS,
)


def get_signal_spec(name: str) -> SignalSpec:
    """Raises KeyError for an unknown signal."""
    for spec in SIGNALS:
        if spec.name == name:
            return spec
    raise KeyError(name)
