"""Builders of etcd member facts. The default is a healthy member."""

from dataclasses import replace
from typing import Any

from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    DeviceCounters,
    Gateway,
    ListedMember,
    Listener,
    MemberCounters,
    MemberStatus,
    ProcessInfo,
    RequestResult,
    ThreadState,
)

NOW_UNIX_S = 1_800_000_000.0
IDS = {"n1": "11", "n2": "22", "n3": "33"}
MEMBER_LIST = tuple(ListedMember(ident, name, (f"https://10.0.0.{ident[0]}:2380",)) for name, ident in IDS.items())


IDLE_DISK: dict[str, Any] = {"watched_s": 12.0, "disk": (DeviceCounters(70, 900, 0),) * 2}
"""Two scans far apart, with an idle disk."""


def make_counters(at_s: float, **changes: Any) -> MemberCounters:
    """Return a scrape `at_s` seconds after the first, at 20 fsyncs per second of 2 ms each."""
    defaults = MemberCounters(
        at_s,
        fsync_count=1000 + int(20 * at_s),
        fsync_sum_s=2.0 + 0.04 * at_s,
        applied_index=5000 + int(10 * at_s),
        has_leader=True,
        is_leader=False,
        process_start_unix_s=NOW_UNIX_S - 86400,
        db_size_bytes=2**24,
        quota_bytes=2**31,
    )
    return replace(defaults, **changes)


def make_status(name: str, **changes: Any) -> MemberStatus:
    defaults = MemberStatus("c1", IDS.get(name, "99"), IDS["n1"], 7, 6000, 5990)
    return replace(defaults, **changes)


def make_member(host: str = "n2", **changes: Any) -> MemberFacts:
    """Return a healthy kubeadm member that has run for a day, with `changes` applied."""
    process = ProcessInfo(812, "/usr/local/bin/etcd", 1000, "/kubepods/burstable/podx/y")
    defaults = MemberFacts(
        host,
        data_dir="/var/lib/etcd",
        unit="kubelet.service",
        unit_state="active",
        client_port=2379,
        peer_port=2380,
        gateway=Gateway("127.0.0.1", 2379),
        processes=(process,),
        threads=(ThreadState(812, "S", "futex_wait_queue"), ThreadState(813, "S", "ep_poll")),
        threads_again=(ThreadState(812, "S", "futex_wait_queue"), ThreadState(813, "S", "ep_poll")),
        listeners=(Listener(2379, 0, 812), Listener(2380, 0, 812)),
        queued_again=(Listener(2379, 0, 812), Listener(2380, 0, 812)),
        lock_owner=812,
        counters=(make_counters(0.0), make_counters(5.0)),
        health=RequestResult(True, 0.01),
        serializable=(RequestResult(True, 0.01),),
        linearizable=(RequestResult(True, 0.02),),
        status=(make_status(host),),
        members=MEMBER_LIST,
        alarms=(),
        log_tail=("finished scheduled compaction",),
        clock_offset_s=0.01,
        uptime_ticks=1000 + 86400 * 100,
        election_timeout_s=1.0,
        heartbeat_s=0.1,
    )
    if "threads" in changes:
        # The rescan shows the same threads unless a test overrides it.
        changes.setdefault("threads_again", changes["threads"])
    member = replace(defaults, **changes)
    # As the collector does. A test that passes `data` sets its kind, or classifies the whole cluster.
    return member if "data" in changes else classify_members((member,), None)[0]


def make_unresponsive_member(host: str = "n2", **changes: Any) -> MemberFacts:
    """Return a member that listens but responds to no request."""
    timeouts = {
        "counters": (),
        "health": RequestResult(None, 3.0),
        "serializable": (RequestResult(None, 3.0),),
        "linearizable": (RequestResult(None, 9.0),),
        "status": (),
        "members": None,
        "alarms": None,
    }
    return make_member(host, **(timeouts | changes))


def make_frozen_counters(**changes: Any) -> tuple[MemberCounters, MemberCounters]:
    """Return two scrapes, 12 s apart, with unchanged counters."""
    first = make_counters(0.0, **changes)
    return first, replace(first, at_s=12.0)
