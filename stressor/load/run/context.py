"""What `stressor run` carries from one run of a suite to the next."""

from dataclasses import dataclass, field
from pathlib import Path

from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import ExcludedNode
from stressor.load.plan.suites import list_builtin_suites
from stressor.load.preflight.next_step import Invocation
from stressor.load.run.notifier import RunNotifier
from stressor.measure.report.model import Requirements


@dataclass(frozen=True, slots=True)
class RunContext:
    """`phasefile` is the file that `options` name."""

    phasefile: Path
    options: RunOptions
    output: str = "text"
    requirements: Requirements | None = None
    """Loaded from --requirements once, so that an edit during the run does not reach its follow-up."""
    notifier: RunNotifier = field(default_factory=RunNotifier)
    """Loaded from --notify, and shared with the follow-up runs."""
    follows: str | None = None
    """The run that reserved this one as its follow-up."""
    previously_excluded: tuple[ExcludedNode, ...] = ()
    """The nodes that that run passed over."""

    @property
    def invocation(self) -> Invocation:
        return Invocation(self.options, is_run=True, is_builtin_suite=self.options.phasefile in list_builtin_suites())
