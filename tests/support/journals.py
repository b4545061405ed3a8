"""Journals of complete runs, built from real events and effects with the journal's own encoding."""

import json
from collections.abc import Iterable

from stressor.base.model.outcomes import HostProof, HostState, LoadResult, StopReason, Survivor, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import Breach, Comparison, Gate, GateAction, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import Journal, JournalHeader, parse_journal
from stressor.engine.journal.writer import encode_value, get_record_kind

SLOW = Gate("etcd_wal_fsync_slow_count", Comparison.ABOVE, 0.0)
PRESSURE = Gate("psi_cpu_some_ratio", Comparison.ABOVE, 0.6, hold_s=10.0, action=GateAction.WARN)
STEP = Step(
    index=0,
    phase="disk",
    kind="disk",
    nodes=("node1", "node2"),
    params={"jobs": 32, "size": "16MiB"},
    warm_up_s=0.0,
    hold_s=60.0,
    cool_down_s=0.0,
    deadline_s=120.0,
    gates=(SLOW, PRESSURE),
)
HOSTS = ("node1", "node2", "far1")
PLAN = Plan(
    run="7f3a",
    cluster="lab",
    suite="demo",
    baseline_s=5.0,
    steps=(STEP,),
    guarded=HOSTS,
    sources={SLOW.signal: ("node1",)},
    periods_s={SLOW.signal: 1.0},
    deadline_s=275.0,
    namespace="stressor-7f3a",
    image="load:1",
    storage_notes=("storage of load on node1 and of etcd on node1: shared (same device 254:0)",),
    accepted=("node2: free-disk: /run: 98 % used; accepted: a spare node",),
)
BY_HAND = ["stressor abort --host 10.0.0.1 --user root --host-key SHA256:" + "A" * 43]
HEADER = JournalHeader(
    run="7f3a",
    cluster="lab",
    suite="demo",
    anchor_unix_s=1_790_000_000.0,
    anchor_boot_s=4242.0,
    user="ops",
    host="desk",
    argv=("stressor", "run", "phases/demo.yaml"),
    reason="weekly check",
    pid=7,
)
BREACH = Breach(12.1, SLOW, "node1", 7.0, 12.1)
Item = tuple[float, str, object]


def build_event_item(item: ev.Event) -> Item:
    return (item.at_s, get_record_kind("event", item), item)


def build_effect_item(at_s: float, item: fx.Effect) -> Item:
    return (at_s, get_record_kind("effect", item), item)


def encode_journal(items: Iterable[Item]) -> bytes:
    head = {"kind": "header", **dict(encode_value(HEADER))}  # type: ignore[call-overload]
    records = [{"t": t, "kind": kind, "data": encode_value(data)} for t, kind, data in items]
    return b"".join(json.dumps(record).encode() + b"\n" for record in (head, *records))


def build_journal(items: Iterable[Item]) -> Journal:
    return parse_journal(encode_journal(items), "j")


def build_sample_item(at_s: float, value: float | None, source: str = "node1") -> Item:
    return build_event_item(ev.SampleTaken(at_s, Sample(at_s - 0.05, SLOW.signal, source, value)))


def build_proof_item(
    at_s: float, host: str, state: HostState = HostState.CLEAN, stopped: int = 0, over_new_connection: bool = False
) -> Item:
    return build_event_item(ev.HostProven(at_s, HostProof(host, state, stopped, took_s=0.3), over_new_connection))


def build_armed_run() -> list[Item]:
    facts = ("dead-man 5 s", "host timer", "cgroup v2 kill")
    return [
        (0.0, "note.Plan", PLAN),
        (0.0, "note.ByHand", {"commands": BY_HAND}),
        build_effect_item(0.0, fx.ArmGuards(HOSTS)),
        *(build_event_item(ev.GuardArmed(0.4, host, facts)) for host in HOSTS),
    ]


def build_loading_run() -> list[Item]:
    return [
        *build_armed_run(),
        build_sample_item(5.0, 0.0),
        build_sample_item(6.0, None),
        build_effect_item(6.1, fx.StartLoad(STEP, 6.1)),
        build_event_item(ev.LoadCreated(6.5, 0)),
        *(build_event_item(ev.LoadSeen(7.5, host, 33, ("fio",))) for host in STEP.nodes),
        build_event_item(ev.GuardAcknowledged(11.0, "node1", "beat", 0.01)),
        build_effect_item(11.5, fx.WarnOperator(Breach(11.5, PRESSURE, "node1", 0.7, 1.5))),
    ]


