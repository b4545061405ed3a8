"""Rerun the phases with a suspected regression immediately, while the cluster is unchanged.

A rerun shares the conditions of its night, such as a neighbour's backup or a failing disk. So it cannot confirm a
change, and is not a separate data point (Hurlbert, "Pseudoreplication and the design of ecological field experiments",
1984). It can refute one: a lasting change would still be there an hour later.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import yaml

from stressor.access.config.yaml_loader import read_yaml
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.fs import open_private
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, ConfigError, StressorError
from stressor.base.stats.changepoint import ChangeStatus
from stressor.load.plan.includes import expand_includes
from stressor.load.plan.overrides import NO_OVERRIDES, SuiteOverrides, apply_overrides, parse_overrides
from stressor.load.plan.plan_file import is_plan_file
from stressor.load.plan.soak_options import list_soak_settings
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.run.child_process import ChildRunResult, build_run_command, preserve_exit_code, supervise_run
from stressor.load.run.follow_up import FOLLOWS_VARIABLE, load_reservation
from stressor.track.history.model import StoredRun
from stressor.track.history.service import load_run_from_journal
from stressor.track.history.store import HistoryStore, open_store
from stressor.track.nightly.options import DEFAULT_SUITE, RERUN_OPTION
from stressor.track.nightly.result import NightlyResult, RerunCheck, RerunOutcome
from stressor.track.regression.compare import compare_runs
from stressor.track.regression.judge import Judgement, Outcome
from stressor.track.regression.overrides import DEFAULT_RULES, RuleOverrides
from stressor.track.regression.stored import RERUN_SUITE_SUFFIX

_MAX_SUITE_NAME_CHARS = 40
"""As in `config.schema`."""
_RERUN_OUTCOMES = {Outcome.WORSE: RerunOutcome.REPRODUCED, Outcome.NOT_WORSE: RerunOutcome.REFUTED}


class _NoAliasDumper(yaml.SafeDumper):
    """Phase files do not allow YAML aliases."""

    def ignore_aliases(self, data: object) -> bool:
        return True


def build_rerun_phase_file(path: Path, phase_names: Collection[str], overrides: SuiteOverrides = NO_OVERRIDES) -> str:
    """Return the phase file with only `phase_names`, under the rerun suite's name.

    Dependencies are dropped: the first run met them. Raises ConfigError if no phase exists, or one cannot run alone.
    """
    data = apply_overrides(expand_includes(read_yaml(path)), overrides).data
    items = data.get("phases") if isinstance(data, dict) else None
    phases = []
    for item in items if isinstance(items, list) else ():
        if not isinstance(item, dict) or item.get("name") not in phase_names:
            continue
        # Without its sources, a stage would be a share of the whole node, and more load than in the first run.
        if item.get("stages") and item.get("stands_on"):
            raise ConfigError((f"{path}: the stages of {item['name']} cannot run without its `stands_on` phases",))
        phases.append({key: value for key, value in item.items() if key not in ("needs", "stands_on")})
    if not isinstance(data, dict) or not phases:
        raise ConfigError((f"{path}: no longer has the phase {' or '.join(phase_names)}",))
    suite = str(data.get("suite"))[: _MAX_SUITE_NAME_CHARS - len(RERUN_SUITE_SUFFIX)] + RERUN_SUITE_SUFFIX
    document = {**data, "suite": suite, "phases": phases}
    return yaml.dump(document, Dumper=_NoAliasDumper, sort_keys=False, allow_unicode=True)


def check_rerun_possible(options: RunOptions) -> bool:
    """Return False without --confirm-within, or if the phase file is missing, which `run` reports.

    Raises ConfigError for an invalid setting, and for a plan file, which is approved as a whole.
    """
    path = resolve_phase_file(options.phasefile or DEFAULT_SUITE)
    if options.confirm_within is None or not path.is_file():
        return False
    if is_plan_file(path):
        raise ConfigError((f"{path}: {RERUN_OPTION} needs a phase file: a plan is run as a whole",))
    _parse_suite_overrides(options, path)
    return True


def _parse_suite_overrides(options: RunOptions, path: Path) -> SuiteOverrides:
    soak_settings = list_soak_settings(options.churn, options.stages, path)
    return parse_overrides(options.soak_for, (*options.overrides, *soak_settings))


def prepare_rerun(options: RunOptions, run: str, phase_names: Collection[str], path: Path) -> RunOptions:
    """Write the rerun's phase file to `path`, and return the options that run it. Raises ConfigError or OSError."""
    source = resolve_phase_file(options.phasefile or DEFAULT_SUITE)
    overrides = _parse_suite_overrides(options, source)
    text = build_rerun_phase_file(source, phase_names, overrides)
    with open(path, "w", encoding="utf-8", opener=open_private) as file:
        file.write(text)
    # The file has --for, --stages, --churn and --set. But --levels-from would replace a parameter that is only there.
    pinned = tuple(item.text for item in overrides.values if item.phase in phase_names and item.is_param)
    return replace(
        options,
        phasefile=str(path),
        phases=None,
        soak_for=None,
        stages=None,
        churn=None,
        overrides=pinned,
        resume=None,
        max_duration=options.confirm_within,
        reason=f"rerun of suspected phases of {run}",
    )


