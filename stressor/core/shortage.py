"""Fact topics: "node" is one node at one moment, from the API or the host; "events" are those since the step began;
"setup" is a node's eviction settings; "load" is the amount to hold. Anything absent is unknown."""

from collections.abc import Iterator, Mapping
from enum import StrEnum

from stressor.core.evidence import StepEvidence

NODE, EVENTS, SETUP, LOAD = "node", "events", "setup", "load"
OUT_OF_MEMORY = frozenset({"SystemOOM", "OOMKilling"})
"""Node events for an OOM kill, from the kubelet and from node-problem-detector."""
EVICTED = "Evicted"


class When(StrEnum):
    """When facts are collected. HELD is the middle of the load."""

    BEFORE = "before"
    HELD = "held"
    AFTER = "after"


def told(step: StepEvidence, node: str, when: When) -> Mapping[str, object]:
    """Merge all facts about a node at one point. Answers for BEFORE that arrived under load are ignored."""
    found: dict[str, object] = {}
    for fact in step.facts:
        late = when is When.BEFORE and step.held is not None and fact.at_s > step.held.from_s
        if (fact.topic, fact.data.get("node"), fact.data.get("when")) == (NODE, node, when):
            known = {key: value for key, value in fact.data.items() if value is not None}
            found |= {} if late else known
    return found


def asked_bytes(step: StepEvidence) -> float | None:
    """Return the amount that each node's load was to hold."""
    found = (number(fact.data, "held_bytes") for fact in step.facts if fact.topic == LOAD)
    return next(found, None)


def ran_out(step: StepEvidence) -> tuple[str, ...]:
    """Return the evidence, if any, that a node ran out of memory."""
    ends = (why for result in step.results for why in result.problems)
    evicted = (why for why in ends if EVICTED in why and "memory" in why)
    found = (*_nodes(step), *(text for _, text in _events(step)), *evicted)
    return tuple(dict.fromkeys(found))


def doubts(step: StepEvidence) -> tuple[str, ...]:
    """Return what is unknown about the step's nodes and the cluster's evictions."""
    return tuple(_doubts(step))


def kills(step: StepEvidence, node: str) -> int | None:
    """Return the number of OOM kills on the node during the step, at any limit."""
    before = number(told(step, node, When.BEFORE), "oom_kills")
    after = number(told(step, node, When.AFTER), "oom_kills")
    # The counter starts at boot, so a decrease means a reboot.
    return None if before is None or after is None or after < before else int(after - before)


def killed(step: StepEvidence, node: str) -> tuple[str, ...]:
    """Return the processes OOM-killed during the step that are still in the kernel log."""
    before = texts(told(step, node, When.BEFORE), "killed")
    return tuple(one for one in texts(told(step, node, When.AFTER), "killed") if one not in before)


def evictions(step: StepEvidence) -> int | None:
    """Return the number of pods evicted for memory in the whole cluster, or None if unknown."""
    found = [fact.data.get("found") for fact in step.facts if fact.topic == EVENTS]
    if not any(isinstance(one, list | tuple) for one in found):
        return None
    return sum(reason == EVICTED for reason, _ in _events(step))


def number(data: Mapping[str, object], key: str) -> float | None:
    value = data.get(key)
    return value if isinstance(value, int | float) and not isinstance(value, bool) else None


def texts(data: Mapping[str, object], key: str) -> tuple[str, ...]:
    value = data.get(key)
    return tuple(map(str, value)) if isinstance(value, list | tuple) else ()


def _nodes(step: StepEvidence) -> Iterator[str]:
    names = (fact.data.get("node") for fact in step.facts if fact.topic == NODE)
    for name in dict.fromkeys(map(str, names)):
        before = told(step, name, When.BEFORE)
        later = [told(step, name, when) for when in (When.HELD, When.AFTER)]
        pressed = any(one.get("memory_pressure") is True for one in later)
        if pressed and before.get("memory_pressure") is not True:
            yield f"{name} came under MemoryPressure"
        if any(one.get("ready") is False for one in later) and before.get("ready") is True:
            yield f"{name} is no longer ready"
        for victim in killed(step, name):
            if victim.startswith("node "):
                yield f"{name}: out of memory: the kernel killed {victim.removeprefix('node ')}"


def _events(step: StepEvidence) -> Iterator[tuple[str, str]]:
    """Yield (reason, text) for each new out-of-memory event."""
    for fact in step.facts:
        found = fact.data.get("found") if fact.topic == EVENTS else None
        for event in found if isinstance(found, list | tuple) else ():
            if not isinstance(event, Mapping):
                continue
            reason, said = str(event.get("reason")), str(event.get("message"))
            if reason in OUT_OF_MEMORY or (reason == EVICTED and "memory" in said):
                yield reason, f"{event.get('name')}: {reason}: {said}"


def _doubts(step: StepEvidence) -> Iterator[str]:
    for node in step.nodes:
        after = told(step, node, When.AFTER)
        if kills(step, node) is None:
            why = after.get("problem") or told(step, node, When.BEFORE).get("problem")
            yield f"OOM kills on {node} are unknown: {why or 'the query timed out'}"
        if "memory_pressure" not in after:
            yield f"whether {node} was under MemoryPressure is unknown"
    if evictions(step) is None:
        problems = (fact.data.get("problem") for fact in step.facts if fact.topic == EVENTS)
        yield f"evictions are unknown: {next(filter(None, problems), 'events were not queried')}"
