"""Render the inventory and settings files of `stressor init` as commented YAML. No I/O.

Guesses are marked as such, and examples are commented out. Bystanders are never guessed.
"""

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from stressor.access.config.object_metadata import METADATA_VARIABLES
from stressor.access.config.settings import ELECTION_TIMEOUT_S
from stressor.access.config.values import HEALTH_CHECKS_VARIABLE
from stressor.access.config.yaml_loader import parse_yaml
from stressor.access.inventory.parse import read_groups
from stressor.access.inventory.routes import ALL_HOST_VARIABLES
from stressor.access.inventory.schema import build_inventory
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.config_files import PROJECT_FILE
from stressor.base.common.framing import format_host_port
from stressor.base.common.metrics_url import DEFAULT_URL
from stressor.base.model.hosts import Inventory, Role
from stressor.load.init.distros import API_PORT, ETCD_DEFAULTS
from stressor.load.init.matching import DraftHost, is_trusted
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.storage.scratch import DEFAULT_SCRATCH_DIR

_RESOLVER, _TEXT_TAG = yaml.resolver.Resolver(), yaml.resolver.Resolver.DEFAULT_SCALAR_TAG
_PLAIN_SCALAR = re.compile(r"[A-Za-z0-9_/~][A-Za-z0-9_/~.+@-]*")
_COMMENT_WIDTH = 96


def format_yaml_value(value: object) -> str:
    """Format a value on one line, quoting text that looks like another type. Raises TypeError if unsupported."""
    match value:
        case bool():
            return "true" if value else "false"
        case int() | float():
            return str(value)
        case str():
            return _quote_if_needed(value)
        case Mapping():
            pairs = (f"{format_yaml_value(key)}: {format_yaml_value(item)}" for key, item in value.items())
            return f"{{{', '.join(pairs)}}}"
        case Sequence():
            return f"[{', '.join(map(format_yaml_value, value))}]"
        case _:
            raise TypeError(f"{value!r} cannot be written to an inventory")


def _quote_if_needed(value: str) -> str:
    if _PLAIN_SCALAR.fullmatch(value) and _RESOLVER.resolve(yaml.ScalarNode, value, (True, False)) == _TEXT_TAG:
        return value
    dumped = yaml.safe_dump(value, default_style='"', allow_unicode=True, width=float("inf"))
    return str(dumped).removesuffix("\n")


def render_entry(indent: int, key: str, value: object) -> Iterator[str]:
    yield f"{' ' * indent}{format_yaml_value(key)}: {format_yaml_value(value)}"


def render_comment(text: str, indent: int = 0) -> Iterator[str]:
    """Wrap untrusted text as comment lines, replacing line breaks and unprintable characters."""
    clean = " ".join("".join(c if c.isprintable() else " " for c in text).split())
    wrapped = textwrap.wrap(clean, _COMMENT_WIDTH - indent, break_long_words=False, break_on_hyphens=False)
    yield from (f"{' ' * indent}# {line}" for line in wrapped)


def render_example(indent: int, line: str) -> str:
    return f"{' ' * indent}# example: {line}"


INVENTORY_NAME = "inventory.yaml"
SETTINGS_NAME = PROJECT_FILE

_SHARED_VARIABLES = (
    "ansible_user",
    "ansible_port",
    "ansible_become",
    "ansible_ssh_private_key_file",
    "stressor_known_hosts",
    "stressor_transport",
    "stressor_jumps",
)
"""Variables that move to `all` when every host has the same value."""
_ETCD_VARIABLES = ("etcd_metrics_url", "etcd_data_dir")
_KEY_COMMAND = "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub"
_UID_COMMAND = "kubectl get ns kube-system -o jsonpath={.metadata.uid}"


