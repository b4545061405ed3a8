"""The stages of a soak: each fills its nodes with pods, adds its other load, and is judged before a higher one starts.

The verdict is computed outside the controller, by the report's own rules, and arrives as an event (I9). Anything but a
timely PASS ends the phase (I11).
"""

from dataclasses import replace

from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import skip_current_phase
from stressor.engine.controller.parts import find_fill_part, list_result_sources, remove_fill_part
from stressor.engine.controller.proving import prepare_next_step
from stressor.engine.controller.spare_steps import take_over_cool_down
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage
from stressor.engine.controller.stop import START_BY_S, Decision


def add_load(state: RunState, at_s: float) -> Decision:
    """Start the load that follows the fill. It has its own deadline, however fast the fill was (I2)."""
    remaining_s = (state.load_since_s or 0.0) + state.step.deadline_s - at_s
    step = replace(remove_fill_part(state.step), deadline_s=min(state.step.load_deadline_s, remaining_s))
    state = replace(state.enter_stage(Stage.STARTING, at_s), is_load_added=True, filled_s=None, last_scan_s=None)
    fill = find_fill_part(state.step)
    assert fill is not None
    unseen = state.unseen | (set(step.nodes) - set(fill.nodes))
    return replace(state, arrivals_until_s=at_s + START_BY_S, unseen=unseen), (fx.AddLoad(step, at_s),)


def count_filled_nodes(state: RunState, event: ev.Event) -> ev.Event:
    """A start that is dropped after the fill leaves pods on every node, even if it created no Job itself (I5)."""
    if isinstance(event, ev.StartDropped) and state.is_load_added and event.step == state.step.index:
        return replace(event, created=len(state.step.nodes), nodes=())
    return event


def record_lost_pods(state: RunState, event: ev.Event) -> RunState:
    """Record why the stage's pods did harm, or are gone before their time. The step then ends early."""
    if not isinstance(event, ev.LoadMissed | ev.LoadFinished) or event.step != state.step.index:
        return state
    part = find_fill_part(state.step)
    if part is None or state.stage not in LOAD_STAGES or state.fill_problem:
        return state
    if isinstance(event, ev.LoadMissed):
        # After a lesser miss, the pods are deleted in turn. Killing them together would be a heavier load.
        return replace(state, fill_problem=event.detail) if event.is_margin else state
    if not state.is_draining and event.result.node in list_result_sources(part):
        return replace(state, fill_problem="; ".join(event.result.problems) or "its idle pods ended early")
    return state


def is_drain_due(state: RunState) -> bool:
    """The pods stay until the step's own load has ended on every node."""
    return state.is_load_added and {result.node for result in state.finished} >= set(state.step.nodes)


def is_verdict_awaited(state: RunState) -> bool:
    """Return whether the next step is a higher stage that may not start yet."""
    is_followed = state.stage is Stage.COOLING and not state.is_phase_complete
    return is_followed and state.step.verdict_limit_s > 0 and not state.has_stage_passed


def await_verdict(state: RunState, at_s: float) -> Decision:
    """On a tick after the cool-down, ask for the stage's verdict, or give up on it."""
    limit_s = state.step.verdict_limit_s
    if state.judging_since_s is None:
        return replace(state, judging_since_s=at_s), (fx.JudgeStage(state.step.index, limit_s),)
    if at_s - state.judging_since_s <= limit_s:
        return state, ()
    return _skip_higher_stages(state, at_s, Verdict.UNKNOWN, f"no verdict arrived within {limit_s:.0f} s")


def handle_verdict(state: RunState, event: ev.StageJudged) -> Decision:
    """Only the answer to this stage's request counts."""
    if not is_verdict_awaited(state) or state.judging_since_s is None or event.step != state.step.index:
        return state, ()
    # Load that no guard saw cannot pass, whatever the analysis finds (I4).
    verdict = merge_verdicts((state.verdicts[event.step], event.verdict))
    if verdict is Verdict.PASS:
        return replace(state, has_stage_passed=True), ()
    return _skip_higher_stages(state, event.at_s, verdict, event.cause or "its load did not run as planned")


def _skip_higher_stages(state: RunState, at_s: float, verdict: Verdict, cause: str) -> Decision:
    outcome = "failed" if verdict is Verdict.FAIL else "could not be judged"
    judged = (*state.verdicts[:-1], merge_verdicts((state.verdicts[-1], verdict)))
    verdicts, skip = skip_current_phase(
        state.plan, judged, f"no higher stage starts, because this one {outcome}: {cause}"
    )
    # The last stage's cool-down may be the next phase's baseline.
    state = take_over_cool_down(replace(state, verdicts=verdicts), state.plan.steps[len(verdicts) - 1])
    state, skipped = prepare_next_step(state, at_s)
    return state, (skip, *skipped)
