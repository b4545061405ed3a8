"""Check the versions of the tools in the load image against what the plan needs."""

import re
from collections.abc import Iterator, Mapping

from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.parts import expand_parts
from stressor.load.image.model import OPTIONAL_TOOL, TOOLS, RuntimeState
from stressor.load.preflight.checks.images import IMAGES_CHECK
from stressor.measure.registry import get_workload, is_podless_step
from stressor.measure.workloads.base.spec import parse_int_param
from stressor.measure.workloads.network import spec as network_spec

OLDEST_TESTED = {"fio": "3.33", "stress-ng": "0.15.06", "iperf3": "3.12", "vegeta": "12.13.0"}
"""The oldest versions whose output the parsers are tested with. The first three are Debian 12's."""
_IMAGES = Check(IMAGES_CHECK)
_VERSION = re.compile(r"\d{1,9}(?:\.\d{1,9})+")
_REBUILD = "use an image from `stressor image build`"


def summarize_versions(lines: Mapping[str, str]) -> dict[str, str]:
    """Return the version number in each tool's `--version` line, for the tools that printed one."""
    return {tool: match[0] for tool in OLDEST_TESTED if (match := _VERSION.search(lines.get(tool, "")))}


def check_tool_versions(lines: Mapping[str, str], plan: Plan | None) -> tuple[CheckFinding, ...]:
    """FAIL if the plan needs a tool that does not run. WARN for old versions. Without a plan, TOOLS count."""
    versions = summarize_versions(lines)
    text = ", ".join(f"{tool} {version}" for tool, version in versions.items()) or "none of the load tools"
    return tuple(_find_problems(versions, plan)) or (_IMAGES.ok(f"the image has {text}"),)


def list_hosts_using_tool(plan: Plan | None, tool: str) -> set[str]:
    hosts: set[str] = set()
    for step in () if plan is None else expand_parts(plan.steps):
        if not step.is_spare and not is_podless_step(step) and _uses_tool(step, tool):
            hosts.update(step.nodes)
    return hosts


def report_wrong_architecture(image: str, host: str, state: RuntimeState) -> CheckFinding:
    found = state.start_error or f"it is for {' and '.join(state.image_architectures)}"
    text = f"{image} cannot run on this node's architecture, {state.architecture}: {found}"
    remedy = (
        f"build or push it with --arch {state.architecture}, under a new name, because a node keeps the image that "
        "it has (`stressor docs install`)"
    )
    return _IMAGES.fail(text, remedy, host, code="image-architecture-differs")


def report_unknown_versions(reason: str) -> CheckFinding:
    remedy = "check the node's container runtime; `stressor pull` tests whether the image starts"
    return _IMAGES.warn_unknown(f"the image's tool versions: {reason}", remedy, code="image-tools-unknown")


def _find_problems(versions: Mapping[str, str], plan: Plan | None) -> Iterator[CheckFinding]:
    steps = () if plan is None else tuple(step for step in expand_parts(plan.steps) if not is_podless_step(step))
    for tool in TOOLS if plan is None else OLDEST_TESTED:
        remedy = "use an image from `stressor image build --with-vegeta`" if tool == OPTIONAL_TOOL else _REBUILD
        if plan is not None and not any(_uses_tool(step, tool) for step in steps):
            continue
        if tool not in versions:
            level, text = (
                CheckLevel.FAIL if plan else CheckLevel.WARN,
                f"{tool} is missing in the image, or does not run",
            )
            yield _IMAGES.report(level, text, remedy, code="image-tool-missing")
        elif _parse_version(versions[tool]) < _parse_version(OLDEST_TESTED[tool]):
            text = f"the image has {tool} {versions[tool]}; the oldest tested version is {OLDEST_TESTED[tool]}"
            yield _IMAGES.warn(text, remedy, code="image-tool-old")
        elif tool == "iperf3" and not _has_threads(versions[tool]) and any(map(_has_parallel_streams, steps)):
            text = f"iperf3 {versions[tool]} sends all streams from one thread, which may limit the throughput"
            yield _IMAGES.warn(text, _REBUILD, code="image-iperf3-single-thread")


def _uses_tool(step: Step, tool: str) -> bool:
    """A command may be a shell script that starts several tools."""
    command = " ".join(get_workload(step.kind).build_command(step.params, step.hold_s))
    return re.search(rf"(?<![\w/=-]){tool}(?![\w/-])", command) is not None


def _has_threads(iperf3_version: str) -> bool:
    return _parse_version(iperf3_version) >= network_spec.FIRST_THREADED_VERSION


def _has_parallel_streams(step: Step) -> bool:
    return step.kind == network_spec.KIND and parse_int_param(step.params.get("streams", 1)) > 1


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))