def build_passed_run() -> list[Item]:
    results = (
        LoadResult("node1", Verdict.PASS, {"write_iops": 812.5, "sync_p99_s": 0.0123}),
        LoadResult("node2", Verdict.PASS, {"write_iops": 801.0}),
    )
    return [
        *build_loading_run(),
        *(build_event_item(ev.LoadFinished(67.0, 0, result)) for result in results),
        build_effect_item(67.1, fx.ProveClean(HOSTS)),
        *(build_proof_item(67.6, host) for host in HOSTS),
        build_effect_item(67.7, fx.CleanUp(suspend_only=False)),
        build_event_item(ev.CleanupDone(68.0, True, "2 jobs, 1 namespace")),
        build_effect_item(68.0, fx.Disarm()),
        build_effect_item(68.0, fx.Finish(0, "all steps ended by themselves: pass")),
    ]


def build_stopping_run() -> list[Item]:
    return [
        *build_loading_run(),
        build_sample_item(12.1, 7.0),
        build_effect_item(12.102, fx.StopLoad(StopReason.THRESHOLD, "slow fsyncs 7 above 0", BREACH)),
        *(build_event_item(ev.GuardAcknowledged(12.11, host, "kill", 0.008)) for host in HOSTS[:2]),
        build_proof_item(12.5, "node1", HostState.STOPPED, 33),
        build_proof_item(12.7, "node2", HostState.STOPPED, 33),
    ]


def build_aborted_run() -> list[Item]:
    return [
        *build_stopping_run(),
        build_event_item(ev.GuardAcknowledged(12.2, "far1", "kill", 0.09)),
        build_proof_item(12.8, "far1"),
        build_proof_item(13.0, "node1"),
        build_effect_item(13.0, fx.CleanUp(suspend_only=True)),
        build_event_item(ev.CleanupDone(15.0, False, "the API did not answer in 2 s")),
        build_effect_item(15.0, fx.Disarm()),
        build_effect_item(15.0, fx.Finish(99, "stopped, every host proven clean: slow fsyncs")),
    ]


def build_unproven_run() -> list[Item]:
    stuck = Survivor(4711, "fio\x1b[2J", "D", "blk_mq_get_tag", 33.0)
    return [
        *build_stopping_run(),
        build_event_item(ev.GuardLost(12.3, "far1", "channel closed")),
        build_effect_item(12.7, fx.KillOverSsh("far1")),
        build_event_item(
            ev.HostProven(19.7, HostProof("far1", HostState.UNREACHABLE, detail="no answer: König"), True)
        ),
        build_event_item(ev.HostProven(20.0, HostProof("node2", HostState.SURVIVORS, 33, (stuck,)))),
        build_effect_item(42.2, fx.CleanUp(suspend_only=True)),
        build_event_item(ev.CleanupDone(43.0, True, "2 jobs suspended")),
        build_effect_item(43.0, fx.Disarm()),
        build_effect_item(43.0, fx.Finish(98, "NOT PROVEN DEAD on node2, far1: slow fsyncs")),
    ]


def build_truncated_journal() -> Journal:
    """The journal of a run that was killed while writing its last line."""
    return parse_journal(encode_journal(build_loading_run())[:-9], "j")


def build_recovered_run(*, ended: bool = True) -> list[Item]:
    """An abort after which the run restored etcd's quorum."""
    recovery_start = {
        "quorum": "lost",
        "why": "node1, node2 without a leader",
        "budget_s": 600.0,
        "next_command": "stressor recover --cluster lab",
    }
    outcome = {
        "exit_code": 0,
        "verdict": "recovered",
        "members": ["node1: healthy", "node2: healthy"],
        "rungs": ["R2 node1, node2: done"],
        "next_command": "",
    }
    progress = {"text": "R2  revive without a restart: node1, node2"}
    last: list[Item] = [(60.0, "note.RecoveryEnded", outcome)] if ended else []
    return [
        *build_aborted_run(),
        (16.0, "note.RecoveryBegun", recovery_start),
        (30.0, "note.RecoveryTold", progress),
        *last,
    ]
