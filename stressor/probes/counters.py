import re

from stressor.core.member import MemberCounters, PeerLink
from stressor.core.member_ids import parse_hex_member_id
from stressor.signals import etcd

_SCALAR_METRICS = (
    "etcd_server_proposals_applied_total",
    "etcd_server_is_learner",
    "etcd_server_slow_apply_total",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_server_quota_backend_bytes",
)
_ACTIVE_PEERS = "etcd_network_active_peers"
_SEND_FAILURES = "etcd_network_peer_sent_failures_total"
_PEER_LABEL = re.compile(r'\b(?:Remote|To)="([^"]*)"')


def parse_counters(text: bytes, *, at_s: float) -> MemberCounters | None:
    """Parse one /metrics scrape. `at_s` is on the collector's clock.

    Return None if it is not etcd's, or lacks the process start time that is needed to detect a restart.
    """
    scrape = etcd.parse_etcd_metrics(text)
    if scrape.process_start_s is None or (scrape.has_leader is None and not scrape.fsync_count):
        return None
    values = {name: int(value) for name, _, value in etcd.iter_metric_lines(text, _SCALAR_METRICS)}
    applied, learner, slow, failures, size, used, quota = (values.get(name) for name in _SCALAR_METRICS)
    return MemberCounters(
        at_s,
        scrape.fsync_count,
        scrape.fsync_sum_s,
        scrape.fsync_buckets,
        applied,
        scrape.has_leader,
        scrape.is_leader,
        None if learner is None else learner != 0,
        scrape.process_start_s,
        slow,
        failures,
        size,
        used,
        quota,
        _parse_peer_links(text),
    )


def _parse_peer_links(text: bytes) -> tuple[PeerLink, ...]:
    active: dict[str, bool] = {}
    failures: dict[str, int] = {}
    for name, labels, value in etcd.iter_metric_lines(text, (_ACTIVE_PEERS, _SEND_FAILURES)):
        label = _PEER_LABEL.search(labels)
        peer_id = None if label is None else parse_hex_member_id(label[1])
        if peer_id is not None and name == _ACTIVE_PEERS:
            active[peer_id] = value > 0
        elif peer_id is not None and name == _SEND_FAILURES:
            failures[peer_id] = int(value)
    peer_ids = sorted(active.keys() | failures.keys())
    return tuple(PeerLink(peer, active.get(peer), failures.get(peer)) for peer in peer_ids)