@dataclass(frozen=True, slots=True)
class InventoryDraft:
    """The content of a generated inventory.

    `login` holds the login options for all hosts. If `uid` is None, `uid_problem` says why. `distro_reason` is the
    evidence for `distro`. `kubeconfig` is None unless exactly one file was read. `api_port` is a guess.
    `ssh_config` is the value of `stressor_ssh_config`, if any. With `is_verified`, every host was logged in to.
    """

    cluster: str
    hosts: tuple[DraftHost, ...]
    sources: tuple[str, ...] = ()
    cluster_note: str = ""
    login: Mapping[str, object] = field(default_factory=dict)
    cluster_variables: Mapping[str, object] = field(default_factory=dict)
    kubeconfig: str | None = None
    context: str | None = None
    uid: str | None = None
    uid_problem: str = ""
    distro: Distro | None = None
    distro_reason: str = ""
    api_port: int = API_PORT
    unlisted: tuple[DraftHost, ...] = ()
    omissions: tuple[str, ...] = ()
    ssh_config: str | None = None
    workers_only: bool = False
    is_verified: bool = False

    def filter_by_role(self, role: Role) -> tuple[DraftHost, ...]:
        return tuple(host for host in self.hosts if role in host.roles)

    @property
    def has_ssh(self) -> bool:
        return any(host.unsupported_platform is None for host in self.hosts)

    @property
    def unwatched_bystanders(self) -> tuple[DraftHost, ...]:
        """The bystanders that have neither a metrics URL nor a reason why they run no etcd."""
        answers = {"etcd_metrics_url", "stressor_etcd_none"}
        return tuple(h for h in self.filter_by_role(Role.BYSTANDER) if answers.isdisjoint(h.variables))

    @property
    def needs_bystander_answer(self) -> bool:
        """Whether bystanders are neither listed nor ruled out."""
        bystanders = self.filter_by_role(Role.BYSTANDER)
        return not bystanders and "stressor_bystanders_none" not in self.cluster_variables


def validate_draft(draft: InventoryDraft, text: str, folder: Path) -> Inventory:
    """Load `text` with the real inventory loader, before it is written. Raises ConfigError if invalid."""
    # Errors name a file that does not exist yet, so the path says so.
    path = folder / f"{INVENTORY_NAME} (draft, not written)"
    inventory = build_inventory(path, read_groups(parse_yaml(str(path), text)))
    assert {host.name for host in inventory.hosts} == {host.name for host in draft.hosts}
    return inventory


def render_settings(draft: InventoryDraft) -> str:
    """Render stressor.yaml (see docs/reference/inventory.md)."""
    timeout_s = ETCD_DEFAULTS[draft.distro].election_timeout_s if draft.distro else ELECTION_TIMEOUT_S
    lines = (
        *render_comment(
            "Settings for this directory and its subdirectories, generated by `stressor init`. `stressor config "
            "view` shows the effective values. To enable an example, remove its `# example:` prefix."
        ),
        *render_entry(0, "inventory", INVENTORY_NAME),
        *render_comment("The load image. Overrides stressor_load_image in the inventory."),
        render_example(0, "image: registry.example/stressor-load:1"),
        *render_comment("etcd's election timeout. A discovered one only tightens the limits; this also loosens them."),
        render_example(0, f"election_timeout: {timeout_s:g}s"),
        *render_comment("stressor's diagnostic log. Run results are in the journal, not here."),
        render_example(0, "log_file: stressor.log"),
        render_example(0, "log_level: info"),
        *render_comment("The results database of `stressor history`. Do not put it on NFS."),
        render_example(0, "history: history.db"),
    )
    return "\n".join(lines) + "\n"


def render_inventory(draft: InventoryDraft) -> str:
    lines = (
        *_render_header(draft),
        "all:",
        "  vars:",
        *_render_cluster_vars(draft),
        *_render_api_vars(draft),
        *_render_bystander_question(draft),
        *_render_login_vars(draft),
        "",
        *(() if draft.is_verified else _render_host_examples()),
        *(() if draft.workers_only else _render_control_plane(draft)),
        *_render_etcd_group(draft),
        "workers:",
        *_render_workers(draft),
        "",
        *_render_bystanders(draft),
    )
    return "\n".join(lines) + "\n"


def _render_header(draft: InventoryDraft) -> Iterator[str]:
    yield from render_comment(f"Generated by `stressor init` from {'; '.join(draft.sources) or 'nothing'}.")
    yield from render_comment(
        "A standard Ansible inventory; `stressor docs inventory` describes the variables. To enable an example, "
        "remove its `# example:` prefix."
    )
    for note in draft.omissions:
        yield from render_comment(f"{note[:1].upper()}{note[1:]}.")


