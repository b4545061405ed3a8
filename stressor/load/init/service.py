"""Generate the inventory and settings files of `stressor init`, and write both or neither."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.config.values import HEALTH_CHECKS_VARIABLE
from stressor.access.inventory.files import VARS_FOLDERS
from stressor.access.inventory.host_routes import SSH_CONFIG_VARIABLE
from stressor.access.inventory.loader import AnsibleRunner, read_inventory
from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, SSH_CONFIG_WORDS
from stressor.access.inventory.routes import SSH_ARGUMENT_VARIABLES
from stressor.access.inventory.ssh_client import ResolutionError, expand_home, get_home
from stressor.access.inventory.ssh_config import normalize_config_path
from stressor.access.inventory.workers_only import WORKERS_ONLY
from stressor.access.kube.model import NodeFacts
from stressor.base.common.bystanders import format_init_command
from stressor.base.common.fs import write_atomically
from stressor.base.common.text import escape_unprintable, format_name_list
from stressor.base.errors import ConfigError
from stressor.load.init.answer import BystanderAnswer
from stressor.load.init.bystanders import BystanderRecorder
from stressor.load.init.destinations import DestinationResolver
from stressor.load.init.discovery import (
    ApiDiscovery,
    HostSource,
    InitOptions,
    OpenApi,
    query_api,
    query_inventory_api,
    read_host_source,
    read_known_hosts_files,
    resolve_cluster_uid,
)
from stressor.load.init.distros import detect_distro, detect_unsupported_distro
from stressor.load.init.health_checks import suggest_rancher_check
from stressor.load.init.hosts import HostEntry
from stressor.load.init.inventory_file import read_editable_inventory
from stressor.load.init.key_directory import add_keys
from stressor.load.init.login import Connect
from stressor.load.init.matching import (
    convert_nodes_to_entries,
    derive_cluster_name,
    is_node_name,
    make_path_absolute,
    match_hosts_to_nodes,
    parse_as_variables,
)
from stressor.load.init.render import (
    INVENTORY_NAME,
    SETTINGS_NAME,
    InventoryDraft,
    guess_apiserver_url,
    render_inventory,
    render_settings,
    validate_draft,
)
from stressor.load.init.summary import list_host_key_notes, list_host_notes, summarize_draft
from stressor.load.init.survey import HostSurvey, SurveyedHost

_DECLARE_BY_HAND = (
    "add the hosts to the group `bystanders` yourself, or set stressor_bystanders_none: REASON in the vars of `all`"
)


@dataclass(frozen=True, slots=True)
class GeneratedFiles:
    """The text of both files, and what to print: notes, and summary rows of a label and a text.

    `nodes` are those that the API listed. With `needs_bystander_answer`, the inventory does not declare bystanders.
    `has_no_login` means that logins were wanted, and none worked.
    """

    inventory: str
    settings: str
    notes: tuple[str, ...]
    summary: tuple[tuple[str, str], ...] = ()
    has_ssh: bool = True
    nodes: tuple[NodeFacts, ...] = ()
    needs_bystander_answer: bool = False
    has_no_login: bool = False


def generate_files(
    options: InitOptions,
    env: Mapping[str, str],
    open_api: OpenApi,
    run_ansible: AnsibleRunner | None,
    connect: Connect | None = None,
) -> GeneratedFiles:
    """Generate both files without writing them. Raises ConfigError.

    `run_ansible` is None if Ansible is not installed. Without `connect`, or offline, no host is logged in to.
    """
    connect = None if options.offline else connect
    login, jumps = _parse_login_options(options, env), _parse_jump_option(options.jump)
    source = read_host_source(options, env, run_ansible)
    ssh_config = _select_ssh_config(options, source, env, logs_in=connect is not None)
    known_hosts = tuple(read_known_hosts_files(env))
    resolver = DestinationResolver(ssh_config, env, login, known_hosts, uses_dns=not options.offline)
    api = query_api(options, source, env, open_api)
    entries = _resolve_entries(_list_entries(source, api, jumps), source, api, resolver)
    draft, notes = _build_draft(options, source, api, entries, resolver)
    with_keys, key_notes = add_keys(draft.hosts, options.key_dir)
    draft, notes = replace(draft, hosts=with_keys), (*notes, *key_notes)
    # Report invalid input before any login.
    validate_draft(draft, render_inventory(draft), options.out.absolute())
    hosts = HostSurvey(resolver, connect if draft.has_ssh else None).survey_hosts(draft.hosts)
    draft = _apply_survey(draft, hosts, options)
    text = render_inventory(draft)
    validate_draft(draft, text, options.out.absolute())
    host_notes = list_host_notes(hosts) if draft.has_ssh else ()
    notes = (*source.notes, *notes, *host_notes, *_list_manual_steps(draft, api))
    has_health_checks = bool(options.health_check) or HEALTH_CHECKS_VARIABLE in source.cluster
    if api.is_rancher_proxy and not has_health_checks:
        notes += suggest_rancher_check(options.out / INVENTORY_NAME)
    # Notes contain names from the API or from files, and are printed to a terminal.
    notes = tuple(map(escape_unprintable, (*notes, *_describe_vars_dirs(options.out))))
    summary = tuple((label, escape_unprintable(row)) for label, row in summarize_draft(draft, api, hosts))
    needs_answer = draft.needs_bystander_answer and draft.has_ssh
    has_no_login = connect is not None and draft.has_ssh and not any(host.is_reached for host in hosts)
    settings, nodes = render_settings(draft), api.nodes or ()
    return GeneratedFiles(text, settings, notes, summary, draft.has_ssh, nodes, needs_answer, has_no_login)


def build_recorder(
    generated: GeneratedFiles, options: InitOptions, env: Mapping[str, str], connect: Connect
) -> BystanderRecorder:
    """Return the recorder that adds bystanders to a generated inventory. Raises ConfigError."""
    path = options.out / INVENTORY_NAME
    login = parse_new_host_login(options, env)
    return BystanderRecorder(
        path, generated.inventory, generated.nodes, login, env, None if options.offline else connect
    )


def load_recorder(
    path: Path, options: InitOptions, env: Mapping[str, str], open_api: OpenApi, connect: Connect
) -> BystanderRecorder:
    """Return the recorder that adds bystanders to the existing inventory at `path`. Raises ConfigError."""
    login = parse_new_host_login(options, env)
    has_answer = bool(options.bystander) or options.no_bystanders is not None
    text = read_editable_inventory(path, _DECLARE_BY_HAND if has_answer else f"set {HEALTH_CHECKS_VARIABLE} yourself")
    inventory = read_inventory(path, None)
    nodes: tuple[NodeFacts, ...] = ()
    if options.bystander:
        # The inventory may leave nodes out, and they are no bystanders either.
        nodes = query_inventory_api(inventory, options, env, open_api).nodes or ()
    return BystanderRecorder(path, text, nodes, login, env, None if options.offline else connect)


def parse_new_host_login(options: InitOptions, env: Mapping[str, str]) -> Mapping[str, object]:
    """Convert the login options to variables for the hosts that are added to an inventory. Raises ConfigError."""
    login = dict(_parse_login_options(options, env))
    if options.jump:
        login["stressor_jumps"] = _parse_jump_option(options.jump)
    return login


def require_no_existing_files(folder: Path, answer: BystanderAnswer | None = None) -> None:
    """Raise ConfigError if either output file exists. With `answer`, it has the command that only adds the answer."""
    inventory = folder / INVENTORY_NAME
    problems = [_describe_existing_file(path) for path in (inventory, folder / SETTINGS_NAME) if os.path.lexists(path)]
    if answer is not None and os.path.lexists(inventory):
        command = format_init_command(str(inventory), *answer.options)
        problems.append(f"to add only your answer to the existing inventory, run: {command}")
    if problems:
        raise ConfigError(tuple(problems))


def write_new_files(folder: Path, texts: Mapping[str, str]) -> tuple[Path, ...]:
    """Create all files, or none. Mode is 0600, as the source may be private. Raises ConfigError."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with ExitStack() as rollback:
            for name, text in texts.items():
                try:
                    write_atomically(folder / name, text.encode(), overwrite=False)
                except FileExistsError as error:
                    raise ConfigError((_describe_existing_file(folder / name),)) from error
                rollback.callback(_remove_if_unchanged, folder / name, text.encode())
            rollback.pop_all()
    except OSError as error:
        message = f"{folder}: cannot be written: {error.strerror}: choose another directory with --out"
        raise ConfigError((message,)) from error
    return tuple(folder / name for name in texts)


