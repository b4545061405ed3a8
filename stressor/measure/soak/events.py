"""Evaluate the events of a soak, and list them for its timeline.

Events on loaded nodes and on control-plane and etcd hosts decide the soak. A fault of another worker does not, but it
has a finding that counts in an assessment. Events on bystanders are context.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import EventKind, TimelineEvent
from stressor.base.common.text import format_name_list
from stressor.base.decoding import decode_record
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_time
from stressor.measure.soak import events_model as model
from stressor.measure.soak.events_model import Cause, CoverageGap, HostScope, Poll, PolledEvent
from stressor.measure.soak.events_signals import list_leader_changes, list_readiness_flaps
from stressor.measure.soak.kernel_limits import report_kernel_limits
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.base.host_memory import UNIDENTIFIED_OOM_KILL

MAX_TIMELINE_EVENTS, MAX_EVENTS_PER_FINDING = 100, 3
MAX_UNPOLLED_S = model.POLL_PERIOD_S + 60.0
"""The time before a stop that even healthy polling leaves uncovered: one period, and a poll in progress."""
_SUBJECTS = {model.API_POLL_TOPIC: "evictions and node conditions", model.HOST_POLL_TOPIC: "OOM kills and restarts"}

# Templates: the events are appended to the text.
_OUT_OF_MEMORY = Finding(
    Verdict.FAIL, "memory ran out", "hold less memory, or give the node more memory", code=Code.NODE_OUT_OF_MEMORY
)
_OTHER_PRESSURE = Finding(
    Verdict.FAIL, "disk space or PIDs ran out", "check the node with `kubectl describe node`", code="node-pressure"
)
_NOT_READY = Finding(
    Verdict.FAIL, "a node lost readiness", "read the kubelet's log for that time", code=Code.NODE_NOT_READY
)
_CONTROL_PLANE_KILL = Finding(
    Verdict.FAIL, "a control-plane process was killed", "raise its memory limit", code=Code.CONTROL_PLANE_OOM_KILL
)
_RESTART = Finding(
    Verdict.FAIL,
    "API servers were restarted",
    "to find the cause, run `kubectl logs --previous`",
    code=Code.APISERVER_RESTARTED,
)
_NODE_RESTART = Finding(
    Verdict.FAIL,
    "etcd, a kubelet, a container runtime, a scheduler or a controller manager was restarted",
    "to find the cause, read its log with `journalctl` on that node, or with `kubectl logs --previous`",
    code=Code.NODE_PROGRAM_RESTARTED,
)
_UNIDENTIFIED = Finding(
    Verdict.UNKNOWN, "OOM kills have an unknown cause", "run `journalctl -k` on the host", code=UNIDENTIFIED_OOM_KILL
)
_UNLOCATED = Finding(
    Verdict.UNKNOWN,
    "events may have been on a loaded or control-plane node",
    "find the node with `kubectl get pods -A -o wide`",
    code="soak-fault-on-unknown-node",
)
_UNLOADED = Finding(
    Verdict.UNKNOWN,
    "a worker without load had a fault, which this load need not have caused",
    "check the node with `kubectl describe node`, and read its kubelet's log for that time",
    code="soak-fault-on-unloaded-worker",
)
_OUTSIDE = Finding(
    Verdict.PASS, "events on bystanders and on removed workers do not count", code=Code.SOAK_EVENTS_CONTEXT
)
_UNRELATED = Finding(
    Verdict.PASS, "events that show no new fault of a node do not count", code=Code.SOAK_EVENTS_CONTEXT
)
_RULES = {
    Cause.MEMORY_EVICTION: (EventKind.EVICTION, _OUT_OF_MEMORY),
    Cause.PRESSURE_EVICTION: (EventKind.EVICTION, _OTHER_PRESSURE),
    Cause.OTHER_EVICTION: (EventKind.EVICTION, _UNRELATED),
    Cause.NODE_OOM_KILL: (EventKind.OOM_KILL, _OUT_OF_MEMORY),
    Cause.CONTROL_PLANE_OOM_KILL: (EventKind.OOM_KILL, _CONTROL_PLANE_KILL),
    Cause.LIMIT_OOM_KILL: (EventKind.OOM_KILL, _UNRELATED),
    Cause.UNIDENTIFIED_OOM_KILL: (EventKind.OOM_KILL, _UNIDENTIFIED),
    Cause.MEMORY_PRESSURE: (EventKind.NODE_CONDITION, _OUT_OF_MEMORY),
    Cause.OTHER_PRESSURE: (EventKind.NODE_CONDITION, _OTHER_PRESSURE),
    Cause.NOT_READY: (EventKind.NODE_CONDITION, _NOT_READY),
    Cause.EARLIER_CONDITION: (EventKind.NODE_CONDITION, _UNRELATED),
    Cause.API_SERVER_RESTART: (EventKind.RESTART, _RESTART),
    Cause.NODE_PROGRAM_RESTART: (EventKind.RESTART, _NODE_RESTART),
}
"""Each cause's kind, and its finding on a tested host."""