def _render_cluster_vars(draft: InventoryDraft) -> Iterator[str]:
    yield from render_comment("Names the cluster in files, labels and reports.", 4)
    if draft.cluster_note:
        yield from render_comment(draft.cluster_note, 4)
    yield from render_entry(4, "stressor_cluster", draft.cluster)
    if "stressor_load_image" in draft.cluster_variables:
        yield from render_entry(4, "stressor_load_image", draft.cluster_variables["stressor_load_image"])
    else:
        yield from render_comment("A load image of your own. Default: `stressor preflight --prepare` builds one.", 4)
        yield render_example(4, "stressor_load_image: registry.example/stressor-load:1")
    if draft.workers_only:
        yield from render_comment("A provider runs the control plane, so etcd is not watched.", 4)
        yield from render_entry(4, "stressor_workers_only", True)
    for name, description in (
        ("disposable", "Allows load on storage that is known to be shared with an etcd."),
        ("protected", "Refuses every command that would change this cluster."),
        ("stressor_recover_unattended", "Allows a run to recover etcd quorum unattended."),
    ):
        if name in draft.cluster_variables:
            yield from render_comment(description, 4)
            yield from render_entry(4, name, draft.cluster_variables[name])
    for name in (*METADATA_VARIABLES, HEALTH_CHECKS_VARIABLE):
        if name in draft.cluster_variables:
            yield from render_entry(4, name, draft.cluster_variables[name])


def _render_api_vars(draft: InventoryDraft) -> Iterator[str]:
    if draft.kubeconfig is not None:
        yield from render_comment("The target cluster. Switching kubectl's current context has no effect.", 4)
        yield from render_entry(4, "stressor_kubeconfig", draft.kubeconfig)
    else:
        yield from render_comment("No kubeconfig is set, so kubectl's default applies.", 4)
        yield render_example(4, "stressor_kubeconfig: ~/.kube/staging-1")
    if draft.context is not None:
        yield from render_entry(4, "stressor_context", draft.context)
    else:
        yield render_example(4, "stressor_context: staging-1")
    if draft.uid is not None:
        yield from render_comment("Pins the cluster: the UID of its kube-system namespace.", 4)
        yield from render_entry(4, "stressor_cluster_uid", draft.uid)
    else:
        yield from render_comment(f"The cluster is not pinned: {draft.uid_problem}.", 4)
        yield f"    # {_UID_COMMAND}"
        yield render_example(4, "stressor_cluster_uid: 00000000-0000-0000-0000-000000000000")


def _render_bystander_question(draft: InventoryDraft) -> Iterator[str]:
    reason = draft.cluster_variables.get("stressor_bystanders_none")
    if reason is not None:
        yield from render_comment("Why no other cluster shares anything with this one.", 4)
        yield from render_entry(4, "stressor_bystanders_none", reason)
    elif draft.needs_bystander_answer:
        yield from _render_open_question()


def _render_open_question() -> Iterator[str]:
    yield from render_comment(
        "QUESTION (storage load is blocked until you answer): which hosts of other clusters may share storage, "
        "hypervisors or network with this one? List them in `bystanders` below, or state here why there are none.",
        4,
    )
    yield render_example(4, 'stressor_bystanders_none: "dedicated storage, confirmed by its owner"')


def remove_bystander_question(text: str) -> str:
    """Remove the comment that asks for bystanders, unless the operator has changed it."""
    question = "\n".join(_render_open_question())
    return text.replace(f"\n{question}\n", "\n", 1)


_LOGIN_EXAMPLES: Mapping[str, tuple[str, str]] = {
    "ansible_user": ("The SSH user. Default: from ssh_config if it applies, else root.", "ansible_user: ops"),
    "ansible_become": ("Run commands under `sudo -n`. Default: false.", "ansible_become: true"),
    "ansible_ssh_private_key_file": ("The SSH private key.", "ansible_ssh_private_key_file: ~/.ssh/staging"),
    "stressor_known_hosts": (
        "The file of trusted host keys. For a host that is not in it, set stressor_host_key to the fingerprint "
        f"that this prints at its console: {_KEY_COMMAND}",
        "stressor_known_hosts: ~/.ssh/known_hosts",
    ),
}


def _render_login_vars(draft: InventoryDraft) -> Iterator[str]:
    if draft.ssh_config is not None:
        yield from render_comment("The ssh_config of all hosts: a file, `default` (your own) or `none`.", 4)
        yield from render_entry(4, "stressor_ssh_config", draft.ssh_config)
    global_vars = {**draft.login, **_find_common_variables(draft)}
    for name in _SHARED_VARIABLES:
        is_set_per_host = all(name in host.variables for host in draft.hosts)
        if name in global_vars:
            yield from render_entry(4, name, global_vars[name])
        elif name in _LOGIN_EXAMPLES and not is_set_per_host and not draft.is_verified:
            description, line = _LOGIN_EXAMPLES[name]
            yield from render_comment(description, 4)
            yield render_example(4, line)


