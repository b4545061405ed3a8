"""Generate the inventory and settings files of `stressor init`, and write both or neither."""

import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from stressor.common.fs import write_atomically
from stressor.common.text import escape_to_ascii
from stressor.errors import ConfigError
from stressor.init.discovery import (
    ApiDiscovery,
    HostSource,
    InitOptions,
    OpenApi,
    query_api,
    read_host_source,
    read_known_hosts_files,
    resolve_cluster_uid,
)
from stressor.init.distros import ETCD_DEFAULTS, detect_distro
from stressor.init.matching import (
    add_known_host_key,
    convert_nodes_to_entries,
    derive_cluster_name,
    describe_authorities,
    make_path_absolute,
    match_hosts_to_nodes,
    parse_as_variables,
)
from stressor.init.render import (
    INVENTORY_NAME,
    SETTINGS_NAME,
    InventoryDraft,
    render_inventory,
    render_settings,
    validate_draft,
)
from stressor.inventory.files import VARS_FOLDERS
from stressor.inventory.loader import AnsibleRunner

_OMITTED_PREFIX = "left out"


@dataclass(frozen=True, slots=True)
class GeneratedFiles:
    """The text of both files, and notes for the operator."""

    inventory: str
    settings: str
    notes: tuple[str, ...]


def generate_files(
    options: InitOptions, env: Mapping[str, str], open_api: OpenApi, run_ansible: AnsibleRunner | None
) -> GeneratedFiles:
    """Generate both files without writing them. Raises ConfigError.

    `run_ansible` is None if Ansible is not installed.
    """
    login = _parse_login_options(options, env)
    source = read_host_source(options, env, run_ansible)
    api = query_api(options, source, env, open_api)
    draft, notes = _build_draft(options, source, api, login, env)
    text = render_inventory(draft)
    validate_draft(draft, text, options.out.absolute())
    all_notes = (*source.notes, *notes, *_list_manual_steps(draft, api), *_describe_vars_dirs(options.out))
    # Notes contain names from the API or from files, and are printed to a terminal.
    return GeneratedFiles(text, render_settings(draft), tuple(map(escape_to_ascii, all_notes)))


def require_no_existing_files(folder: Path) -> None:
    """Raise ConfigError if either output file exists."""
    existing = [p for p in (folder / INVENTORY_NAME, folder / SETTINGS_NAME) if os.path.lexists(p)]
    if existing:
        raise ConfigError(tuple(map(_describe_existing_file, existing)))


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
    if key is not None and not Path(_expand_home(key, env)).is_file():
        raise ConfigError((f"--key {options.key}: no such file",))
    return parse_as_variables(
        (
            ("--user", "ansible_user", options.user),
            ("--become", "ansible_become", options.become),
            ("--key", "ansible_ssh_private_key_file", key),
        )
    )


def _expand_home(path: str, env: Mapping[str, str]) -> str:
    home = env.get("HOME")
    return home + path[1:] if home and path.startswith("~/") else os.path.expanduser(path)


def _build_draft(
    options: InitOptions, source: HostSource, api: ApiDiscovery, login: Mapping[str, object], env: Mapping[str, str]
) -> tuple[InventoryDraft, tuple[str, ...]]:
    """Combine all sources into a draft, with notes on how hosts match nodes."""
    entries = source.hosts if source.hosts is not None else convert_nodes_to_entries(api.nodes or ())
    distro, distro_reason = detect_distro(options.distro, api.nodes, is_kubespray=source.is_kubespray)
    matched = match_hosts_to_nodes(entries, api.nodes, distro, keep_all=source.keep_all)
    files = tuple(read_known_hosts_files(env))
    hosts = tuple(add_known_host_key(host, files) for host in matched.hosts)
    uid, uid_problem = resolve_cluster_uid(source, api)
    cluster, cluster_note = _choose_cluster_name(options, source, api, uid)
    omitted = (note for note in matched.notes if note.startswith(_OMITTED_PREFIX))
    draft = InventoryDraft(
        cluster=cluster,
        hosts=hosts,
        sources=(*source.labels, *_describe_api_source(api)),
        cluster_note=cluster_note,
        login=login,
        cluster_variables=source.cluster,
        kubeconfig=api.path,
        context=api.context,
        uid=uid,
        uid_problem=uid_problem,
        distro=distro,
        distro_reason=distro_reason,
        api_port=api.guess_apiserver_port(hosts),
        unlisted=matched.unlisted,
        omissions=(*source.notes, *omitted),
    )
    return draft, (*matched.notes, *describe_authorities(hosts, files))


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
    if draft.distro is None and any(host.etcd for host in draft.hosts):
        yield f"{draft.distro_reason}: pass --distro, or set etcd_metrics_url and etcd_data_dir"
    guesses_url = any(h.etcd and "etcd_metrics_url" not in h.variables for h in draft.hosts)
    if draft.distro is not None and guesses_url and ETCD_DEFAULTS[draft.distro].caveat:
        yield ETCD_DEFAULTS[draft.distro].caveat
    if draft.unwatched_bystanders:
        names = ", ".join(host.name for host in draft.unwatched_bystanders)
        yield f"no gate would read the etcd of {names}: set etcd_metrics_url or stressor_etcd_none"
    if draft.untrusted:
        names = ", ".join(host.name for host in draft.untrusted)
        yield f"no trusted host key for {names}: read each fingerprint at the host's console:"
        yield "  ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub; then set stressor_host_key"
    if draft.needs_bystander_answer:
        yield "no bystanders declared: list hosts that share storage in `bystanders`, or set stressor_bystanders_none"


def _describe_vars_dirs(folder: Path) -> Iterator[str]:
    for name in VARS_FOLDERS:
        if (folder / name).is_dir():
            yield f"{folder / name} will be read with the inventory, as in Ansible"


def _describe_existing_file(path: Path) -> str:
    return f"{path}: already exists and is not overwritten: use --out FOLDER or --dry-run"