@dataclass(frozen=True, slots=True)
class SoakEvents:
    """`has_restart_evidence` is False where the API server is no process of its own, as on k3s."""

    timeline: tuple[TimelineEvent, ...]
    findings: tuple[Finding, ...]
    has_restart_evidence: bool

    @property
    def reasons(self) -> tuple[str, ...]:
        """Why the soak cannot pass."""
        doubts = (finding for finding in self.findings if finding.severity is Verdict.UNKNOWN)
        return tuple(finding.text for finding in doubts if finding.code != _UNLOADED.code)


def has_polls(step: StepEvidence) -> bool:
    """Return whether the run polled during the step. Older runs compared only its start and its end."""
    return bool(step.get_facts(model.HOSTS_TOPIC))


def is_unloaded_worker(step: StepEvidence, host: str) -> bool:
    """A host that the run did not record as unloaded counts (I11)."""
    unloaded = step.get_first_fact(model.HOSTS_TOPIC).get("unloaded")
    return isinstance(unloaded, list | tuple) and host in unloaded


def evaluate_events(phase: PhaseEvidence) -> SoakEvents:
    """Leader changes and readiness flaps are only listed here. Other checks report them."""
    timeline = list(list_readiness_flaps(phase))
    for gap in phase.silences:
        text = f"its guard was silent for {gap.length_s:.1f} s"
        timeline.append(
            TimelineEvent(phase.anchor_unix_s + gap.from_s, EventKind.SILENCE, gap.host, text, is_context=True)
        )
    findings: list[Finding] = []
    polls: list[Poll] = []
    for step in phase.steps:
        timeline += list_leader_changes(phase, step)
        timeline += list_leader_changes(phase, step, is_context=True)
        if has_polls(step):
            gaps: list[tuple[CoverageGap, Verdict]] = []
            for topic, subject in _SUBJECTS.items():
                topic_polls = list(_decode_polls(step, topic))
                if topic == model.HOST_POLL_TOPIC:
                    topic_polls = [_excuse_bystanders(poll, phase.context_hosts) for poll in topic_polls]
                gaps += _find_gaps(step, topic_polls, subject)
                polls += topic_polls
            findings += _report_gaps(gaps, phase.anchor_unix_s)
    for template, events in _group_events(polls, phase.anchor_unix_s).items():
        findings.append(replace(template, text=f"{template.text}: {_describe_events(events)}"))
        timeline += events
    findings += report_kernel_limits(phase.steps)
    shown = limit_timeline(timeline)
    omitted = len(timeline) - len(shown) + sum(poll.omitted for poll in polls)
    if omitted:
        text = f"the timeline shows {len(shown)} events and leaves out {omitted} more"
        findings.append(Finding(Verdict.PASS, text, code="soak-events-left-out"))
    return SoakEvents(shown, tuple(findings), any(poll.api_server_count for poll in polls))


def _decode_polls(step: StepEvidence, topic: str) -> Iterator[Poll]:
    previous_s = step.ordered_s
    for fact in step.facts:
        if fact.topic != topic:
            continue
        try:
            yield decode_record(Poll, fact.data)
        except ValueError:
            # Later polls do not repeat this one's events.
            gap = CoverageGap(_SUBJECTS[topic], "", previous_s, fact.at_s, "a journal record is unreadable")
            yield Poll(fact.at_s, lost=(gap,))
        previous_s = fact.at_s


def _excuse_bystanders(poll: Poll, hosts: frozenset[str]) -> Poll:
    """Make the events of these hosts context. A gap in their polls then hides nothing that counts."""
    events = [replace(event, scope=HostScope.OUTSIDE) if event.host in hosts else event for event in poll.events]
    lost = tuple(gap for gap in poll.lost if gap.host not in hosts)
    pending = tuple(gap for gap in poll.pending if gap.host not in hosts)
    return replace(poll, events=tuple(events), lost=lost, pending=pending)


