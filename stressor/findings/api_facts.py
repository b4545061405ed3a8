from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from stressor import wire
from stressor.core.api_answers import Latencies, Level, Served
from stressor.core.evidence import StepEvidence

TOPIC = "api_served"


@dataclass(frozen=True, slots=True)
class Account:
    """One server's statistics for a step. If `served` is None, `error` says why.

    `responses` counts what its clients received, by HTTP status. `inqueue` is the longest queue of each priority level
    over `polls` polls, or None if it was never read.
    """

    server: str
    served: Served | None
    why: str = ""
    answers: Mapping[str, int] | None = None
    inqueue: Mapping[str, int] | None = None
    looks: int = 0


def accounts(step: StepEvidence) -> Iterator[Account]:
    """Yield the statistics of each server. Missing or malformed facts are unknown."""
    found = {fact.data.get("server"): fact.data for fact in step.facts if fact.topic == TOPIC}
    for server in step.nodes:
        try:
            yield _account(server, found[server])
        except (AttributeError, KeyError, TypeError):
            yield Account(server, None, "its metrics were not read")


def _account(server: str, data: Mapping[str, Any]) -> Account:
    served, inqueue = data["served"], data["inqueue"]
    return Account(
        server,
        None if served is None else _served(served),
        data["why"],
        dict(data["answers"]),
        None if inqueue is None else dict(inqueue),
        data["looks"],
    )


def _served(data: Mapping[str, Any]) -> Served:
    verbs = {verb: wire.from_dict(Latencies, one) for verb, one in data["verbs"].items()}
    levels = data["levels"]
    return Served(verbs, data["refused"], None if levels is None else tuple(map(_level, levels)))


def _level(data: Mapping[str, Any]) -> Level:
    waits = data["waits"]
    latencies = None if waits is None else wire.from_dict(Latencies, waits)
    return Level(data["name"], latencies, data["rejected"])
