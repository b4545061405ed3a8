"""The commands that an assessment advises. Each keeps the options that the verdict rests on."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.base.common.run_options import RunOptions, parse_command_line
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.model import ASSESS_COMMAND
from stressor.measure.report.results.assessment.observations import Observation

_KEPT_OPTIONS = ("config", "inventory", "image", "pull_secret", "requirements_file", "accept", "accept_unknown_storage")


@dataclass(frozen=True, slots=True)
class Commands:
    """`reports` are sorted newest first. Every command gets those of the `options` that the verdict rests on."""

    reports: Sequence[RunReport]
    options: RunOptions

    @classmethod
    def from_runs(cls, reports: Sequence[RunReport], requirements_file: str) -> Commands:
        """Each option comes from the newest run that had it."""
        options = RunOptions()
        for report in reversed(reports):
            options = _copy_kept_options(parse_command_line(report.argv) or RunOptions(), options)
        return cls(reports, replace(options, requirements_file=requirements_file or options.requirements_file))

    def add_options(self, command: str) -> str:
        words = shlex.split(command)
        if "&&" in words:
            return command  # Only a run advises several commands at once, and gives each its options.
        for name in ("run", "preflight"):
            if (advised := parse_command_line(words, name)) is None:
                continue
            options = _copy_kept_options(self.options, advised)
            # A check that the advice accepts stays, or the advised run would be refused again.
            added = [text for text in advised.accept if text.partition("=")[0] not in options.accepted]
            options = replace(options, accept=(*options.accept, *added))
            if options.prepare or options.only:
                options = replace(options, requirements_file=None)  # Preflight refuses them together.
            return options.format_command(name)
        return command

    def choose_check(self, observation: Observation) -> str:
        """Return the command that looks for the same problem again."""
        if observation.topic is not None:
            return self.add_options(ASSESS_COMMAND)
        return self.add_options(observation.command or self.build_rerun(observation.run, observation.phase))

    def build_rerun(self, run: str, phase: str = "") -> str:
        """A phase of a follow-up takes its load from the run before it, so its whole suite is repeated."""
        reports = {report.run: report for report in self.reports}
        report = reports.get(run) or self.reports[0]
        seen = {report.run}
        while report.continued and report.continued.run in reports.keys() - seen:
            report, phase = reports[report.continued.run], ""
            seen.add(report.run)
        options = parse_command_line(report.argv)
        if options is None or report.is_saved_plan:
            return RunOptions(phasefile=report.suite or "readiness").format_command("run")
        has_started = any(step.phase == phase for step in report.steps)
        return replace(options, phases=phase if has_started else options.phases).format_rerun_command()


def _copy_kept_options(source: RunOptions, target: RunOptions) -> RunOptions:
    chosen = {name: getattr(source, name) for name in _KEPT_OPTIONS if getattr(source, name)}
    return replace(target, **chosen)