def _remove_if_unchanged(path: Path, content: bytes) -> None:
    with suppress(OSError):
        if path.read_bytes() == content:
            path.unlink()


def _parse_login_options(options: InitOptions, env: Mapping[str, str]) -> Mapping[str, object]:
    """Convert the login options to inventory variables for all hosts."""
    key = None if options.key is None else make_path_absolute(options.key)
    if key is not None and not Path(expand_home(key, get_home(env))).is_file():
        raise ConfigError((f"--key {options.key}: no such file",))
    return parse_as_variables(
        (
            ("--user", "ansible_user", options.user),
            ("--become", "ansible_become", options.become),
            ("--key", "ansible_ssh_private_key_file", key),
        )
    )


def _parse_jump_option(values: Sequence[str]) -> list[str]:
    jumps = [jump.strip() for value in values for jump in value.split(",")]
    parse_as_variables((("--jump", "stressor_jumps", jumps),))
    return jumps


def _select_ssh_config(
    options: InitOptions, source: HostSource, env: Mapping[str, str], *, logs_in: bool
) -> str | None:
    """Return the value of `stressor_ssh_config`. Without it, ssh_config does not apply to IP addresses."""
    if options.ssh_config is not None:
        path = normalize_config_path(options.ssh_config, env)
        if path not in SSH_CONFIG_WORDS and not os.path.isfile(path):
            raise ConfigError((f"--ssh-config {options.ssh_config}: no such file",))
        return path
    if SSH_CONFIG_VARIABLE in source.cluster:
        return normalize_config_path(str(source.cluster[SSH_CONFIG_VARIABLE]), env)
    has_names = any(host.address is None for host in source.hosts or ())
    # A stressor inventory already says how to log in. Without a login, only an existing file is a reason to apply it.
    is_useful = logs_in or os.path.exists(expand_home("~/.ssh/config", get_home(env)))
    return DEFAULT_SSH_CONFIG if has_names or (is_useful and "stressor_cluster" not in source.cluster) else None


