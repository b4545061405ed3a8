"""Profiled components, and collections of profiles that were recorded at the same time.

A collection is a directory with the raw profiles and INDEX_FILE, which describes each of them. The module
also parses /proc/net/tcp, to check who owns a component's port before a token is sent to it.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from ipaddress import ip_address
from typing import Any, get_origin

from stressor.base import wire
from stressor.base.common import parse_limits
from stressor.base.errors import ProfileError
from stressor.measure.profiling.pprof import MAX_STACKS, CpuProfile, Stack, escape_unprintable
from stressor.measure.workloads.base.process_costs import CostPlan
from stressor.measure.workloads.base.process_counters import Program

MAX_RECORDING_S = 300
"""With a longer recording, a server with many busy cores exceeds the decoder's stack limit."""

RBAC_COMMAND = "stressor manifests rbac --profile pprof"
"""Prints the permissions that the API server, controller manager and scheduler require."""


class KubeComponent(StrEnum):
    """A Kubernetes component that can be profiled."""

    KUBELET = "kubelet"
    API_SERVER = "kube-apiserver"
    ETCD = "etcd"
    CONTROLLERS = "kube-controller-manager"
    SCHEDULER = "kube-scheduler"


class ProfileKind(StrEnum):
    """What a profile samples. The value is its URL path."""

    CPU = "/debug/pprof/profile"
    ALLOCATIONS = "/debug/pprof/allocs"


_COMPONENTS: Mapping[Program | None, KubeComponent] = {
    Program.KUBELET: KubeComponent.KUBELET,
    Program.API_SERVER: KubeComponent.API_SERVER,
}


def find_profiled_component(plan: CostPlan | None, kind: ProfileKind) -> KubeComponent | None:
    """Return the component of which a step with this plan records such a profile, if any."""
    if plan is None:
        return None
    if kind is ProfileKind.CPU:
        return _COMPONENTS.get(plan.profiled)
    return _COMPONENTS.get(plan.programs[0]) if plan.counts_work else None


_DISABLED_REASONS = {
    KubeComponent.KUBELET: "enableDebuggingHandlers or enableProfilingHandler is false",
    KubeComponent.API_SERVER: "it runs with --profiling=false",
    KubeComponent.ETCD: "it runs without --enable-pprof",
    KubeComponent.CONTROLLERS: "it runs with --profiling=false",
    KubeComponent.SCHEDULER: "it runs with --profiling=false",
}
_REQUIRED_RESOURCES = {KubeComponent.KUBELET: "nodes/proxy"}
_MAX_BODY_BYTES = 200
_NOT_FOUND, _METHOD_NOT_ALLOWED = 404, 405
"""A kubelet returns 405 (pkg/kubelet/server, getHandlerForDisabledEndpoint); the others return 404."""


@dataclass(frozen=True, slots=True)
class ProfileProblem:
    """Why there is no profile, and what to do. `absent` means that the component does not run on the host."""

    reason: str
    remedy: str = ""
    absent: bool = False


def explain_http_error(
    component: KubeComponent, status: int, body: bytes, kind: ProfileKind = ProfileKind.CPU
) -> ProfileProblem:
    """Explain an HTTP status other than 200. `body` is untrusted."""
    message = escape_unprintable(" ".join(body[:_MAX_BODY_BYTES].decode("utf-8", "replace").split()))
    if status == _METHOD_NOT_ALLOWED or (status == _NOT_FOUND and component is not KubeComponent.KUBELET):
        return ProfileProblem(f"profiling is disabled: {_DISABLED_REASONS[component]}", "see `stressor docs profiling`")
    if status == 403:
        resource = _REQUIRED_RESOURCES.get(component, kind.value)
        return ProfileProblem(f"forbidden: these credentials may not get {resource}", RBAC_COMMAND)
    if status == 401:
        return ProfileProblem("unauthorized: the credentials were rejected", RBAC_COMMAND)
    return ProfileProblem(f"HTTP {status}: {message or 'empty response'}")


INDEX_FILE = "collection.json"
INDEX_SCHEMA = 1
MAX_MERGED_STACKS = 4 * MAX_STACKS
"""For all hosts together. The stacks of one program repeat from host to host."""


class RecordingState(StrEnum):
    """The result for one component on one host.

    IDLE: it used no CPU time, like a scheduler that is not the leader. ABSENT: it does not run there.
    """

    RECORDED = "recorded"
    IDLE = "idle"
    ABSENT = "absent"
    MISSING = "missing"


@wire.names(renamed={"reason": "why"})
@dataclass(frozen=True, slots=True)
class ProfileRecording:
    """The result of profiling one component on one host.

    `file` is the profile's name in the directory. Without one, `reason` and `remedy` explain why. An empty `version` is
    unknown.
    """

    component: KubeComponent
    host: str
    state: RecordingState
    file: str = ""
    reason: str = ""
    remedy: str = ""
    version: str = ""


