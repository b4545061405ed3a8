"""`stressor manifests`: YAML, JSON and unit files for others to apply. Changes nothing."""

import os
import re
import sys
from collections.abc import Iterable

import click
import yaml

from stressor.cli.planning import limit_s
from stressor.config.builtin_suites import resolve_phase_file
from stressor.config.units import duration_s
from stressor.errors import ConfigError
from stressor.manifests import alerts, cronjob, rbac, systemd
from stressor.manifests.dashboard import dashboard
from stressor.manifests.rbac import Extras, Manifest, Profile
from stressor.manifests.schedule import More
from stressor.manifests.systemd import usable
from stressor.report.lines import WIDTH, command

_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
"""RFC 1123, as the API has it of namespaces."""
_USER = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")
_CALENDAR = re.compile(r"[A-Za-z0-9*:,./~_ +-]+")
_PATHS = "systemd would read this path otherwise: letters, digits and `_@+:,./-` only"
_more_argument = click.argument("more", nargs=-1, metavar="[-- OPTION OF NIGHTLY...]")
_ABOUT = {
    Profile.READONLY: """\
# What `stressor preflight` reads. This login cannot run load, and preflight
# says so.
""",
    Profile.PPROF: """\
# What `stressor profile collect` asks for, and no other verb. `get` on nodes/proxy
# also runs commands in every container of the cluster: whoever has this login is
# an administrator. Bind it for as long as profiles are wanted.
""",
    Profile.RUN: """\
# What `stressor run` asks for, its clean-up included. Each run makes a
# namespace with a new name, and Kubernetes grants nothing by the beginning of a
# name: whoever has this login may make Jobs in every namespace, with every
# service account there, and delete any. Keep it like an administrator's.
""",
}


@click.group()
def manifests() -> None:
    """Print what others need for stressor: a cluster, a machine, a Prometheus, a Grafana. Applies
    nothing: read it first."""


@manifests.command(name="rbac")
@click.option(
    "--profile",
    type=click.Choice([str(one) for one in Profile]),
    default=str(Profile.READONLY),
    show_default=True,
    help="readonly: what preflight reads. run: what a run needs. pprof: `profile collect`.",
)
@click.option("--namespace", default="stressor", show_default=True, help="Of the service account.")
@click.option("--api-load", is_flag=True, help="For phases of kind api.")
@click.option("--ceph", is_flag=True, help="Where a Ceph is asked what volumes stand on.")
@click.option("--openshift", is_flag=True, help="For quotas of a whole OpenShift cluster.")
def roles(profile: str, namespace: str, api_load: bool, ceph: bool, openshift: bool) -> None:
    """A service account and the least rights for it, for: kubectl apply -f -

    The profile `run` is nearly an administrator's. What it prints says why.
    """
    _refuse_namespace(namespace)
    extras = Extras(api_load=api_load, ceph=ceph, openshift=openshift)
    chosen = Profile(profile)
    click.echo(_ABOUT[chosen] + as_yaml(rbac.roles(chosen, extras, namespace)), nl=False)


@manifests.command(name="cronjob")
@click.option("--image", required=True, help="With stressor in it. None is published: make one.")
@click.option("--schedule", required=True, metavar="CRON", help="When: '0 2 * * *' is at two.")
@click.option("--time-zone", default="Etc/UTC", show_default=True, help="Of that, as Europe/Berlin.")
@click.option("--max-duration", required=True, metavar="2h", help="As of `stressor run`.")
@click.option("--why-in-pod", required=True, metavar="REASON", help="Why the tested cluster cannot end it.")
@click.option("--namespace", default="stressor", show_default=True, help="Must be there already.")
@_more_argument
def nightly(
    image: str,
    schedule: str,
    time_zone: str,
    max_duration: str,
    why_in_pod: str,
    namespace: str,
    more: tuple[str, ...],
) -> None:
    """A CronJob that starts `stressor nightly`, for another cluster than the tested one.

    In the tested cluster the load may end the pod that watches it. A run in a pod is refused
    unless somebody writes down why that cannot be; REASON stands in the report.
    """
    _refuse_namespace(namespace)
    told = cronjob.Nightly(
        image,
        schedule,
        time_zone,
        namespace,
        _reason(why_in_pod),
        max_duration,
        _seconds(max_duration),
        _more(more),
    )
    files = " ".join(f"--from-file={name}" for name in cronjob.FILES)
    secret = command(f"kubectl create secret generic stressor --namespace {namespace} {files}")
    about = "".join(f"#{line}\n" for line in (" It needs a Secret, made of these files:", *secret))
    click.echo(about + as_yaml(cronjob.cronjob(told)), nl=False)


