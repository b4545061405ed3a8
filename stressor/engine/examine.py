"""Per-host collection. /proc is read first, because a hung disk cannot block it. The disk, the log and etcd are then
queried in parallel, and each may fail independently."""

import ssl
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.core.member import ClientFiles
from stressor.core.symptoms import (
    SKEW_S,
    disk_in_doubt,
    pipe_in_doubt,
    queue_grows,
    silent,
    stopped,
)
from stressor.engine.dialling import STAGGER_S, HandshakeLimiter, RouteProgress, RouteRace
from stressor.engine.etcd_asks import RESERVE_S, WINDOW_S, EtcdAsks
from stressor.engine.reach import RouteCandidate, list_direct_routes
from stressor.engine.sheet import Sheet
from stressor.model import Host
from stressor.probes import papers, processes, site
from stressor.probes.etcd_flags import of_file
from stressor.probes.host_scripts import (
    log_argv,
    look_argv,
    papers_argv,
    place_argv,
    site_argv,
)
from stressor.probes.identity import client_files, config_paths
from stressor.probes.member_facts import began_unix_s, facts
from stressor.remote.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.remote.tls import TlsError, context

LOGIN_S = 14.0
"""Longer than an abort's login timeout: nothing else can be queried meanwhile, and the next route is tried in parallel.
The remaining time is enough for a process scan."""
SCRIPT_S = 6.0
"""Time limit for one script. Each script also limits its own commands that may hang."""
LOOK_S = 10.0
"""A /proc scan takes 0.2 s with 450 processes (measured). All later queries depend on it, and the host may be
overloaded."""


