"""Parse a host's memory state, and decide from a step's facts whether a node ran out of memory."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.access.kube.evictions import EVICTED, is_memory_eviction
from stressor.base import wire
from stressor.base.common.codes import Code
from stressor.base.common.framing import ScriptFacts, build_script_query, parse_unsigned_int
from stressor.base.common.results import Finding
from stressor.base.model.outcomes import Termination, Verdict
from stressor.measure.workloads.base import kernel_log
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, get_number
from stressor.measure.workloads.base.kernel_log import OomLimit

UNIDENTIFIED_OOM_KILL = "oom-kill-unidentified"
SCRIPT_NAME = "memory"
_COUNTERS_SCRIPT = """\
grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/^/meminfo=/'
grep '^oom_kill ' /proc/vmstat </dev/null | sed 's/^/vmstat=/'
"""


@wire.names()
@dataclass(frozen=True, slots=True)
class HostMemory:
    """`oom_kills` counts OOM kills since boot (None: unknown). `killed` lists the latest: "own java[7]" hit its pod's
    or service's limit, and "node etcd[9]" the limit of the node or of all pods together."""

    total_bytes: int | None = None
    available_bytes: int | None = None
    oom_kills: int | None = None
    killed: tuple[str, ...] = ()


def parse_host_memory(facts: ScriptFacts) -> HostMemory:
    """Parse the script's facts."""
    sizes = dict(line.split()[:2] for line in facts.get_all("meminfo") if len(line.split()) == 3)
    return HostMemory(
        total_bytes=_parse_kib(sizes.get("MemTotal:")),
        available_bytes=_parse_kib(sizes.get("MemAvailable:")),
        oom_kills=parse_unsigned_int((facts.get_last("vmstat") or "").removeprefix("oom_kill ")),
        killed=tuple(_parse_oom_kills(facts.get_all(kernel_log.LOG_KEY))),
    )


MEMORY_QUERY = build_script_query(SCRIPT_NAME, _COUNTERS_SCRIPT + kernel_log.READ_LOG_SCRIPT, parse=parse_host_memory)


def _parse_kib(kib: str | None) -> int | None:
    value = parse_unsigned_int(kib or "")
    return None if value is None else value * 1024


def _parse_oom_kills(lines: Sequence[str]) -> Iterator[str]:
    """A kill whose limit the log does not show is left out, so that it counts as unidentified."""
    kills = [kill for kill in kernel_log.parse_kills(lines) if kill.limit is not None]
    killed_pids = {kill.pid for kill in kills}
    kills += [task for task in kernel_log.parse_chosen_tasks(lines) if task.pid not in killed_pids]
    for kill in kills:
        yield format_oom_victim(kill)


def format_oom_victim(kill: kernel_log.LoggedKill) -> str:
    """Return an item of `HostMemory.killed`. This is a format, not a message: released journals hold it."""
    return f"{kill.limit} {kill.victim}"


def parse_oom_victim(victim: str) -> tuple[OomLimit | None, str]:
    """Return the limit and the process in a result of `format_oom_victim`. The limit is None if it is unknown."""
    limit, _, process = victim.partition(" ")
    if limit not in tuple(OomLimit):
        return None, victim
    return OomLimit(limit), process


# Fact topics: "node" is one node at one moment, from the API or the host; "events" are those since the step began;
# "setup" is a node's eviction settings; "load" is the amount to hold. Anything absent is unknown.

NODE_TOPIC, EVENTS_TOPIC, SETUP_TOPIC, LOAD_TOPIC = "node", "events", "setup", "load"
OOM_EVENT_REASONS = frozenset({"SystemOOM", "OOMKilling"})
"""Node events for an OOM kill, from the kubelet and from node-problem-detector."""


class CollectionPoint(StrEnum):
    """When facts are collected. HELD is the middle of the load."""

    BEFORE = "before"
    HELD = "held"
    AFTER = "after"


def get_node_state(step: StepEvidence, node: str, when: CollectionPoint) -> Mapping[str, object]:
    """Merge all facts about a node at one point. Answers for BEFORE that arrived under load are ignored."""
    state: dict[str, object] = {}
    for fact in step.facts:
        late = when is CollectionPoint.BEFORE and step.held is not None and fact.at_s > step.held.from_s
        if (fact.topic, fact.data.get("node"), fact.data.get("when")) == (NODE_TOPIC, node, when):
            present = {key: value for key, value in fact.data.items() if value is not None}
            state |= {} if late else present
    return state


def get_requested_bytes(step: StepEvidence) -> float | None:
    """Return the amount that each node's load was to hold."""
    return get_number(step.get_first_fact(LOAD_TOPIC), "held_bytes")


def describe_memory_exhaustion(step: StepEvidence) -> tuple[str, ...]:
    """Return the evidence, if any, that a node ran out of memory. Victims come first: the summary shows one item."""
    evidence = [*_describe_oom_kills(step), *(text for _, text in _iter_oom_events(step))]
    for result in step.results:
        # An OOM kill of the load may have come from its own limit. The kernel log decides that.
        if result.termination is Termination.MEMORY_EVICTION:
            evidence.append(f"the load on {result.node} was evicted because the node was low on memory")
    return tuple(dict.fromkeys((*evidence, *_check_node_states(step))))


