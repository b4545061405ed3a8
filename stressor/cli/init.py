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

from stressor.cli.init_facts import (
    Api,
    Asked,
    OpenApi,
    Source,
    api_of,
    distro_of_nodes,
    known_hosts,
    pin_of,
    source_of,
)
from stressor.cli.output import output_option
from stressor.config.ansible_inventory import Ask
from stressor.config.distros import DISTROS_BY_NAME, LAYOUTS
from stressor.config.draft import (
    INVENTORY_NAME,
    SETTINGS_NAME,
    Draft,
    inventory_text,
    read_back,
    settings_text,
)
from stressor.config.draft_hosts import described_nodes, join
from stressor.config.draft_trust import describe_authorities, with_trust
from stressor.config.draft_values import absolute, cluster_name, readable
from stressor.errors import ConfigError, ExitCode
from stressor.kube.base import Kube
from stressor.kube.login import KubeLogin
from stressor.playbooks import find_ansible
from stressor.report.lines import escape_to_ascii

SCHEMA_VERSION = 1

_LEFT_OUT = "left out"
_BESIDE = ("group_vars", "host_vars")


@dataclass(frozen=True, slots=True)
class Drafted:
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
def init(output: str, **typed: Any) -> None:
    """Generate inventory.yaml and stressor.yaml from a kubeconfig, a host list or an Ansible inventory.

    Without --hosts, --from-ansible or --from-lab, the hosts are the cluster's nodes. init does not connect to any
    host and never overwrites a file.

    \b
    Example:
      stressor init --user ops --key ~/.ssh/staging --become
    """
    asked = Asked(**typed)
    if not asked.dry_run:
        refuse_existing(asked.out)
    found = find_ansible(sys.executable, os.environ.get("PATH"))
    drafted = make(asked, os.environ, _connect, None if found is None else found.run_program)
    for note in drafted.notes:
        click.echo(f"NOTE      {note}", err=True)
    if asked.dry_run:
        click.echo(f"# {INVENTORY_NAME}\n{drafted.inventory}\n# {SETTINGS_NAME}\n{drafted.settings}")
        click.echo("nothing was written", err=True)
        return
    texts = {INVENTORY_NAME: drafted.inventory, SETTINGS_NAME: drafted.settings}
    written = publish(asked.out, texts)
    next_command = f"stressor preflight --inventory {shlex.quote(str(asked.out / INVENTORY_NAME))}"
    if output == "json":
        click.echo(_json(written, drafted.notes, next_command))
        return
    for path in written:
        click.echo(f"WRITTEN   {path}")
    click.echo(f"NEXT      {next_command}")


def _json(written: Sequence[Path], notes: Sequence[str], next_command: str) -> str:
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass",
        "exit_code": int(ExitCode.PASS),
        "next_command": next_command,
        "written": [str(path) for path in written],
        "notes": list(notes),
    }
    return json.dumps(document, indent=2)


def make(asked: Asked, env: Mapping[str, str], open_api: OpenApi, ask: Ask | None) -> Drafted:
    """Generate both files without writing them. Raises ConfigError.

    `run_ansible` is None if Ansible is not installed.
    """
    login = _login(asked, env)
    source = source_of(asked, env, ask)
    api = api_of(asked, source, env, open_api)
    draft, notes = _draft(asked, source, api, login, env)
    text = inventory_text(draft)
    read_back(draft, text, asked.out.absolute())
    told = (*source.notes, *notes, *_left_to_do(draft, api), *_beside(asked.out))
    # Notes contain names from the API or from files, and are printed to a terminal.
    return Drafted(text, settings_text(draft), tuple(map(escape_to_ascii, told)))


def refuse_existing(folder: Path) -> None:
    """Raise ConfigError if either output file exists."""
    there = [p for p in (folder / INVENTORY_NAME, folder / SETTINGS_NAME) if os.path.lexists(p)]
    if there:
        raise ConfigError(tuple(map(_exists, there)))


def publish(folder: Path, texts: Mapping[str, str]) -> tuple[Path, ...]:
    """Create all files atomically, or none. Mode is 0600, as the source may be private. Raises ConfigError."""
    drafts: dict[Path, Path] = {}
    made: list[Path] = []
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            drafts[folder / name] = _draft_file(folder / f".{name}.{os.getpid()}", text)
        for path, draft in drafts.items():
            _link(draft, path)
            made.append(path)
    except BaseException as error:
        _take_back(made, drafts)
        if isinstance(error, OSError):
            told = f"{folder}: cannot be written: {error.strerror}: choose another directory with --out"
            raise ConfigError((told,)) from error
        raise
    finally:
        for draft in drafts.values():
            draft.unlink(missing_ok=True)
    return tuple(made)