@wire.names(renamed={"started_unix_s": "began_unix_s"})
@dataclass(frozen=True, slots=True)
class ProfileCollection:
    """Profiles recorded together, each for `seconds`.

    `run` was active on this machine at the time, and `phase` is the one that was waited for. Both may be empty.
    """

    cluster: str
    started_unix_s: float
    seconds: int
    run: str
    phase: str
    recordings: tuple[ProfileRecording, ...]

    def get_recordings(self, component: KubeComponent) -> dict[str, ProfileRecording]:
        """Return the component's recordings by host."""
        return {recording.host: recording for recording in self.recordings if recording.component is component}

    @property
    def incomplete_components(self) -> tuple[KubeComponent, ...]:
        """The components that lack an expected profile on some host, or that run on no host."""
        components = dict.fromkeys(item.component for item in self.recordings)
        return tuple(item for item in components if _is_incomplete(self.get_recordings(item).values()))


def _is_incomplete(recordings: Iterable[ProfileRecording]) -> bool:
    states = {recording.state for recording in recordings}
    return RecordingState.MISSING in states or states == {RecordingState.ABSENT}


def dump_collection(collection: ProfileCollection) -> str:
    """Serialize to the content of INDEX_FILE."""
    return json.dumps({"schema": INDEX_SCHEMA, **wire.to_dict(collection)}, indent=2) + "\n"


def parse_collection(text: str) -> ProfileCollection:
    """Parse the content of INDEX_FILE. Raises ProfileError if it is invalid."""
    try:
        data = parse_limits.parse_json(text)
        if data.pop("schema") != INDEX_SCHEMA:
            raise ProfileError(f"{INDEX_FILE} was written by another version of stressor")
        recordings = tuple(map(_parse_recording, data.pop("recordings")))
        return _check_field_types(wire.from_dict(ProfileCollection, {**data, "recordings": recordings}))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ProfileError(f"{INDEX_FILE} is damaged: {type(error).__name__}") from error


def _parse_recording(data: dict[str, Any]) -> ProfileRecording:
    enums = {"component": KubeComponent(data["component"]), "state": RecordingState(data["state"])}
    return _check_field_types(wire.from_dict(ProfileRecording, {**data, **enums}))


def _check_field_types[T: ("ProfileCollection", "ProfileRecording")](record: T) -> T:
    """Return `record` if every field has its declared type. Raises TypeError."""
    for field in wire.get_fields(type(record)):
        expected = get_origin(field.annotation) or field.annotation
        if not isinstance(getattr(record, field.attribute), expected):
            raise TypeError(field.key)
    return record


def merge_profiles(profiles: Iterable[CpuProfile], idle_ns: int = 0) -> CpuProfile:
    """Merge a component's profiles from several hosts; shares of a core become their mean.

    `idle_ns` is the recording time of hosts that used no CPU. Raises ProfileError for too many stacks.
    """
    stacks: dict[Stack, int] = {}
    headers: list[CpuProfile] = []
    for profile in profiles:
        for stack, spent_ns in profile.stacks.items():
            stacks[stack] = stacks.get(stack, 0) + spent_ns
        if len(stacks) > MAX_MERGED_STACKS:
            raise ProfileError(f"more than {MAX_MERGED_STACKS} distinct stacks: compare fewer hosts")
        headers.append(CpuProfile({}, profile.period_ns, profile.duration_ns, profile.started_ns))
    durations = [profile.duration_ns for profile in headers if profile.duration_ns is not None]
    starts = [profile.started_ns for profile in headers if profile.started_ns is not None]
    return CpuProfile(
        stacks,
        max(profile.period_ns for profile in headers),
        sum(durations) + idle_ns if len(durations) == len(headers) else None,
        min(starts, default=None),
    )


def list_versions(recordings: Iterable[ProfileRecording]) -> tuple[str, ...]:
    """Return the distinct known versions, sorted."""
    return tuple(sorted({recording.version for recording in recordings if recording.version}))


def find_common_hosts(before: ProfileCollection, after: ProfileCollection, component: KubeComponent) -> Iterator[str]:
    """Yield the hosts with a result in both collections. Idle and absent count, because leaders change."""
    old, new = before.get_recordings(component), after.get_recordings(component)
    for host in old:
        if host in new and RecordingState.MISSING not in (old[host].state, new[host].state):
            yield host


LIST_LISTENERS_ARGV = ("grep", "-hs", " 0A ", "/proc/net/tcp", "/proc/net/tcp6")
"""Prints all listening sockets (proc(5), /proc/net/tcp). On a host reached over SSH, sshd is among them."""
_WORD_BYTES = 4


@dataclass(frozen=True, slots=True)
class PortOwner:
    """The bound address of a listening socket, and the uid that owns it."""

    address: str
    uid: int


def find_port_owner(rows: str, port: int) -> PortOwner | None:
    """Return the listener on `port`, or None if there is none."""
    for row in rows.splitlines():
        columns = row.split()
        try:
            address, _, number = columns[1].partition(":")
            if int(number, 16) == port:
                return PortOwner(_parse_hex_address(address), int(columns[7]))
        except IndexError, ValueError:
            continue
    return None


def _parse_hex_address(digits: str) -> str:
    """The kernel prints 32-bit words in host byte order: little-endian on all Kubernetes platforms but s390x."""
    raw = bytes.fromhex(digits)
    return str(
        ip_address(b"".join(raw[offset : offset + _WORD_BYTES][::-1] for offset in range(0, len(raw), _WORD_BYTES)))
    )
