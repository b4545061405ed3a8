"""Profile the one component that a step measures, and store the profiles beside the run's journal.

They stay in memory until the load has ended, so that neither decoding nor a hung disk can delay the controller.
"""

import base64
import json
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from stressor import wire
from stressor.cluster.api_servers import ApiServers
from stressor.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.state import RunState, Stage
from stressor.kube.model import Kube
from stressor.model import Inventory, Plan, Step
from stressor.profiling import store
from stressor.profiling.collector import ProfileTarget, RawProfile
from stressor.profiling.model import ProfileCollection, ProfileProblem, RecordingState, dump_collection
from stressor.profiling.pprof import decode_profile
from stressor.profiling.service import build_file_name, classify_result
from stressor.profiling.shares import MIN_SAMPLES, summarize_profile
from stressor.profiling.step_profile import find_step_target, record_step_profile
from stressor.ssh.dialer import NO_THREAD, try_start_thread
from stressor.workloads.base.driver import FactRecorder
from stressor.workloads.base.process_costs import PROFILE_TOPIC, ProfileOutcome

MIN_PROFILE_S, MAX_PROFILE_S = 10, 60
_HOLD_MARGIN_S = 2.0
"""A profile ends this long before the hold does, so that it has only the load's work."""
_WAIT_S, _WAIT_AFTER_STOP_S = 15.0, 3.0
"""For all of a run's profiles to arrive and to be written."""


@dataclass(slots=True)
class _StepProfile:
    step: Step
    target: ProfileTarget
    seconds: int
    started_unix_s: float
    result: RawProfile | ProfileProblem = field(default_factory=lambda: ProfileProblem("it did not arrive in time"))
    finished: threading.Event = field(default_factory=threading.Event)


@dataclass(slots=True)
class StepProfiler:
    """An observer of the controller that never blocks. No profile starts once `halted` is set."""

    plan: Plan
    inventory: Inventory
    servers: ApiServers
    kube: Kube
    halted: threading.Event
    _profiles: dict[int, _StepProfile] = field(default_factory=dict, init=False)

    def observe_event(self, state: RunState, _event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        if state.stage is Stage.LOADING and not state.is_paced:
            self._start_profile(state.step, max(1.0, state.step.hold_s - _HOLD_MARGIN_S))

    def profile_second_half(self, step: Step, first_half_s: float) -> None:
        """A cost that grows with the number of pods shows best when the node is fullest."""
        self._start_profile(step, max(MIN_PROFILE_S, first_half_s))

    def _start_profile(self, step: Step, length_s: float) -> None:
        if step.index in self._profiles or self.halted.is_set():
            return
        target = find_step_target(step, self.inventory)
        if target is None:
            return
        profile = _StepProfile(step, target, round(min(length_s, MAX_PROFILE_S)), time.time())
        self._profiles[step.index] = profile
        if not try_start_thread(partial(self._record_profile, profile), "profile"):
            profile.result = ProfileProblem(NO_THREAD)
            profile.finished.set()

    def _record_profile(self, profile: _StepProfile) -> None:
        profile.target, profile.result = record_step_profile(profile.target, profile.seconds, self.servers, self.kube)
        profile.finished.set()

    def store_profiles(self, journal: Path, record_fact: FactRecorder, *, is_stopped: bool) -> None:
        """Write each step's collection, and record in the journal whether its functions can be compared.

        After a stop, only the profiles that have arrived are written: their phases may be complete.
        """
        deadline = Deadline.after(_WAIT_AFTER_STOP_S if is_stopped else _WAIT_S)
        for profile in self._profiles.values():
            # Half of the time is kept for the write.
            if profile.finished.wait(0.0 if is_stopped else deadline.remaining_s() / 2) or not is_stopped:
                folder = store.get_run_profiles_dir(journal, profile.step.phase)
                outcome = self._store_profile(profile, folder, deadline)
                record_fact(profile.step.index, PROFILE_TOPIC, wire.to_dict(outcome))

    def _store_profile(self, profile: _StepProfile, folder: Path, deadline: Deadline) -> ProfileOutcome:
        target, result = profile.target, profile.result
        recording = classify_result(target, result, build_file_name(target, profile.started_unix_s))
        collection = ProfileCollection(
            self.plan.cluster, profile.started_unix_s, profile.seconds, self.plan.run, profile.step.phase, (recording,)
        )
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


def _write_in_child(folder: Path, collection: ProfileCollection, files: Mapping[str, bytes], deadline: Deadline) -> str:
    """Return why the write failed, or "". A thread that is blocked on a hung disk would keep the run from exiting."""
    encoded = {name: base64.b64encode(data).decode() for name, data in files.items()}
    request = json.dumps({"index": dump_collection(collection), "files": encoded})
    argv = (sys.executable, "-m", "stressor.profiling.store_process", str(folder))
    run_child = partial(subprocess.run, argv, input=request, capture_output=True, text=True, start_new_session=True)
    try:
        done = TimedCall(run_child).wait(deadline)
    except DeadlineExceeded:
        return f"{folder} could not be written in time"
    except (OSError, RuntimeError) as error:  # no process, no thread
        return str(error)
    last_line = done.stderr.strip().rpartition("\n")[2]
    return "" if done.returncode == 0 else last_line or f"its writer exited with status {done.returncode}"