def _render_host_examples() -> Iterator[str]:
    yield from render_comment("A host may also have:")
    for description, line in (
        (
            "fallback routes, tried in order if the first one fails,",
            "stressor_routes: [{address: 198.51.100.7, user: rescue}]",
        ),
        ("jump hosts, outermost first,", "stressor_jumps: [ops@192.0.2.1:22]"),
        (
            "a local command that powers it off as a last resort (argv, no shell),",
            "stressor_fence: [openstack, server, stop, cp1]",
        ),
        ("its hypervisor, to detect hosts that share one.", "stressor_hypervisor: kvm7"),
    ):
        yield from render_comment(description)
        yield render_example(0, line)


def _render_control_plane(draft: InventoryDraft) -> Iterator[str]:
    yield "control_plane:"
    yield from _render_group_etcd_guesses(draft)
    yield from _render_hosts(draft, Role.CONTROL_PLANE)
    yield ""


def _render_group_etcd_guesses(draft: InventoryDraft) -> Iterator[str]:
    """Render the etcd guesses that apply to every control-plane host. The rest are set per host."""
    group_wide = [name for name in _get_etcd_defaults(draft.distro) if _all_need_guess(draft, name)]
    is_needed = any(_needs_guess(host, name) for host in draft.hosts for name in _ETCD_VARIABLES)
    if draft.distro is not None and group_wide:
        yield "  vars:"
        yield from render_comment(_describe_guess(draft), 4)
        for name in group_wide:
            yield from render_entry(4, name, _get_etcd_defaults(draft.distro)[name])
    elif draft.distro is None and is_needed:
        yield from render_comment(
            f"etcd location unknown: {draft.distro_reason or 'no distribution given'}. Pass --distro, or "
            "set it here (these are kubeadm's defaults):",
            2,
        )
        yield render_example(2, "vars: {etcd_metrics_url: http://127.0.0.1:2381/metrics, etcd_data_dir: /var/lib/etcd}")


def _describe_guess(draft: InventoryDraft) -> str:
    name = ETCD_DEFAULTS[draft.distro].name if draft.distro else "the distribution"
    return (
        f"Guessed from the etcd defaults of {name} ({draft.distro_reason}), as seen from the host. "
        "Preflight verifies them."
    )


def _get_etcd_defaults(distro: Distro | None) -> Mapping[str, str]:
    if distro is None:
        return {}
    values = (ETCD_DEFAULTS[distro].etcd_metrics_url, ETCD_DEFAULTS[distro].etcd_data_dir)
    return {name: value for name, value in zip(_ETCD_VARIABLES, values, strict=True) if value is not None}


def _needs_guess(host: DraftHost, name: str) -> bool:
    return host.etcd and name not in host.variables


def _all_need_guess(draft: InventoryDraft, name: str) -> bool:
    return all(_needs_guess(host, name) for host in draft.filter_by_role(Role.CONTROL_PLANE))


def _render_etcd_group(draft: InventoryDraft) -> Iterator[str]:
    """Yield the group `etcd`, if any member of the cluster's etcd is not a node."""
    if not draft.filter_by_role(Role.ETCD):
        return
    yield from render_comment("Members of this cluster's etcd. Hosts that are not nodes carry no load.")
    yield "etcd:"
    yield from _render_hosts(draft, Role.ETCD)
    yield from (f"    {format_yaml_value(h.name)}: {{}}" for h in draft.filter_by_role(Role.CONTROL_PLANE) if h.etcd)
    yield ""


def _render_workers(draft: InventoryDraft) -> Iterator[str]:
    yield "  vars:"
    yield from render_comment("Where disk phases may write. `stressor preflight --prepare` creates it.", 4)
    yield from render_entry(4, "scratch_dir", DEFAULT_SCRATCH_DIR)
    yield from _render_hosts(draft, Role.WORKER)


