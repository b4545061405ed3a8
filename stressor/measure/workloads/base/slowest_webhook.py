"""The journal's record of each API server's slowest admission webhook, one for each scrape during a capacity search."""

from dataclasses import dataclass

from stressor.base import wire
from stressor.measure.workloads.base.analysis import PhaseEvidence

SLOWEST_WEBHOOK_TOPIC = "slowest_webhook"


@wire.names()
@dataclass(frozen=True, slots=True)
class SlowestWebhook:
    """`mean_s` is the mean time of its calls since the scrape before `at_s`. `name` is empty if none was called."""

    server: str
    at_s: float
    name: str
    mean_s: float


def list_slowest_webhooks(phase: PhaseEvidence) -> list[SlowestWebhook]:
    """Return the records in time order. A damaged one is left out, so it names no webhook."""
    records = []
    for step in phase.steps:
        records += step.decode_facts(SLOWEST_WEBHOOK_TOPIC, SlowestWebhook)
    return sorted(records, key=lambda record: record.at_s)
