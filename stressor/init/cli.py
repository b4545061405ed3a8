"""`stressor init`: generate an inventory and a settings file without prompting.

It never overwrites a file, and writes both files or neither.
"""

import json
import os
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from stressor.common.options import output_option
from stressor.common.text import escape_to_ascii
from stressor.errors import ConfigError, ExitCode
from stressor.init.discovery import (
    ApiDiscovery,
    HostSource,
    InitOptions,
    OpenApi,
    detect_distro,
    query_api,
    read_host_source,
    read_known_hosts_files,
    resolve_cluster_uid,
)
from stressor.init.matching import (
    DISTROS_BY_NAME,
    ETCD_DEFAULTS,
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
from stressor.inventory.loader import AnsibleRunner
from stressor.kube.model import Kube, KubeLogin
from stressor.playbooks import find_ansible

SCHEMA_VERSION = 1

_OMITTED_PREFIX = "left out"
_VARS_DIRS = ("group_vars", "host_vars")


@dataclass(frozen=True, slots=True)
class GeneratedFiles:
    """The text of both files, and notes for the operator."""

    inventory: str
    settings: str
    notes: tuple[str, ...]


@click.command("init")
@click.option("--kubeconfig", help="Kubeconfig file. Default: $KUBECONFIG or ~/.kube/config.")
@click.option("--context", help="Kubeconfig context. Default: the current context.")
@click.option("--hosts", type=click.Path(path_type=Path), help="Read hosts from a file of `name address` lines.")
@click.option("--from-ansible", type=click.Path(path_type=Path), help="Read hosts from an Ansible inventory.")
@click.option("--from-lab", is_flag=True, help="Read hosts from the lab on this machine.")
@click.option(
    "--control-plane-group", multiple=True, metavar="NAME", help="Control-plane group in --from-ansible. Repeatable."
)
@click.option("--worker-group", multiple=True, metavar="NAME", help="Worker group in --from-ansible. Repeatable.")
@click.option("--user", help="SSH user for hosts that do not set one.")
@click.option("--key", help="SSH private key for hosts that do not set one.")
@click.option("--become/--no-become", default=None, help="Use `sudo -n` on hosts that do not set ansible_become.")
@click.option("--cluster", help="Cluster name. Default: its name in the kubeconfig.")
@click.option(
    "--distro",
    type=click.Choice(list(DISTROS_BY_NAME)),
    help="Kubernetes distribution. Default: detected from the nodes and the inventory.",
)
@click.option("--out", type=click.Path(path_type=Path), default=".", help="Output directory. Default: the current one.")
@click.option("--offline", is_flag=True, help="Do not contact the Kubernetes API.")
@click.option("--dry-run", is_flag=True, help="Print both files instead of writing them.")
@output_option
def init(output: str, **option_values: Any) -> None:
    """Generate inventory.yaml and stressor.yaml from a kubeconfig, a host list or an Ansible inventory.

    Without --hosts, --from-ansible or --from-lab, the hosts are the cluster's nodes. init does not connect to any
    host and never overwrites a file.

    \b
    Example:
      stressor init --user ops --key ~/.ssh/staging --become
    """
    options = InitOptions(**option_values)
    if not options.dry_run:
        require_no_existing_files(options.out)
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    generated = generate_files(options, os.environ, _connect_to_api, None if ansible is None else ansible.run_program)
    for note in generated.notes:
        click.echo(f"NOTE      {note}", err=True)
    if options.dry_run:
        click.echo(f"# {INVENTORY_NAME}\n{generated.inventory}\n# {SETTINGS_NAME}\n{generated.settings}")
        click.echo("nothing was written", err=True)
        return
    texts = {INVENTORY_NAME: generated.inventory, SETTINGS_NAME: generated.settings}
    written = write_new_files(options.out, texts)
    next_command = f"stressor preflight --inventory {shlex.quote(str(options.out / INVENTORY_NAME))}"
    if output == "json":
        click.echo(_render_json(written, generated.notes, next_command))
        return
    for path in written:
        click.echo(f"WRITTEN   {path}")
    click.echo(f"NEXT      {next_command}")


def _render_json(written: Sequence[Path], notes: Sequence[str], next_command: str) -> str:
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass",
        "exit_code": int(ExitCode.PASS),
        "next_command": next_command,
        "written": [str(path) for path in written],
        "notes": list(notes),
    }
    return json.dumps(document, indent=2)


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
    """Create all files atomically, or none. Mode is 0600, as the source may be private. Raises ConfigError."""
    temp_files: dict[Path, Path] = {}
    created: list[Path] = []
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            temp_files[folder / name] = _write_temp_file(folder / f".{name}.{os.getpid()}", text)
        for path, temp_file in temp_files.items():
            _link_into_place(temp_file, path)
            created.append(path)
    except BaseException as error:
        _roll_back(created, temp_files)
        if isinstance(error, OSError):
            message = f"{folder}: cannot be written: {error.strerror}: choose another directory with --out"
            raise ConfigError((message,)) from error
        raise
    finally:
        for temp_file in temp_files.values():
            temp_file.unlink(missing_ok=True)
    return tuple(created)


def _connect_to_api(login: KubeLogin) -> Kube:
    # Imported lazily: importing urllib3 opens a socket, and --offline must open none.
    from stressor.kube.client import connect_cluster

    return connect_cluster(login)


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
    for name in _VARS_DIRS:
        if (folder / name).is_dir():
            yield f"{folder / name} will be read with the inventory, as in Ansible"


def _describe_existing_file(path: Path) -> str:
    return f"{path}: already exists and is not overwritten: use --out FOLDER or --dry-run"


def _write_temp_file(path: Path, text: str) -> Path:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with open(os.open(path, flags, 0o600), "wb") as file:
        try:
            file.write(text.encode())
            file.flush()
            os.fsync(file.fileno())
        except BaseException:
            path.unlink(missing_ok=True)
            raise
    return path


def _link_into_place(temp_file: Path, path: Path) -> None:
    """Use a hard link, which unlike a rename fails if another process has just created `path`."""
    try:
        os.link(temp_file, path)
    except FileExistsError as error:
        raise ConfigError((_describe_existing_file(path),)) from error


def _roll_back(created: Sequence[Path], temp_files: Mapping[Path, Path]) -> None:
    """Remove the created files, unless they have been replaced since."""
    for path in created:
        with suppress(OSError):
            if path.samefile(temp_files[path]):
                path.unlink()
