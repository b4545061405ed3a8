"""Collect the facts for the `images` check: from the API, and over SSH from the nodes' container runtimes."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from stressor.access.kube.images import has_image, is_valid_image_name, select_pull_policy
from stressor.access.kube.model import AccessQuery, Kube, NodeFacts
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.load.image.load import open_runtime, query_runtimes
from stressor.load.image.model import OPTIONAL_TOOL, RuntimeState, RuntimeUnknown
from stressor.load.image.runtime import read_tool_versions
from stressor.load.preflight.checks import image_tools
from stressor.load.preflight.checks.images import IMAGES_CHECK, check_images
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.config_snapshot import CLUSTER_SCOPE, ConfigTopic
from stressor.safety.cluster.connect import API_DEADLINE_S
from stressor.safety.cluster.pull_secret import load_pull_secret

QUERY_DEADLINE_S = 5.0
MAX_TOOL_HOSTS = 2
"""The tools are read on one node for each build. The second is a fallback."""
_IMAGES = Check(IMAGES_CHECK)


@dataclass(frozen=True, slots=True)
class RuntimeInspector:
    """`nodes` are by inventory host in all methods. A Node that names no runtime is not queried."""

    inventory: Inventory
    state_dir: Path
    config_collector: ConfigCollector | None = None

    def query_presence(self, image: str, nodes: Mapping[str, NodeFacts]) -> dict[str, bool]:
        """Return whether each runtime that answers has the image."""
        known = {host: node for host, node in nodes.items() if node.runtime}
        states = query_runtimes(self.inventory, known, image, QUERY_DEADLINE_S)
        return {host: bool(state.image_id) for host, state in states.items() if isinstance(state, RuntimeState)}

    def check_tools(self, image: str, nodes: Mapping[str, NodeFacts], plan: Plan | None) -> tuple[CheckFinding, ...]:
        """Check the architecture, and check and record the tool versions. `nodes` have the image.

        Two builds of one name can differ in the optional tool, so each build is read on a node that will run that tool.
        """
        known = {host: node for host, node in nodes.items() if node.runtime}
        states = query_runtimes(self.inventory, known, image, QUERY_DEADLINE_S)
        if mismatches := tuple(self._find_wrong_architectures(image, known, states)):
            return mismatches
        users = image_tools.list_hosts_using_tool(plan, OPTIONAL_TOOL)
        nodes_by_image_id: dict[str, dict[str, NodeFacts]] = {}
        for host, state in states.items():
            if host in users:
                image_id = state.image_id if isinstance(state, RuntimeState) else ""
                nodes_by_image_id.setdefault(image_id, {})[host] = nodes[host]
        findings: list[CheckFinding] = []
        for same_build in nodes_by_image_id.values() or (nodes,):
            findings += self._check_one_build(image, same_build, plan)
        return tuple(dict.fromkeys(findings))

    def _find_wrong_architectures(
        self, image: str, nodes: Mapping[str, NodeFacts], states: Mapping[str, RuntimeState | RuntimeUnknown]
    ) -> Iterator[CheckFinding]:
        """Compare each node with the image's label, and start each build's programs once on each architecture."""
        hosts_by_state: dict[tuple[str, str], list[str]] = {}
        for host, state in states.items():
            if isinstance(state, RuntimeState) and state.image_id:
                hosts_by_state.setdefault((state.image_id, state.architecture), []).append(host)
        for hosts in hosts_by_state.values():
            state = states[hosts[0]]
            if isinstance(state, RuntimeState) and not state.has_other_architecture:
                state = self._read_tools(image, hosts[0], nodes[hosts[0]])
            if isinstance(state, RuntimeState) and state.has_other_architecture:
                yield from (image_tools.report_wrong_architecture(image, host, state) for host in hosts)

    def _read_tools(self, image: str, host: str, node: NodeFacts) -> RuntimeState | RuntimeUnknown:
        with open_runtime(self.inventory, host, node, QUERY_DEADLINE_S) as runtime:
            return read_tool_versions(runtime, image, self.state_dir, may_start_container=not self._is_protected)

    @property
    def _is_protected(self) -> bool:
        return any(host.protected for host in self.inventory.hosts)

    def _check_one_build(
        self, image: str, nodes: Mapping[str, NodeFacts], plan: Plan | None
    ) -> tuple[CheckFinding, ...]:
        reasons = list[str]()
        for host in [host for host, node in nodes.items() if node.runtime][:MAX_TOOL_HOSTS]:
            state = self._read_tools(image, host, nodes[host])
            if isinstance(state, RuntimeUnknown):
                # The login check reports an unreachable host.
                reasons += () if state.is_unreachable else (f"{host}: {state.reason}",)
            elif state.tool_versions:
                if self.config_collector is not None:
                    versions = image_tools.summarize_versions(state.tool_versions)
                    self.config_collector.record_settings(ConfigTopic.LOAD_TOOLS, CLUSTER_SCOPE, versions)
                return image_tools.check_tool_versions(state.tool_versions, plan)
            elif not state.image_id:
                reasons.append(f"{host}: the Node lists the image, but its runtime does not")
            elif self._is_protected:
                return (_IMAGES.skip("tool versions were not read: no container is started on a protected cluster"),)
            else:
                reasons.append(f"{host}: the runtime did not start the image: {state.start_error or 'no reason given'}")
        return (image_tools.report_unknown_versions(reasons[0]),) if reasons else ()


def check_load_image(
    inventory: Inventory,
    plan: Plan | None,
    image: str,
    nodes: Mapping[str, NodeFacts],
    kube: Kube,
    runtimes: RuntimeInspector | None,
) -> tuple[CheckFinding, ...]:
    """Check the image on `nodes` (by inventory host), its tools and its pull secret. Raises KubeError.

    A runtime is asked only if its Node does not list the image, which takes up to a minute after an import.
    """
    hosts = {node.name: host for host, node in nodes.items()}
    listed = {hosts[n.node]: n for n in kube.list_node_images(deadline_s=API_DEADLINE_S) if n.node in hosts}
    in_runtime = dict[str, bool]()
    tools: tuple[CheckFinding, ...] = ()
    if runtimes is not None and is_valid_image_name(image):
        unlisted = {host: nodes[host] for host, entry in listed.items() if not has_image(image, entry.names)}
        in_runtime = runtimes.query_presence(image, unlisted)
        present = {host: nodes[host] for host in listed if host not in unlisted or in_runtime.get(host)}
        tools = runtimes.check_tools(image, present, plan)
    presence = check_images(image, select_pull_policy(image), listed, in_runtime)
    return (*presence, *tools, *_check_pull_secret(inventory, image, kube))


def _check_pull_secret(inventory: Inventory, image: str, kube: Kube) -> tuple[CheckFinding, ...]:
    """Check that the pull secret, if one is needed, can be read and copied. Raises KubeError."""
    try:
        if load_pull_secret(inventory, image, kube) is None:
            return ()
    except ConfigError as error:
        return (_IMAGES.fail(str(error), "correct stressor_pull_secret or --pull-secret", code="pull-secret-unusable"),)
    (review,) = kube.review_access((AccessQuery("create", "secrets"),), deadline_s=API_DEADLINE_S)
    if review.allowed is False:
        text = "the credentials may not create the pull secret in the run's namespace"
        remedy = f"apply `stressor manifests rbac --profile run --pull-secret {inventory.pull_secret}`"
        return (_IMAGES.fail(text, remedy, code="pull-secret-denied"),)
    return (_IMAGES.ok(f"the pull secret {inventory.pull_secret} is readable"),)