@dataclass(slots=True)
class Examination:
    """Collects all responses from one host. `connect` opens it by route index."""

    host: Host
    connect: Callable[[Host, int], Remote]
    sheet: Sheet
    now_s: Callable[[], float]
    unix_s: Callable[[], float]
    pause: Callable[[float], None]
    tries: int = 1
    asks: EtcdAsks | None = field(default=None, init=False)
    _open: list[Remote] = field(default_factory=list, init=False)

    def run(self) -> None:
        """Run all queries. The caller reads the store at the deadline, whether or not this has returned."""
        way = self._way()
        if way is None:
            return
        remote, pages, clients = self._open[0], self._connected(way), self._connected(way)
        first = [partial(self._look, remote, "scan"), partial(self._site, remote)]
        # Log in now, so that these connections are ready when the etcd queries start.
        first += [partial(_log_in, one) for one in (pages, clients)]
        if self.sheet.told.data_dir:
            first.append(partial(self._place, remote))
        self.sheet.all(*first, most_s=LOOK_S)
        self._config(remote)
        clocks = (self.now_s, self.pause)
        url = self.host.etcd_metrics_url
        self.asks = EtcdAsks(self.sheet, remote, pages, clients, *clocks, self.tries, url)
        chores = [partial(self._again, remote), partial(self._log, remote)]
        place = self.sheet.told.place
        # The directory may exist only below the root of etcd's process, which is known by now.
        if place is None or place.has_db is False:
            chores.append(partial(self._place, remote))
        self.sheet.all(*chores, partial(self._etcd, remote, self.asks))

    def close(self) -> None:
        """Close all connections without waiting."""
        while self._open:
            self._open.pop().close()

    def _connected(self, way: RouteCandidate) -> Remote:
        remote = self.connect(way.host, way.route)
        self._open.append(remote)
        return remote

    def _way(self) -> RouteCandidate | None:
        """Return the first route on which the login succeeds. An unresponsive route does not delay the next."""
        ways, answers = deque(list_direct_routes(self.host)), list[CommandOutcome]()
        inside = list[RouteCandidate]()

        def hears(way: RouteCandidate, outcome: CommandOutcome) -> bool:
            answers.append(outcome)
            inside.extend([way] if isinstance(outcome, Completed) else [])
            return bool(inside)

        race = RouteRace[CommandOutcome](
            lambda: ways.popleft() if ways else None,
            self._knock,
            hears,
            lambda way: TimedOut(way.inventory_host.name, LOGIN_S),
        )
        race.run(HandshakeLimiter(), STAGGER_S, LOGIN_S + 1.0)
        if not inside:
            self.sheet.add("problems", *_why_not(answers))
        return inside[0] if inside else None

    def _knock(self, way: RouteCandidate, _lane: RouteProgress) -> CommandOutcome:
        """Try to log in on a route. The first working connection is kept."""
        remote = self.connect(way.host, way.route)
        left_s = min(LOGIN_S, self.sheet.deadline.remaining_s())
        outcome = remote.run(("true",), deadline_s=left_s)
        if isinstance(outcome, Completed) and not self._open:
            self._open.append(remote)
        else:
            remote.close()
        return outcome

    def _said(self, remote: Remote, what: str, argv: Sequence[str], most_s: float = SCRIPT_S) -> str:
        """Run a script and return its output, which may be partial. Failures are recorded as problems."""
        left_s = min(most_s, self.sheet.deadline.remaining_s())
        outcome = remote.run(argv, deadline_s=left_s)
        if isinstance(outcome, Unreachable):
            self.sheet.add("problems", f"{what}: {outcome.detail}")
            return ""
        if isinstance(outcome, TimedOut):
            self.sheet.add("problems", f"{what}: output incomplete after {outcome.after_s:.0f} s")
        return outcome.stdout.decode("utf-8", "replace")

    def _look(self, remote: Remote, name: str) -> None:
        found = processes.parse(self._said(remote, "processes", look_argv(), LOOK_S))
        if found is not None:
            self.sheet.note(**{name: found})
            unseen = "some processes could not be inspected; log in as root or use sudo"
            self.sheet.add("problems", *([] if found.sees_all else [unseen]))

    def _site(self, remote: Remote) -> None:
        self.sheet.note(installation=site.parse(self._said(remote, "units", site_argv())))

    def _place(self, remote: Remote) -> None:
        found = self.sheet.told.identity
        if found.data_dir is not None:
            said = self._said(remote, "data directory", place_argv(found.data_dir, found.root))
            self.sheet.note(data_dir_info=papers.parse_place(said))

    def _config(self, remote: Remote) -> None:
        """Read the configuration files of all candidate processes. They name each one's data directory."""
        told = self.sheet.told
        for path, root in config_paths(told.look, told.site, told.data_dir).items():
            text = papers.parse_config(self._said(remote, path, papers_argv(root, (path,))))
            self.sheet.note(configs={**self.sheet.told.configs, path: of_file(text)})

    def _log(self, remote: Remote) -> None:
        told = self.sheet.told
        main, look = told.identity.main, told.look
        file = "" if main is None else main.log_path
        said = self._said(remote, "log", log_argv(file, told.unit or ""))
        now = None if look is None else look.unix_s
        since = began_unix_s(look, main)
        self.sheet.note(log=papers.parse_log(said, since_unix_s=since, now_unix_s=now))

    def _again(self, remote: Remote) -> None:
        """Measure the host's clock offset over the open connection, then start rescanning."""
        sent_s = self.unix_s()
        said = self._said(remote, "clock", ("date", "+%s.%N"))
        trip_s = self.unix_s() - sent_s
        host_s, blur_s = processes.clock(said.strip())
        if host_s is not None and 0.0 <= trip_s / 2 + blur_s <= SKEW_S / 2:
            self.sheet.note(clock_offset_s=host_s - sent_s - trip_s / 2)
        if self.sheet.told.identity.main is not None:
            self._watch(remote)

    def _watch(self, remote: Remote) -> None:
        """Rescan after SAMPLE_INTERVAL_S, and repeat while the result is inconclusive.

        The accept queue of an unresponsive member does not grow every second, and a slow disk takes time to distinguish
        from a hung one.
        """
        while self.sheet.deadline.remaining_s() > WINDOW_S + RESERVE_S:
            self.pause(WINDOW_S)
            self._look(remote, "rescan")
            own = facts("", self.sheet.told)
            if pipe_in_doubt(own):
                self.sheet.note(scan=self.sheet.told.look_again)
                continue
            deaf = silent(own) and not stopped(own) and not queue_grows(own)
            if not deaf and not disk_in_doubt(own):
                return

    def _etcd(self, remote: Remote, asks: EtcdAsks) -> None:
        """Query etcd with a certificate that it accepts. Skipped if the process may be a different member."""
        told = self.sheet.told
        if told.identity.other_data_dir is not None:
            return
        flags = told.identity.flags
        if flags.get("cert-file"):
            asks.tls = self._papers(remote)
        asks.all()

    def _papers(self, remote: Remote) -> ssl.SSLContext | None:
        """Read the certificates on the host, record their validity, and build a client TLS context."""
        found = self.sheet.told.identity
        offers = client_files(found.flags)
        own = offers[-1]
        server = self.sheet.told.look.apiserver if self.sheet.told.look else None
        words = () if server is None else server.argv
        more = [word.partition("=")[2] for word in words if word.startswith("--etcd-certfile=")]
        named = [path for one in offers for path in (one.ca, one.cert, one.key)]
        paths = [p for p in dict.fromkeys((*named, found.flags.get("peer-cert-file"), *more)) if p]
        said = self._said(remote, "certificates", papers_argv(found.root, paths), LOOK_S)
        texts = papers.parse_papers(said, paths)
        for path, text in texts.items():
            if "PRIVATE KEY" not in text:
                self.sheet.add("certificates", *papers.certificates(path, text))
        return self._context(texts, offers, own)

    def _context(self, texts: dict[str, str], offers: Sequence[ClientFiles], own: ClientFiles) -> ssl.SSLContext | None:
        trusted = "\n".join(texts[path] for path in (own.ca, own.cert) if path in texts)
        usable = [one for one in offers if one.cert in texts and one.key in texts]
        if not usable or not trusted:
            self.sheet.add("problems", "no etcd client certificate could be read on the host")
            return None
        self.sheet.note(client_files=usable[0])
        try:
            return context(trusted, texts[usable[0].cert], texts[usable[0].key])
        except TlsError as error:
            self.sheet.add("problems", str(error))
            return None


def _log_in(remote: Remote) -> None:
    remote.run(("true",), deadline_s=LOOK_S)


def _why_not(answers: Sequence[CommandOutcome]) -> list[str]:
    """Return the login failure of each route."""
    said = []
    for one in answers:
        if isinstance(one, Unreachable):
            said.append(f"{one.reason}: {one.detail}")
        if isinstance(one, TimedOut):
            said.append(f"SSH login timed out after {one.after_s:.0f} s")
    return said or ["no route"]
