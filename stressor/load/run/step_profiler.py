"""Profile the one component that a step measures, and store the profiles beside the run's journal.

They stay in memory until the load has ended, so that neither decoding nor a hung disk can delay the controller.
"""

import base64
import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from stressor.access.kube.model import Kube
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base import wire
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import LOAD_STAGES, RunState, Stage
from stressor.measure.profiling import store
from stressor.measure.profiling.collector import ProfileTarget, RawProfile
from stressor.measure.profiling.model import (
    ProfileCollection,
    ProfileKind,
    ProfileProblem,
    ProfileRecording,
    RecordingState,
    dump_collection,
)
from stressor.measure.profiling.pprof import decode_profile
from stressor.measure.profiling.service import build_file_name, classify_result
from stressor.measure.profiling.shares import MIN_SAMPLES, summarize_profile
from stressor.measure.profiling.step_profile import find_step_target, record_step_profile
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.process_costs import PROFILE_TOPIC, ProfileOutcome, ReadingPoint
from stressor.safety.cluster.api_servers import ApiServers

MIN_PROFILE_S, MAX_PROFILE_S = 10, 60
_HOLD_MARGIN_S = 2.0
"""A profile ends this long before the hold does, so that it has only the load's work."""
_ALLOCATIONS_LEAD_S = 3.0
"""The first allocation profile is fetched this long before the load. Writing it allocates and collects garbage, which
must not count as the load's work."""
_WAIT_S, _WAIT_AFTER_STOP_S = 15.0, 3.0
"""For all of a run's profiles to arrive and to be written."""


@dataclass(slots=True)
class _StepProfile:
    step: Step
    kind: ProfileKind
    target: ProfileTarget
    seconds: int
    started_unix_s: float
    result: RawProfile | ProfileProblem = field(default_factory=lambda: ProfileProblem("it did not arrive in time"))
    finished: threading.Event = field(default_factory=threading.Event)

    def wait_until_storable(self, deadline: Deadline, *, is_stopped: bool) -> bool:
        # Half of the time is kept for the write.
        return self.finished.wait(0.0 if is_stopped else deadline.remaining_s() / 2) or not is_stopped