@contextmanager
def rerun_suspects(
    nightly: NightlyResult,
    options: RunOptions | None,
    location: str,
    env: Mapping[str, str],
    silence_alerts: Callable[[], AbstractContextManager[None]],
    query_metrics: Callable[[ChildRunResult], object] = lambda _outcome: None,
    rules: RuleOverrides = DEFAULT_RULES,
) -> Iterator[NightlyResult]:
    """Yield the result, extended by a rerun if the run completed and has suspected regressions.

    However the block ends, the exit code of a stopped rerun reaches the caller.
    """
    suspected = nightly.history.list_regressions(ChangeStatus.SUSPECT)
    if options is None or nightly.run_exit_code not in COMPLETED_CODES or not suspected:
        yield nightly
        return
    path = get_journal_path(get_state_dir(env), nightly.run_id).with_name("again.yaml")
    try:
        rerun_options = prepare_rerun(options, nightly.run_id, {suspect.phase for suspect in suspected}, path)
    except (StressorError, OSError) as error:
        print_stderr(f"WARNING  rerun skipped: {error}")
        yield nightly
        return
    silence = ExitStack()
    silence.enter_context(silence_alerts())
    with supervise_run(build_run_command(rerun_options), {**env, FOLLOWS_VARIABLE: nightly.run_id}) as outcome:
        stopped = replace(nightly, rerun=NightlyResult(outcome.exit_code, outcome.took_s)).combined_run_code
        with preserve_exit_code(stopped), silence:
            query_metrics(outcome)
            yield add_rerun_result(nightly, outcome, location, env, rules)


def release_unused_reservation(nightly: NightlyResult) -> None:
    """Remove the rerun's reservation from the hosts, if the run left one and no rerun has used it."""
    has_rerun_started = nightly.rerun is not None and nightly.rerun.run_exit_code not in NOT_STARTED_CODES
    if nightly.run_id and nightly.run_exit_code in COMPLETED_CODES and not has_rerun_started:
        # Without the lifeline file the reservation stays, which is harmless.
        with suppress(ConfigError):
            load_reservation(nightly.run_id).release()


def build_run_result(outcome: ChildRunResult) -> NightlyResult:
    """Return the result of a run that is not stored or evaluated yet."""
    return NightlyResult(
        outcome.exit_code, outcome.took_s, outcome.run, refusal_code=outcome.refusal_code, report=outcome.report
    )


def add_rerun_result(
    nightly: NightlyResult, outcome: ChildRunResult, location: str, env: Mapping[str, str], rules: RuleOverrides
) -> NightlyResult:
    """Store the rerun under its own suite name, and judge it in place of the first run."""
    rerun, checks = build_run_result(outcome), check_suspects(nightly, None, None, rules)
    if outcome.exit_code in COMPLETED_CODES and outcome.run:
        try:
            stored_run = load_run_from_journal(get_journal_path(get_state_dir(env), outcome.run))
            rerun = replace(rerun, run=stored_run)
            with open_store(location) as store:
                checks = check_suspects(nightly, store, stored_run, rules)
                store.save_run(stored_run, detect_ci_job(env))
        except (StressorError, OSError) as error:
            rerun = replace(rerun, problem=f"not stored: {error}")
    return replace(nightly, rerun=rerun, rerun_checks=checks)


def check_suspects(
    nightly: NightlyResult, store: HistoryStore | None, rerun: StoredRun | None, rules: RuleOverrides
) -> dict[str, RerunCheck]:
    """Return what the rerun shows for each suspected metric."""
    checks = {}
    for suspect in nightly.history.list_regressions(ChangeStatus.SUSPECT):
        results = compare_runs(store, nightly.history.runs[suspect.last_before], rerun, rules).phases if rerun else ()
        # A lighter load or a larger node can hide a regression, so a rerun across a break shows nothing (I12).
        alike = [phase for phase in results if phase.run.phase.phase == suspect.phase and not phase.series_break]
        judgements = [item for phase in alike for item in phase.judgements]
        for name, first in suspect.metrics.items():
            checks[name] = _build_check(next((item for item in judgements if item.key == first.key), None))
    return checks


def _build_check(judgement: Judgement | None) -> RerunCheck:
    if judgement is None:
        return RerunCheck(None, RerunOutcome.UNKNOWN)
    other_outcome = RerunOutcome.UNKNOWN if judgement.value is None else RerunOutcome.INCONCLUSIVE
    return RerunCheck(judgement.value, _RERUN_OUTCOMES.get(judgement.outcome, other_outcome))