@manifests.group(name="systemd")
def units() -> None:
    """A service that starts `stressor nightly` on this machine, and its timer."""


@units.command()
@click.argument("phasefile")
@click.option("--inventory", required=True, help="An Ansible inventory (YAML).")
@click.option("--max-duration", required=True, metavar="2h", help="As of `stressor run`.")
@click.option("--user", default="stressor", show_default=True, help="Who can read its files.")
@_more_argument
def service(phasefile: str, inventory: str, max_duration: str, user: str, more: tuple[str, ...]) -> None:
    """The service, for /etc/systemd/system/NAME.service. Its state is in /var/lib/stressor."""
    suite = str(resolve_phase_file(phasefile))
    python, phases, hosts = map(os.path.abspath, (sys.executable, suite, inventory))
    mistakes = [f"{path!a}: {_PATHS}" for path in (python, phases, hosts) if not usable(path)]
    if _USER.fullmatch(user) is None:
        mistakes.append(f"--user {user!a}: is no name of a user")
    if mistakes:
        raise ConfigError(tuple(mistakes))
    told = systemd.Service(python, phases, hosts, max_duration, _seconds(max_duration), user, _more(more))
    click.echo(systemd.service(told), nl=False)


@units.command()
@click.option("--on-calendar", required=True, metavar="TIME", help="As '*-*-* 02:00', at two.")
def timer(on_calendar: str) -> None:
    """The timer, for /etc/systemd/system/NAME.timer, with the NAME of the service.

    `systemd-analyze calendar TIME` says when that is.
    """
    if _CALENDAR.fullmatch(on_calendar) is None:
        raise ConfigError((f"--on-calendar {on_calendar!a}: write it like '*-*-* 02:00'",))
    click.echo(systemd.timer(on_calendar), nl=False)


@manifests.command(name="alerts")
@click.option(
    "--missing-after",
    type=click.IntRange(1),
    default=alerts.MISSING_AFTER_H,
    show_default=True,
    metavar="HOURS",
    help="A run is missed when none has ended for so long.",
)
def alert_rules(missing_after: int) -> None:
    """Alert rules, for rule_files of a Prometheus that is told of runs by stressor exporter."""
    # Each sentence on one line, however long: it names commands, which somebody will copy.
    found = yaml.safe_dump(alerts.rules(missing_after), sort_keys=False, width=sys.maxsize)
    click.echo(found, nl=False)


@manifests.command(name="dashboard")
def grafana() -> None:
    """A dashboard, for Grafana to import."""
    click.echo(dashboard(), nl=False)


def _refuse_namespace(name: str) -> None:
    if _LABEL.fullmatch(name) is None:
        raise ConfigError((f"--namespace {name!a}: use small letters, digits and `-`",))


def _reason(text: str) -> str:
    if not text.strip():
        raise ConfigError(("--why-in-pod is empty: a run in a pod needs a reason",))
    return text


def _more(words: tuple[str, ...]) -> More:
    """What no night would take is told now, and not at two. Raises ConfigError."""
    if not words:
        return More()
    # Here and not above: they bring all that a run needs.
    from stressor.cli.nightly import nightly as night
    from stressor.cli.run import run

    try:
        own = night.make_context("nightly", [os.devnull, *words]).params
        passed = run.make_context("run", list(own["words"])).params
        if passed["max_duration"] or passed["inventory"] or passed["detach"]:
            raise ValueError("--max-duration, --inventory and --detach are not for here")
        if not all(word.isprintable() for word in words):
            raise ValueError("printable letters only")
        within = own["confirm_within"]
        return More(words, None if within is None else duration_s(within))
    except click.UsageError as error:
        raise ConfigError((f"options of nightly: {error.format_message()}",)) from error
    except ValueError as error:
        raise ConfigError((f"options of nightly: {error}",)) from error


def _seconds(max_duration: str) -> float:
    found = limit_s(max_duration)
    assert found is not None
    return found


def as_yaml(documents: Iterable[Manifest]) -> str:
    """One file for kubectl, its keys in the order in which people write them."""
    return yaml.safe_dump_all(documents, sort_keys=False, explicit_start=True, default_flow_style=None, width=WIDTH)