def _list_entries(source: HostSource, api: ApiDiscovery, jumps: list[str]) -> Iterator[HostEntry]:
    """Yield the hosts. Those without ssh arguments or jump hosts of their own get `jumps`."""
    for entry in source.hosts if source.hosts is not None else convert_nodes_to_entries(api.nodes or ()):
        is_unset = entry.variables.keys().isdisjoint(("stressor_jumps", *SSH_ARGUMENT_VARIABLES))
        yield replace(entry, variables={**entry.variables, "stressor_jumps": jumps}) if jumps and is_unset else entry


def _resolve_entries(
    entries: Iterable[HostEntry], source: HostSource, api: ApiDiscovery, resolver: DestinationResolver
) -> list[HostEntry]:
    """Resolve the names that no node has, so that they can be matched by address. Raises ConfigError."""
    resolved, errors = list[HostEntry](), list[str]()
    for entry in entries:
        is_wanted = source.keep_all or bool(entry.roles) or entry.etcd
        needs_address = is_wanted and entry.address is None and not is_node_name(entry, api.nodes or ())
        try:
            resolved.append(resolver.resolve_entry(entry) if needs_address else entry)
        except ResolutionError as error:
            errors.append(f"{entry.origin}: host `{entry.name}`: {error}")
    if errors:
        raise ConfigError(tuple(errors))
    return resolved


def _apply_survey(draft: InventoryDraft, hosts: Sequence[SurveyedHost], options: InitOptions) -> InventoryDraft:
    """Use the completed hosts, and the distribution that the cluster's etcd hosts agree on."""
    is_verified = all(host.is_reached for host in hosts)
    draft = replace(draft, hosts=tuple(surveyed.host for surveyed in hosts), is_verified=is_verified)
    distros = {h.login.discovery.distro for h in hosts if h.host.etcd and h.login and h.login.discovery} - {None}
    if options.distro is None and len(distros) == 1:
        return replace(draft, distro=distros.pop(), distro_reason="found on the hosts")
    return draft


