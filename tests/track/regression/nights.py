"""Build nights without noise, and judge them as `nightly` and `compare` do."""

from dataclasses import replace

from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.track.regression.compare import compare_runs
from stressor.track.regression.compare_render import render_comparison
from stressor.track.regression.judge import Outcome
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.render import EXIT_CODES
from stressor.track.regression.series import list_phase_runs
from stressor.track.regression.stored import open_judge
from stressor.track.regression.tracking import replay_history
from stressor.track.regression.verdict import conclude_night
from stressor.track.regression.verdict_render import render_text
from tests.support.simulated_nights import VARIATIONS, build_night, scale_values
from tests.support.stored_runs import build_run

LEVELS = {name: variation.level for name, variation in VARIATIONS.items()}
KUBELET_CPU, RUNTIME_CPU = "pod-fill/kubelet_cpu_per_start_s", "pod-fill/runtime_cpu_per_start_s"
MEMORY = "pod-fill/kubelet_memory_bytes"
HEALTHY = build_night(0, LEVELS)


def scale_night(factors):
    return build_night(0, scale_values(LEVELS, factors))


def change_phase(run, name, **fields):
    return replace(run, phases=tuple(replace(item, **fields) if item.phase == name else item for item in run.phases))


def build_snapshot(cores_by_node):
    return tuple(
        SettingsGroup(ConfigTopic.NODE, (node,), (("allocatable cpu", cores), ("allocatable memory", "8GiB")))
        for node, cores in cores_by_node.items()
    )


def number_runs(nights):
    """Name them r0, r1 and so on, a day apart."""
    return [replace(run, run=f"r{day}", started_unix_s=build_run(day).started_unix_s) for day, run in enumerate(nights)]


def save_runs(store, nights):
    runs = number_runs(nights)
    for run in runs:
        store.save_run(run)
    return runs


def judge_nights(nights, acks=()):
    """Return each night's verdict, without a database."""
    runs, verdicts, previous = number_runs(nights), [], None
    with open_judge(None, runs[0], DEFAULT_RULES) as judge:
        for night in replay_history(judge, list_phase_runs(runs)):
            verdicts.append(conclude_night(runs[: night.position + 1], previous, night, acks))
            previous = night
    return verdicts


def list_exit_codes(nights, acks=()):
    return [EXIT_CODES[verdict.verdict] for verdict in judge_nights(nights, acks)]


def list_updates(nights, acks=()):
    """Return the night and the status of each message."""
    return [
        (day, "expired" if update.ack else update.status)
        for day, verdict in enumerate(judge_nights(nights, acks))
        for update in verdict.updates
    ]


def render_last_night(nights):
    return " ".join(render_text(judge_nights(nights)[-1]).split())


def compare_nights(*nights, store=None):
    """Compare the last two. The others are their history in `store`."""
    *_, before, after = save_runs(store, nights) if store else number_runs(nights)
    return compare_runs(store, before, after)


def get_exit_code(*nights, store=None):
    return compare_nights(*nights, store=store).get_exit_code(fail_if_worse=True)


def render_compared(*nights, store=None):
    return " ".join(" ".join(render_comparison(compare_nights(*nights, store=store))).split())


def list_worse(result):
    """Return the names of the worse values of a verdict or a comparison."""
    return [phase.format_name(item) for phase in result.phases for item in phase.select(Outcome.WORSE)]