def _render_bystanders(draft: InventoryDraft) -> Iterator[str]:
    yield from render_comment(
        "Hosts of other clusters that may share storage, hypervisors or network "
        "with this one. They carry no load, and the gates watch their etcd."
    )
    yield "bystanders:"
    yield from _render_hosts(draft, Role.BYSTANDER)
    if draft.needs_bystander_answer:
        yield from render_comment("This example is an RKE2 server, such as one of Rancher's.", 4)
        rke2 = ETCD_DEFAULTS[Distro.RKE2]
        variables = f'etcd_metrics_url: "{rke2.etcd_metrics_url}", etcd_data_dir: {rke2.etcd_data_dir}'
        yield render_example(4, f"mgmt1: {{ansible_host: 198.51.100.11, {variables}}}")


def _render_hosts(draft: InventoryDraft, role: Role) -> Iterator[str]:
    yield "  hosts:"
    common = _find_common_variables(draft)
    for host in draft.filter_by_role(role):
        if role is Role.WORKER and Role.CONTROL_PLANE in host.roles:
            yield f"    {format_yaml_value(host.name)}: {{}}"
        else:
            yield from _render_host(draft, host, common)
    for host in draft.unlisted:
        primary_role = Role.CONTROL_PLANE if Role.CONTROL_PLANE in host.roles else Role.WORKER
        if primary_role is role:
            yield from render_comment(f"Not listed: node {host.name}, {host.address or 'no address'}.", 4)


def _render_host(draft: InventoryDraft, host: DraftHost, common: Mapping[str, object]) -> Iterator[str]:
    """Render a host with the variables that are not `common` to all hosts."""
    for note in host.notes:
        yield from render_comment(note, 4)
    yield f"    {format_yaml_value(host.name)}:"
    yield from render_entry(6, "ansible_host", host.destination or host.address or host.name)
    for name in ALL_HOST_VARIABLES:
        if name in host.variables and name not in common:
            yield from render_entry(6, name, host.variables[name])
    yield from _render_host_guesses(draft, host)
    if Role.BYSTANDER in host.roles and host in draft.unwatched_bystanders:
        yield from render_comment("Preflight must find its etcd, unless one of these is set:", 6)
        yield render_example(6, f"etcd_metrics_url: {DEFAULT_URL}")
        yield render_example(6, 'stressor_etcd_none: "a worker node; its etcd is on other hosts"')
    if not is_trusted(host) and not host.unsupported_platform:
        yield from render_comment("No trusted host key yet: read the fingerprint at the host's console.", 6)
        yield render_example(6, "stressor_host_key: SHA256:THE-FINGERPRINT-THAT-YOU-READ")


def guess_apiserver_url(host: DraftHost, default_port: int) -> str | None:
    """Return the URL of the host's API server, or None without its IP address, which `apiserver_url` needs."""
    if not is_ip_address(host.address):
        return None
    return f"https://{format_host_port(host.address, host.apiserver_port or default_port)}"


def _render_host_guesses(draft: InventoryDraft, host: DraftHost) -> Iterator[str]:
    if host.apiserver and "apiserver_url" not in host.variables:
        url = guess_apiserver_url(host, draft.api_port)
        if url is None:
            yield from render_comment("Its IP address is unknown. Set it here, so that its API server is watched:", 6)
            yield render_example(6, f"apiserver_url: https://192.0.2.1:{draft.api_port}")
        else:
            if host.apiserver_port is None:
                yield from render_comment("A guess:", 6)
            yield from render_entry(6, "apiserver_url", url)
    internal_ips = list(filter(is_ip_address, host.node.internal_ips)) if host.apiserver and host.node else []
    if internal_ips and host.address not in internal_ips and "stressor_internal_ip" not in host.variables:
        yield from render_entry(6, "stressor_internal_ip", internal_ips[0])
    defaults = _get_etcd_defaults(draft.distro)
    grouped = Role.CONTROL_PLANE in host.roles
    names = [n for n in defaults if _needs_guess(host, n) and not (grouped and _all_need_guess(draft, n))]
    if names:
        yield from render_comment(_describe_guess(draft), 6)
        for name in names:
            yield from render_entry(6, name, defaults[name])


def _find_common_variables(draft: InventoryDraft) -> Mapping[str, object]:
    first = draft.hosts[0].variables
    return {
        name: first[name]
        for name in _SHARED_VARIABLES
        if name in first and all(h.variables.get(name) == first[name] for h in draft.hosts)
    }
