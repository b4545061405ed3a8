"""Rerun the phases with a suspected regression immediately, while the cluster is unchanged.

A rerun shares the conditions of its night, such as a neighbour's backup or a failing disk. So it cannot confirm a
change, and is not a separate data point (Hurlbert, "Pseudoreplication and the design of ecological field experiments",
1984). It can refute one: a lasting change would still be there an hour later.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path

import click
import yaml
from click.core import ParameterSource

from stressor.access.config.yaml_loader import read_yaml
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.ci import detect_ci_job
from stressor.base.common.fs import open_private
from stressor.base.common.process import print_stderr
from stressor.base.common.units import parse_duration
from stressor.base.errors import COMPLETED_CODES, NOT_STARTED_CODES, ConfigError, StressorError
from stressor.base.stats.changepoint import ChangeStatus
from stressor.load.plan.includes import expand_includes
from stressor.load.plan.overrides import NO_OVERRIDES, SuiteOverrides, apply_overrides, parse_overrides
from stressor.load.plan.plan_file import is_plan_file
from stressor.load.plan.soak_options import list_soak_settings
from stressor.load.plan.suites import format_phase_file_argument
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


_NOT_INHERITED = frozenset(
    {"phasefile", "phases", "max_duration", "resume", "reason", "output", "requirements_file"}
    | {"soak_for", "stages", "churn", "overrides"}
)
"""Parameters of `run` that the rerun does not inherit. Its phase file has --for, --stages, --churn and --set."""


@dataclass(frozen=True, slots=True)
class RerunOptions:
    """How to rerun phases of `phasefile`. Their load must end `within` this time in the worst case."""

    phasefile: Path
    run_args: tuple[str, ...]
    within: str
    overrides: SuiteOverrides = NO_OVERRIDES


def parse_rerun_options(run_args: Sequence[str], within: str) -> RerunOptions | None:
    """Return None if `run_args` name no file; `run` reports that.

    Raises ConfigError for an invalid duration, and for a plan file, which is approved as a whole.
    """
    try:
        parse_duration(within)
    except ValueError as error:
        raise ConfigError((f"{RERUN_OPTION}: {error}",)) from error
    context = parse_run_args(run_args)
    path = context.params.get("phasefile")
    if not isinstance(path, Path):
        return None
    if is_plan_file(path):
        raise ConfigError((f"{path}: {RERUN_OPTION} needs a phase file: a plan is run as a whole",))
    soak_settings = list_soak_settings(context.params.get("churn"), context.params.get("stages"), path)
    settings = (*(context.params.get("overrides") or ()), *soak_settings)
    overrides = parse_overrides(context.params.get("soak_for"), settings)
    return RerunOptions(path, tuple(_list_inherited_args(context)), within, overrides)


def parse_run_args(run_args: Sequence[str]) -> click.Context:
    """Parse the arguments as `stressor run` does, but ignore errors: the child reports them."""
    # Imported lazily: it is slow, and most nightly runs have no rerun.
    from stressor.load.run.cli import run

    return run.make_context("run", list(run_args), resilient_parsing=True)


def add_default_suite(run_args: Sequence[str]) -> tuple[str, ...]:
    """Put DEFAULT_SUITE first, unless the arguments name a suite or a file."""
    if run_args and not run_args[0].startswith("-"):
        return tuple(run_args)
    context = parse_run_args(run_args)
    # The context has no value for a file that does not exist, and a mistyped name must not start other load.
    values, _, _ = context.command.make_parser(context).parse_args(list(run_args))
    return tuple(run_args) if isinstance(values.get("phasefile"), str) else (DEFAULT_SUITE, *run_args)


def list_plan_args(run_args: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments with which `plan` and `preflight` see the same phases and cluster as the run."""
    params = parse_run_args(run_args).params
    path = params.get("phasefile")
    options = [(f"--{name}", params[name]) for name in ("inventory", "image", "phases", "stages") if params.get(name)]
    if params.get("soak_for"):
        options.append(("--for", params["soak_for"]))
    if params.get("churn") is not None:
        options.append(("--churn", str(params["churn"])))
    if params.get("tolerate_silence"):
        options.append(("--tolerate-silence", params["tolerate_silence"]))
    options += [("--set", text) for text in params.get("overrides") or ()]
    options += [("--levels-from", run) for run in params.get("levels_from") or ()]
    options += [("--exclude-node", name) for name in params.get("exclude_nodes") or ()]
    return (*([format_phase_file_argument(path)] if isinstance(path, Path) else ()), *chain.from_iterable(options))


def list_pinning_args(overrides: SuiteOverrides, phase_names: Collection[str]) -> Iterator[str]:
    """Repeat each --set of a parameter. --levels-from would replace a value that is only in the rerun's phase file."""
    for override in overrides.values:
        if override.phase in phase_names and override.is_param:
            yield from ("--set", override.text)


def _list_inherited_args(context: click.Context) -> Iterator[str]:
    for parameter in context.command.params:
        name = str(parameter.name)
        source = context.get_parameter_source(name)
        if source is ParameterSource.COMMANDLINE and name not in _NOT_INHERITED:
            value = context.params[name]
            if isinstance(parameter, click.Option) and parameter.is_flag:
                yield parameter.opts[0]
                continue
            for item in value if parameter.multiple else (value,):
                yield from (parameter.opts[0], str(item))


@contextmanager
def rerun_suspects(
    nightly: NightlyResult,
    options: RerunOptions | None,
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
        phases = {suspect.phase for suspect in suspected}
        text = build_rerun_phase_file(options.phasefile, phases, options.overrides)
        with open(path, "w", encoding="utf-8", opener=open_private) as file:
            file.write(text)
    except (StressorError, OSError) as error:
        print_stderr(f"WARNING  rerun skipped: {error}")
        yield nightly
        return
    rerun_args = ("--max-duration", options.within, "--reason", f"rerun of suspected phases of {nightly.run_id}")
    silence = ExitStack()
    silence.enter_context(silence_alerts())
    argv = build_run_command((str(path), *options.run_args, *list_pinning_args(options.overrides, phases), *rerun_args))
    with supervise_run(argv, {**env, FOLLOWS_VARIABLE: nightly.run_id}) as outcome:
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