def _group_events(polls: Sequence[Poll], anchor_unix_s: float) -> dict[Finding, list[TimelineEvent]]:
    """Group the events by the template of their finding, in time order."""
    events = [event for poll in polls for event in poll.events]
    groups = defaultdict(list)
    for event in sorted(events, key=lambda event: event.at_s):
        kind, template = _classify_event(event)
        is_context = template.severity is Verdict.PASS or template is _UNLOADED
        groups[template].append(TimelineEvent(anchor_unix_s + event.at_s, kind, event.host, event.text, is_context))
    return groups


def _classify_event(event: PolledEvent) -> tuple[EventKind, Finding]:
    kind, template = _RULES[event.cause]
    if event.scope is HostScope.OUTSIDE:
        return kind, _OUTSIDE
    if event.scope is HostScope.UNLOADED and template.severity is not Verdict.PASS:
        return kind, _UNLOADED
    if event.scope is HostScope.UNKNOWN and template.severity is Verdict.FAIL:
        return kind, _UNLOCATED
    return kind, template


def _describe_events(events: Sequence[TimelineEvent]) -> str:
    texts = []
    for event in events[:MAX_EVENTS_PER_FINDING]:
        texts.append(f"at {format_time(event.at_unix_s)} on {event.host or 'an unknown node'}, {event.text}")
    if len(events) > len(texts):
        texts.append(f"and at least {len(events) - len(texts)} more")
    return "; ".join(texts)


def limit_timeline(events: Sequence[TimelineEvent]) -> tuple[TimelineEvent, ...]:
    """Keep the first event of every kind, then those that count, then context."""
    first: dict[tuple[EventKind, bool], TimelineEvent] = {}
    counted, context = [], []
    for event in sorted(events, key=lambda event: event.at_unix_s):
        if (event.kind, event.is_context) not in first:
            first[event.kind, event.is_context] = event
        elif event.is_context:
            context.append(event)
        else:
            counted.append(event)
    shown = [*first.values(), *counted, *context][:MAX_TIMELINE_EVENTS]
    return tuple(sorted(shown, key=lambda event: event.at_unix_s))


def _find_gaps(step: StepEvidence, polls: Sequence[Poll], subject: str) -> Iterator[tuple[CoverageGap, Verdict]]:
    """Yield the loaded time that no poll covers. It is UNKNOWN (I4), except for the last moments before a stop."""
    if step.held is None:
        return
    for poll in polls:
        for gap in poll.lost:
            yield gap, Verdict.UNKNOWN
    last = polls[-1] if polls else Poll(step.ordered_s)
    end_s = step.held.to_s
    was_interrupted = step.stopped or not step.results
    since_last_poll = CoverageGap(subject, "", last.at_s, end_s, "the run ended before another poll finished")
    for gap in (*last.pending, since_last_poll):
        if gap.from_s >= end_s:
            continue
        is_note = was_interrupted and end_s - gap.from_s <= MAX_UNPOLLED_S
        yield replace(gap, to_s=end_s), Verdict.PASS if is_note else Verdict.UNKNOWN


def _report_gaps(gaps: Sequence[tuple[CoverageGap, Verdict]], anchor_unix_s: float) -> Iterator[Finding]:
    """Gaps with the same problem share a finding."""
    groups = defaultdict(list)
    for gap, severity in gaps:
        groups[severity, gap.problem].append(gap)
    for (severity, problem), group in groups.items():
        subject = ", ".join(dict.fromkeys(gap.subject for gap in group))
        if hosts := sorted({gap.host for gap in group if gap.host}):
            subject += f" on {format_name_list(hosts)}"
        start = format_time(anchor_unix_s + min(gap.from_s for gap in group))
        end = format_time(anchor_unix_s + max(gap.to_s for gap in group))
        text = f"{subject} are unknown from {start} to {end}: {problem}"
        if severity is Verdict.PASS:
            yield Finding(severity, text, code="soak-events-before-stop")
        else:
            advice = "run `stressor preflight` to check access to events and hosts"
            yield Finding(severity, text, advice, code=Code.SOAK_EVENTS_UNKNOWN)