@dataclass(slots=True)
class StepProfiler:
    """An observer of the controller that never blocks. No profile starts once `halted` is set."""

    plan: Plan
    inventory: Inventory
    servers: ApiServers
    kube: Kube
    halted: threading.Event
    _profiles: dict[int, _StepProfile] = field(default_factory=dict, init=False)
    _allocations: dict[tuple[int, ReadingPoint], _StepProfile] = field(default_factory=dict, init=False)

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        if state.stage is Stage.LOADING and not state.is_paced:
            self._start_profile(state.step, max(1.0, state.step.hold_s - _HOLD_MARGIN_S))
        if state.stop is None and not self.halted.is_set():
            for step, point in _list_due_allocations(state, event.at_s):
                self._start_allocations(step, point)

    def profile_second_half(self, step: Step, first_half_s: float) -> None:
        """A cost that grows with the number of pods shows best when the node is fullest."""
        self._start_profile(step, max(MIN_PROFILE_S, first_half_s))

    def _start_profile(self, step: Step, length_s: float) -> None:
        if step.index in self._profiles or self.halted.is_set():
            return
        target = find_step_target(step, self.inventory)
        if target is None:
            return
        profile = _StepProfile(step, ProfileKind.CPU, target, round(min(length_s, MAX_PROFILE_S)), time.time())
        self._profiles[step.index] = profile
        self._start_recording(profile)

    def _start_allocations(self, step: Step, point: ReadingPoint) -> None:
        if (step.index, point) in self._allocations:
            return
        if point is ReadingPoint.BEFORE:
            target = find_step_target(step, self.inventory, ProfileKind.ALLOCATIONS)
        else:
            # Without the first profile, as with a role that forbids it, the second is of no use.
            first = self._allocations.get((step.index, ReadingPoint.BEFORE))
            target = first.target if first is not None and isinstance(first.result, RawProfile) else None
        if target is not None:
            profile = _StepProfile(step, ProfileKind.ALLOCATIONS, target, 0, time.time())
            self._allocations[step.index, point] = profile
            self._start_recording(profile)

    def _start_recording(self, profile: _StepProfile) -> None:
        if not try_start_thread(partial(self._record_profile, profile), "profile"):
            profile.result = ProfileProblem(NO_THREAD)
            profile.finished.set()

    def _record_profile(self, profile: _StepProfile) -> None:
        profile.target, profile.result = record_step_profile(
            profile.target, profile.seconds, self.servers, self.kube, profile.kind
        )
        profile.finished.set()

    def store_profiles(self, journal: Path, record_fact: FactRecorder, *, is_stopped: bool) -> None:
        """Write each step's collection, and record in the journal whether its functions can be compared.

        After a stop, only the profiles that have arrived are written: their phases may be complete.
        """
        deadline = Deadline.after(_WAIT_AFTER_STOP_S if is_stopped else _WAIT_S)
        for profile in self._profiles.values():
            if profile.wait_until_storable(deadline, is_stopped=is_stopped):
                folder = store.get_run_profiles_dir(journal, profile.step.phase)
                outcome = self._store_profile(profile, folder, deadline)
                record_fact(profile.step.index, PROFILE_TOPIC, wire.to_dict(outcome))
        # These come last, because a CPU profile's collection creates the directory that they go into.
        for (_, point), profile in self._allocations.items():
            if profile.wait_until_storable(deadline, is_stopped=is_stopped):
                folder = store.get_run_allocations_dir(journal, profile.step.phase, point)
                self._store_allocations(profile, folder, deadline)

    def _store_allocations(self, profile: _StepProfile, folder: Path, deadline: Deadline) -> None:
        """No verdict depends on these, so the journal gets no fact. The history decodes them, or says why it cannot."""
        target, result = profile.target, profile.result
        name = build_file_name(target, profile.started_unix_s)
        if isinstance(result, RawProfile):
            state, files = RecordingState.RECORDED, {name: result.data}
            recording = ProfileRecording(target.component, target.host.name, state, name, version=result.version)
        else:
            recording, files = classify_result(target, result, name), {}
        _write_in_child(folder, self._build_collection(profile, recording), files, deadline)

    def _build_collection(self, profile: _StepProfile, recording: ProfileRecording) -> ProfileCollection:
        return ProfileCollection(
            self.plan.cluster, profile.started_unix_s, profile.seconds, self.plan.run, profile.step.phase, (recording,)
        )

    def _store_profile(self, profile: _StepProfile, folder: Path, deadline: Deadline) -> ProfileOutcome:
        target, result = profile.target, profile.result
        recording = classify_result(target, result, build_file_name(target, profile.started_unix_s))
        collection = self._build_collection(profile, recording)
        files, samples = {}, 0
        if isinstance(result, RawProfile) and recording.state is RecordingState.RECORDED:
            files[recording.file] = result.data
            samples = summarize_profile(target.component, decode_profile(result.data)).samples
        if problem := _write_in_child(folder, collection, files, deadline):
            return ProfileOutcome(recording.host, f"the profile was not stored: {problem}")
        if recording.reason:
            return ProfileOutcome(recording.host, recording.reason, recording.remedy)
        if samples < MIN_SAMPLES:
            return ProfileOutcome(recording.host, f"the profile has only {samples} samples (minimum {MIN_SAMPLES})")
        return ProfileOutcome(recording.host)


def _list_due_allocations(state: RunState, at_s: float) -> Iterator[tuple[Step, ReadingPoint]]:
    """The two profiles enclose the readings of the step's counters. A fill ends when its pods are Ready."""
    elapsed_s = at_s - state.stage_since_s
    if state.stage is Stage.BASELINE and elapsed_s >= state.plan.baseline_s - _ALLOCATIONS_LEAD_S:
        yield state.step, ReadingPoint.BEFORE
    if state.stage is Stage.COOLING and elapsed_s >= state.step.cool_down_s - _ALLOCATIONS_LEAD_S:
        for step in state.upcoming_steps:
            yield step, ReadingPoint.BEFORE
    if state.stage in LOAD_STAGES:
        # For a step that follows another without a pause.
        yield state.step, ReadingPoint.BEFORE
    is_filled = state.stage is Stage.LOADING and state.filled_s is not None
    is_over = state.stage in (Stage.ENDING, Stage.PROVING, Stage.COOLING) and not state.is_paced
    if is_filled or is_over:
        yield state.step, ReadingPoint.AFTER


def _write_in_child(folder: Path, collection: ProfileCollection, files: Mapping[str, bytes], deadline: Deadline) -> str:
    """Return why the write failed, or "". A thread that is blocked on a hung disk would keep the run from exiting."""
    encoded = {name: base64.b64encode(data).decode() for name, data in files.items()}
    request = json.dumps({"index": dump_collection(collection), "files": encoded})
    argv = (sys.executable, "-m", "stressor.measure.profiling.store_process", str(folder))
    run_child = partial(subprocess.run, argv, input=request, capture_output=True, text=True, start_new_session=True)
    try:
        done = TimedCall(run_child).wait(deadline)
    except DeadlineExceeded:
        return f"{folder} could not be written in time"
    except (OSError, RuntimeError) as error:  # no process, no thread
        return str(error)
    last_line = done.stderr.strip().rpartition("\n")[2]
    return "" if done.returncode == 0 else last_line or f"its writer exited with status {done.returncode}"