def describe_missing_memory_facts(step: StepEvidence) -> Iterator[str]:
    """Yield what is unknown about the step's nodes and the cluster's evictions."""
    for node in step.nodes:
        after = get_node_state(step, node, CollectionPoint.AFTER)
        if count_oom_kills(step, node) is None:
            problem = after.get("problem") or get_node_state(step, node, CollectionPoint.BEFORE).get("problem")
            yield f"OOM kills on {node} are unknown: {problem or 'the query timed out'}"
        if "memory_pressure" not in after:
            yield f"whether {node} was under MemoryPressure is unknown"
    if count_evictions(step) is None:
        problems = (data.get("problem") for data in step.get_facts(EVENTS_TOPIC))
        yield f"evictions are unknown: {next(filter(None, problems), 'events were not queried')}"


def count_oom_kills(step: StepEvidence, node: str) -> int | None:
    """Return the number of OOM kills on the node during the step, at any limit."""
    before = get_number(get_node_state(step, node, CollectionPoint.BEFORE), "oom_kills")
    after = get_number(get_node_state(step, node, CollectionPoint.AFTER), "oom_kills")
    # The counter starts at boot, so a decrease means a reboot.
    return None if before is None or after is None or after < before else int(after - before)


def list_oom_victims(step: StepEvidence, node: str) -> tuple[str, ...]:
    """Return the processes OOM-killed during the step that are still in the kernel log."""
    before, after = (_get_victims(step, node, when) for when in (CollectionPoint.BEFORE, CollectionPoint.AFTER))
    return tuple(victim for victim in after if victim not in before)


def _get_victims(step: StepEvidence, node: str, when: CollectionPoint) -> tuple[str, ...]:
    victims = get_node_state(step, node, when).get("killed")
    return tuple(map(str, victims)) if isinstance(victims, list | tuple) else ()


def count_evictions(step: StepEvidence) -> int | None:
    """Return the number of pods evicted for memory in the whole cluster, or None if unknown."""
    event_lists = [data.get("found") for data in step.get_facts(EVENTS_TOPIC)]
    if not any(isinstance(events, list | tuple) for events in event_lists):
        return None
    return sum(reason == EVICTED for reason, _ in _iter_oom_events(step))


def _list_observed_nodes(step: StepEvidence) -> list[str]:
    return list(dict.fromkeys(str(data.get("node")) for data in step.get_facts(NODE_TOPIC)))


def _check_node_states(step: StepEvidence) -> Iterator[str]:
    for name in _list_observed_nodes(step):
        before = get_node_state(step, name, CollectionPoint.BEFORE)
        later = [get_node_state(step, name, when) for when in (CollectionPoint.HELD, CollectionPoint.AFTER)]
        under_pressure = any(state.get("memory_pressure") is True for state in later)
        if under_pressure and before.get("memory_pressure") is not True:
            yield f"{name} came under MemoryPressure"
        yield from _check_readiness(name, before, later)


def _describe_oom_kills(step: StepEvidence) -> Iterator[str]:
    for name in _list_observed_nodes(step):
        for victim in list_oom_victims(step, name):
            limit, process = parse_oom_victim(victim)
            if limit is OomLimit.NODE:
                yield f"{name}: out of memory: the kernel killed {process}"


def describe_unready_nodes(step: StepEvidence) -> Iterator[str]:
    """Yield the part of `describe_memory_exhaustion` that may have another cause than memory."""
    for name in _list_observed_nodes(step):
        before, *later = (get_node_state(step, name, when) for when in CollectionPoint)
        yield from _check_readiness(name, before, later)


def _check_readiness(name: str, before: Mapping[str, object], later: Iterable[Mapping[str, object]]) -> Iterator[str]:
    if any(state.get("ready") is False for state in later) and before.get("ready") is True:
        yield f"{name} is no longer ready"


def _iter_oom_events(step: StepEvidence) -> Iterator[tuple[str, str]]:
    """Yield (reason, text) for each new out-of-memory event."""
    for events in (data.get("found") for data in step.get_facts(EVENTS_TOPIC)):
        for event in events if isinstance(events, list | tuple) else ():
            if not isinstance(event, Mapping):
                continue
            reason, message = str(event.get("reason")), str(event.get("message"))
            if reason in OOM_EVENT_REASONS or is_memory_eviction(reason, message):
                yield reason, f"{event.get('name')}: {reason}: {message}"


def find_oom_uncertainties(step: StepEvidence) -> Iterator[str]:
    """Yield why it is unknown whether anything was OOM-killed or evicted."""
    yield from describe_missing_memory_facts(step)
    for node in step.nodes:
        yield from describe_unidentified_kills(step, node)


def describe_unidentified_kills(step: StepEvidence, node: str) -> Iterator[str]:
    unidentified = (count_oom_kills(step, node) or 0) - len(list_oom_victims(step, node))
    if unidentified > 0:
        yield f"{node}: the kernel OOM-killed {unidentified} unidentified processes"


def report_node_failures(phase: PhaseEvidence) -> Iterator[Finding]:
    for step in phase.steps:
        unready = set(describe_unready_nodes(step))
        for reason in describe_memory_exhaustion(step):
            if reason in unready:
                advice, code = "read the kubelet's log to find the cause", Code.NODE_NOT_READY
            else:
                advice, code = "schedule less on this node, or give it more memory", Code.NODE_OUT_OF_MEMORY
            yield Finding(Verdict.FAIL, f"step {step.index}: {reason}", advice, code=code)
