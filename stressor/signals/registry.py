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