def _connect(login: KubeLogin) -> Kube:
    # Imported lazily: importing urllib3 opens a socket, and --offline must open none.
    from stressor.kube.client import connect_cluster

    return connect_cluster(login)


def _login(asked: Asked, env: Mapping[str, str]) -> Mapping[str, object]:
    """Convert the login options to inventory variables for all hosts."""
    key = None if asked.key is None else absolute(asked.key)
    if key is not None and not Path(_home(key, env)).is_file():
        raise ConfigError((f"--key {asked.key}: no such file",))
    return readable(
        (
            ("--user", "ansible_user", asked.user),
            ("--become", "ansible_become", asked.become),
            ("--key", "ansible_ssh_private_key_file", key),
        )
    )


def _home(path: str, env: Mapping[str, str]) -> str:
    home = env.get("HOME")
    return home + path[1:] if home and path.startswith("~/") else os.path.expanduser(path)


def _draft(
    asked: Asked, source: Source, api: Api, login: Mapping[str, object], env: Mapping[str, str]
) -> tuple[Draft, tuple[str, ...]]:
    """Combine all sources into a draft, with notes on how hosts match nodes."""
    described = source.hosts if source.hosts is not None else described_nodes(api.nodes or ())
    distro, distro_reason = distro_of_nodes(asked.distro, api.nodes, is_kubespray=source.is_kubespray)
    joined = join(described, api.nodes, distro, keep_all=source.keep_all)
    files = tuple(known_hosts(env))
    hosts = tuple(with_trust(host, files) for host in joined.hosts)
    uid, uid_problem = pin_of(source, api)
    cluster, cluster_note = _name(asked, source, api, uid)
    left_out = (note for note in joined.notes if note.startswith(_LEFT_OUT))
    draft = Draft(
        cluster=cluster,
        hosts=hosts,
        sources=(*source.shown, *_shown(api)),
        cluster_note=cluster_note,
        login=login,
        carried=source.cluster,
        kubeconfig=api.path,
        context=api.context,
        uid=uid,
        uid_problem=uid_problem,
        distro=distro,
        distro_reason=distro_reason,
        api_port=api.port(hosts),
        unlisted=joined.unlisted,
        left_out=(*source.notes, *left_out),
    )
    return draft, (*joined.notes, *describe_authorities(hosts, files))


def _name(asked: Asked, source: Source, api: Api, uid: str | None) -> tuple[str, str]:
    told = source.cluster.get("stressor_cluster")
    if asked.cluster is None and told is None:
        return cluster_name(api.kubeconfig.cluster.name if api.kubeconfig else None, uid)
    typed = readable((("--cluster", "stressor_cluster", asked.cluster),))
    return str(typed.get("stressor_cluster", told)), ""


def _shown(api: Api) -> Iterator[str]:
    if api.kubeconfig is not None:
        where = f"context {api.kubeconfig.context.name} of {', '.join(api.kubeconfig.paths)}"
        yield f"{where} and its API" if api.nodes is not None else where


def _left_to_do(draft: Draft, api: Api) -> Iterator[str]:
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
    if draft.distro is not None and guesses_url and LAYOUTS[draft.distro].caveat:
        yield LAYOUTS[draft.distro].caveat
    if draft.unwatched_bystanders:
        names = ", ".join(host.name for host in draft.unwatched_bystanders)
        yield f"no gate would read the etcd of {names}: set etcd_metrics_url or stressor_etcd_none"
    if draft.untrusted:
        names = ", ".join(host.name for host in draft.untrusted)
        yield f"no trusted host key for {names}: read each fingerprint at the host's console:"
        yield "  ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub; then set stressor_host_key"
    if draft.bystanders_asked:
        yield "no bystanders declared: list hosts that share storage in `bystanders`, or set stressor_bystanders_none"


def _beside(folder: Path) -> Iterator[str]:
    for name in _BESIDE:
        if (folder / name).is_dir():
            yield f"{folder / name} will be read with the inventory, as in Ansible"


def _exists(path: Path) -> str:
    return f"{path}: already exists and is not overwritten: use --out FOLDER or --dry-run"


def _draft_file(path: Path, text: str) -> Path:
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


def _link(draft: Path, path: Path) -> None:
    """Use a hard link, which unlike a rename fails if another process has just created `path`."""
    try:
        os.link(draft, path)
    except FileExistsError as error:
        raise ConfigError((_exists(path),)) from error


def _take_back(made: Sequence[Path], drafts: Mapping[Path, Path]) -> None:
    """Remove the created files, unless they have been replaced since."""
    for path in made:
        with suppress(OSError):
            if path.samefile(drafts[path]):
                path.unlink()