def _build_draft(
    options: InitOptions,
    source: HostSource,
    api: ApiDiscovery,
    entries: Sequence[HostEntry],
    resolver: DestinationResolver,
) -> tuple[InventoryDraft, tuple[str, ...]]:
    """Combine all sources into a draft, with notes on how hosts match nodes."""
    distro, distro_reason = detect_distro(options.distro, api.nodes, is_kubespray=source.is_kubespray)
    declares_workers_only = options.workers_only or source.cluster.get(WORKERS_ONLY) is True
    matched = match_hosts_to_nodes(
        entries, api.nodes, distro, keep_all=source.keep_all, declares_workers_only=declares_workers_only
    )
    uid, uid_problem = resolve_cluster_uid(source, api)
    cluster, cluster_note = _choose_cluster_name(options, source, api, uid)
    draft = InventoryDraft(
        cluster=cluster,
        hosts=matched.hosts,
        sources=(*source.labels, *_describe_api_source(api)),
        cluster_note=cluster_note,
        login=resolver.login,
        cluster_variables=source.cluster,
        kubeconfig=api.path,
        context=api.context,
        uid=uid,
        uid_problem=uid_problem,
        distro=distro,
        distro_reason=distro_reason,
        api_port=api.guess_apiserver_port(matched.hosts),
        unlisted=matched.unlisted,
        omissions=(*source.notes, *matched.omissions),
        ssh_config=resolver.config_path,
        workers_only=matched.workers_only,
    )
    return draft, matched.notes


def _choose_cluster_name(
    options: InitOptions, source: HostSource, api: ApiDiscovery, uid: str | None
) -> tuple[str, str]:
    source_name = source.cluster.get("stressor_cluster")
    if options.cluster is None and source_name is None:
        return derive_cluster_name(api.kubeconfig.cluster.name if api.kubeconfig else None, uid)
    from_option = parse_as_variables((("--cluster", "stressor_cluster", options.cluster),))
    return str(from_option.get("stressor_cluster", source_name)), ""


def _describe_api_source(api: ApiDiscovery) -> Iterator[str]:
    if api.kubeconfig is not None:
        source = f"context {api.kubeconfig.context.name} of {', '.join(api.kubeconfig.paths)}"
        yield f"{source} and its API" if api.nodes is not None else source


def _list_manual_steps(draft: InventoryDraft, api: ApiDiscovery) -> Iterator[str]:
    """Yield what could not be determined, and the variable to set for it."""
    if draft.uid is None:
        yield f"cluster UID not pinned: {draft.uid_problem}: set stressor_cluster_uid"
    elif api.problem:
        yield api.problem
    if draft.kubeconfig is None and api.kubeconfig is not None:
        paths = ", ".join(api.kubeconfig.paths)
        yield f"several kubeconfigs are in use ({paths}): set stressor_kubeconfig to one file"
    if draft.distro is None and any(host.etcd and "etcd_metrics_url" not in host.variables for host in draft.hosts):
        if detect_unsupported_distro(api.nodes or ()):
            yield f"{draft.distro_reason}: if it uses etcd and preflight finds none, set etcd_metrics_url"
        else:
            yield f"{draft.distro_reason}: pass --distro, or set etcd_metrics_url and etcd_data_dir"
    if draft.unwatched_bystanders:
        names = ", ".join(host.name for host in draft.unwatched_bystanders)
        yield f"no etcd metrics are known for {names}: if preflight finds none, set etcd_metrics_url"
    api_servers = [host for host in draft.hosts if host.apiserver and "apiserver_url" not in host.variables]
    without_url = [host.name for host in api_servers if guess_apiserver_url(host, draft.api_port) is None]
    if without_url:
        yield f"no IP address is known for {format_name_list(without_url)}: set apiserver_url for each"
    yield from list_host_key_notes(draft.hosts)


def _describe_vars_dirs(folder: Path) -> Iterator[str]:
    for name in VARS_FOLDERS:
        if (folder / name).is_dir():
            yield f"{folder / name} will be read with the inventory, as in Ansible"


def _describe_existing_file(path: Path) -> str:
    return f"{path}: already exists and is not overwritten: remove it, or use --out FOLDER or --dry-run"
