from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from stressor import wire
from stressor.core.api_answers import PriorityLevelStats, RequestLatencies, ServedRequests
from stressor.core.evidence import StepEvidence

API_SERVED_TOPIC = "api_served"


@dataclass(frozen=True, slots=True)
class ApiServerStats:
    """One server's statistics for a step. If `served` is None, `error` says why.

    `responses` counts what its clients received, by HTTP status. `inqueue` is the longest queue of each priority level
    over `polls` polls, or None if it was never read.
    """

    server: str
    served: ServedRequests | None
    error: str = ""
    responses: Mapping[str, int] | None = None
    inqueue: Mapping[str, int] | None = None
    polls: int = 0


def read_server_stats(step: StepEvidence) -> Iterator[ApiServerStats]:
    """Yield the statistics of each server. Missing or malformed facts are unknown."""
    by_server = {fact.data.get("server"): fact.data for fact in step.facts if fact.topic == API_SERVED_TOPIC}
    for server in step.nodes:
        try:
            yield _parse_server_stats(server, by_server[server])
        except (AttributeError, KeyError, TypeError):
            yield ApiServerStats(server, None, "its metrics were not read")


def _parse_server_stats(server: str, data: Mapping[str, Any]) -> ApiServerStats:
    served, inqueue = data["served"], data["inqueue"]
    return ApiServerStats(
        server,
        None if served is None else _parse_served(served),
        data["why"],
        dict(data["answers"]),
        None if inqueue is None else dict(inqueue),
        data["looks"],
    )


def _parse_served(data: Mapping[str, Any]) -> ServedRequests:
    verbs = {verb: wire.from_dict(RequestLatencies, latencies) for verb, latencies in data["verbs"].items()}
    levels = data["levels"]
    return ServedRequests(verbs, data["refused"], None if levels is None else tuple(map(_parse_priority_level, levels)))


def _parse_priority_level(data: Mapping[str, Any]) -> PriorityLevelStats:
    waits = data["waits"]
    latencies = None if waits is None else wire.from_dict(RequestLatencies, waits)
    return PriorityLevelStats(data["name"], latencies, data["rejected"])
