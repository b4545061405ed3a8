"""Collect facts from all etcd members in parallel. Read-only, over SSH (I6).

Collection stops at a deadline. Responses that arrived by then are used, and everything else is unknown.
"""

import ssl
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from threading import Event

from stressor.access.net.http import TlsError, create_client_context
from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect_in_emergency
from stressor.access.ssh.dialer import STAGGER_S, HandshakeLimiter, RouteProgress, RouteRace
from stressor.access.ssh.routing import RouteCandidate, list_direct_routes
from stressor.base.common.concurrency import Deadline, now_s
from stressor.base.common.framing import parse_facts
from stressor.base.common.metrics_url import parse_port
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.diagnose.member_client import (
    FAST_REQUEST_S,
    MIN_REQUEST_S,
    RESERVE_S,
    SAMPLE_INTERVAL_S,
    MemberClient,
    ResponseStore,
)
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.diagnose.symptoms import (
    MAX_SKEW_S,
    has_disk_wait,
    is_accept_queue_growing,
    is_disk_state_unclear,
    is_pipe_state_unclear,
    is_stopped,
    is_unresponsive,
)
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberData, MemberFacts
from stressor.safety.etcd.model.readings import ClientFiles
from stressor.safety.etcd.probes.database import (
    DatabaseError,
    EmptyDatabaseError,
    create_block_reader,
    read_database,
)
from stressor.safety.etcd.probes.discovery import list_client_certificates, list_config_paths, parse_installation
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts, get_process_start_unix_s
from stressor.safety.etcd.probes.flags import parse_etcd_config
from stressor.safety.etcd.probes.host import (
    HIDDEN_PROCESSES,
    extract_config_text,
    parse_certificates,
    parse_data_dir_info,
    parse_files,
    parse_host_clock,
    parse_log_tail,
    parse_process_scan,
)
from stressor.safety.etcd.probes.scripts import (
    build_data_dir_command,
    build_installation_command,
    build_log_command,
    build_read_files_command,
    build_scan_command,
    build_start_config_command,
)
from stressor.safety.etcd.probes.start_config import COMMAND_LIMITS_S, parse_start_config

MAX_HASH_BYTES = 256 * 2**20
"""A hash reads every key. A database of this size takes about a second and is usually in the page cache. Larger ones
are hashed only with `--prove`."""


LOGIN_S = 14.0
"""Longer than an abort's login timeout: nothing else can be queried meanwhile, and the next route is tried in parallel.
The remaining time is enough for a process scan."""
SCRIPT_S = 6.0
"""Time limit for one script. Each script also limits its own commands that may hang."""
SCAN_S = 10.0
"""A /proc scan takes 0.2 s with 450 processes (measured). All later queries depend on it, and the host may be
overloaded."""
_SEARCH_MARGIN_S = 3.0
"""The time that the search for reset flags has for the unit's files, after systemctl has used up its limit."""
_UID_SEARCH_LEAVES = 256
"""Pages of a db to search for kube-system. They are in the order of writing, and it is among the first objects."""


@dataclass(slots=True)
class HostCollector:
    """Collects all responses from one host. `connect` opens it by route index.

    /proc is read first, because a hung disk cannot block it. The disk, the log and etcd are then queried in parallel,
    and each may fail independently.
    """

    host: Host
    connect: Callable[[Host, int], Remote]
    store: ResponseStore
    now_s: Callable[[], float]
    unix_s: Callable[[], float]
    sleep: Callable[[float], None]
    attempts: int = 1
    etcd_client: MemberClient | None = field(default=None, init=False)
    _connections: list[Remote] = field(default_factory=list, init=False)

    def run(self) -> None:
        """Run all queries. The caller reads the store at the deadline, whether or not this has returned."""
        route = self._select_route()
        if route is None:
            return
        self.store.update(has_logged_in=True)
        remote = self._connections[0]
        metrics_remote, client_remote = self._open_connection(route), self._open_connection(route)
        first_tasks = [partial(self._scan_processes, remote, "scan"), partial(self._read_installation, remote)]
        # Log in now, so that these connections are ready when the etcd queries start.
        first_tasks += [partial(_log_in, connection) for connection in (metrics_remote, client_remote)]
        if self.store.responses.data_dir:
            first_tasks.append(partial(self._read_data_dir, remote))
        self.store.run_tasks(*first_tasks, timeout_s=SCAN_S)
        self._read_configs(remote)
        clocks = (self.now_s, self.sleep)
        url = self.host.etcd_metrics_url
        self.etcd_client = MemberClient(self.store, remote, metrics_remote, client_remote, *clocks, self.attempts, url)
        tasks = [partial(self._measure_clock_and_rescan, remote), partial(self._read_log, remote)]
        tasks.append(partial(self._search_start_config, remote))
        tasks.append(partial(self._read_stored_data, remote))
        self.store.run_tasks(*tasks, partial(self._query_etcd, remote, self.etcd_client))

    def close(self) -> None:
        """Close all connections without waiting."""
        while self._connections:
            self._connections.pop().close()

    def _open_connection(self, route: RouteCandidate) -> Remote:
        remote = self.connect(route.host, route.route)
        self._connections.append(remote)
        return remote

    def _select_route(self) -> RouteCandidate | None:
        """Return the first route on which the login succeeds. An unresponsive route does not delay the next."""
        routes, outcomes = deque(list_direct_routes(self.host)), list[CommandOutcome]()
        working_routes = list[RouteCandidate]()

        def on_outcome(route: RouteCandidate, outcome: CommandOutcome) -> bool:
            outcomes.append(outcome)
            working_routes.extend([route] if isinstance(outcome, Completed) else [])
            return bool(working_routes)

        race = RouteRace[CommandOutcome](
            lambda: routes.popleft() if routes else None,
            self._try_login,
            on_outcome,
            lambda route: TimedOut(route.inventory_host.name, LOGIN_S),
        )
        race.run(HandshakeLimiter(), STAGGER_S, LOGIN_S + 1.0)
        if not working_routes:
            self.store.append("problems", *_describe_login_failures(outcomes))
            self.store.update(has_login_error=any(map(_is_login_error, outcomes)))
        return working_routes[0] if working_routes else None

    def _try_login(self, route: RouteCandidate, _lane: RouteProgress) -> CommandOutcome:
        """Try to log in on a route. The first working connection is kept."""
        remote = self.connect(route.host, route.route)
        remaining_s = min(LOGIN_S, self.store.deadline.remaining_s())
        outcome = remote.run(("true",), deadline_s=remaining_s)
        if isinstance(outcome, Completed) and not self._connections:
            self._connections.append(remote)
        else:
            remote.close()
        return outcome

    def _run_script(self, remote: Remote, label: str, argv: Sequence[str], timeout_s: float = SCRIPT_S) -> str:
        """Run a script and return its output, which may be partial. Failures are recorded as problems."""
        remaining_s = min(timeout_s, self.store.deadline.remaining_s())
        outcome = remote.run(argv, deadline_s=remaining_s)
        if isinstance(outcome, Unreachable):
            self.store.append("problems", f"{label}: {outcome.detail}")
            return ""
        if isinstance(outcome, TimedOut):
            self.store.append("problems", f"{label}: output incomplete after {outcome.after_s:.0f} s")
        return outcome.stdout.decode("utf-8", "replace")

    def _scan_processes(self, remote: Remote, field_name: str) -> None:
        scan = parse_process_scan(self._run_script(remote, "processes", build_scan_command(), SCAN_S))
        if scan is not None:
            self.store.update(**{field_name: scan})

            self.store.append("problems", None if scan.sees_all else HIDDEN_PROCESSES)

    def _read_installation(self, remote: Remote) -> None:
        output = self._run_script(remote, "units", build_installation_command())
        self.store.update(installation=parse_installation(output))

    def _read_data_dir(self, remote: Remote) -> None:
        identity = self.store.responses.identity
        if identity.data_dir is not None:
            argv = build_data_dir_command(identity.data_dir, identity.root, self.store.responses.wal_dir)
            output = self._run_script(remote, "data directory", argv)
            self.store.update(data_dir_info=parse_data_dir_info(output))

    def _read_stored_data(self, remote: Remote) -> None:
        """Read the data directory, and the db of a member that does not respond."""
        responses = self.store.responses
        directory = responses.data_dir_info
        # The first read knew neither the root of etcd's process, nor its volumes and flags.
        if directory is None or directory.has_db is False or responses.identity.pod_data_dir or responses.wal_dir:
            self.store.update(data_dir_info=None)
            self._read_data_dir(remote)
        if responses.identity.etcds != ():
            self.sleep(min(FAST_REQUEST_S, self.store.deadline.remaining_s()))
        responses = self.store.responses
        directory = responses.data_dir_info
        if responses.served_data is not None or directory is None or directory.db_size_bytes is None:
            return
        # On a hung disk, each read would leave a process that cannot be killed.
        if not has_disk_wait(build_member_facts("", responses)):
            self._read_db(remote, directory.db_path, directory.db_size_bytes)

    def _read_db(self, remote: Remote, path: str, size_bytes: int) -> None:
        if size_bytes == 0:
            self.store.update(stored_data=MemberData(revision=0))
            return
        deadline = Deadline.after(min(SCRIPT_S, self.store.deadline.remaining_s()))
        read = create_block_reader(path, partial(_read_block, remote, path, deadline))
        # In a shared etcd, the first UID may be another cluster's. Only the deadline then ends the search.
        wanted_uid = self.store.responses.uid_to_search
        search_leaves = None if wanted_uid else _UID_SEARCH_LEAVES
        try:
            # The revision first, so that it is known even if the search for the UID runs out of time.
            for max_leaves in (0, search_leaves):
                db = read_database(read, size_bytes, max_leaves, wanted_uid)
                data = MemberData(revision=db.revision, cluster_uid=db.cluster_uid, lacks_namespace=db.lacks_namespace)
                self.store.update(stored_data=replace(data, version=db.version))
        except RemoteError as error:
            self.store.append("problems", str(error))
        except EmptyDatabaseError:
            self.store.update(stored_data=MemberData(revision=0))
        except DatabaseError:
            if self._is_db_unused(remote):
                data = self.store.responses.stored_data or MemberData()
                self.store.update(stored_data=replace(data, is_db_damaged=True))

    def _is_db_unused(self, remote: Remote) -> bool:
        """Return whether no process had the db before or after it was read. Pages that change look damaged."""
        scan = parse_process_scan(self._run_script(remote, "processes", build_scan_command()))
        responses = self.store.responses
        identities = (responses.identity, replace(responses, scan=scan).identity)
        return all(identity.etcds == () and identity.lock_owner is None for identity in identities)

    def _read_configs(self, remote: Remote) -> None:
        """Read the configuration files of all candidate processes. They name each one's data directory."""
        responses = self.store.responses
        for path, root in list_config_paths(responses.scan, responses.installation, responses.data_dir).items():
            text = extract_config_text(self._run_script(remote, path, build_read_files_command(root, (path,))))
            self.store.update(configs={**self.store.responses.configs, path: parse_etcd_config(text)})

    def _search_start_config(self, remote: Remote) -> None:
        """Search for reset flags. An unread source forbids a restart, so a slow host gets longer limits."""
        previous_limit_s = 0
        for wanted_limit_s in COMMAND_LIMITS_S:
            limit_s = wanted_limit_s
            if previous_limit_s:
                limit_s = min(wanted_limit_s, int(self.store.deadline.remaining_s() - _SEARCH_MARGIN_S - RESERVE_S))
            if limit_s <= previous_limit_s:
                break
            previous_limit_s = limit_s
            argv = build_start_config_command(self.store.responses.unit, limit_s)
            output = self._run_script(remote, "start configuration", argv, limit_s + _SEARCH_MARGIN_S)
            search = parse_start_config(parse_facts("start_config", output))
            if search is None:
                continue
            # A retry that read less does not replace an earlier result, unless it found a flag.
            if self.store.responses.start_config is None or search.reset_flags or not search.unread:
                self.store.update(start_config=search)
            if search.reset_flags or not search.has_timed_out:
                break
        self._report_start_config_problem()

    def _report_start_config_problem(self) -> None:
        search = self.store.responses.start_config
        if search is None:
            return
        if search.unread and search.has_timed_out:
            self.store.append(
                "problems", f"timed out reading {', '.join(search.unread)}: check the host's load and disk"
            )
        elif search.unread:
            self.store.append("problems", f"could not read {', '.join(search.unread)}")
        elif search.has_timed_out:
            self.store.append("problems", "systemctl timed out: the unit was read from its files, not as it is loaded")

    def _read_log(self, remote: Remote) -> None:
        responses = self.store.responses
        main, scan = responses.identity.main, responses.scan
        file = "" if main is None else main.log_path
        output = self._run_script(remote, "log", build_log_command(file, responses.unit or ""))
        now = None if scan is None else scan.unix_s
        since = get_process_start_unix_s(scan, main)
        self.store.update(log=parse_log_tail(output, since_unix_s=since, now_unix_s=now))

    def _measure_clock_and_rescan(self, remote: Remote) -> None:
        """Measure the host's clock offset over the open connection, then start rescanning."""
        sent_s = self.unix_s()
        output = self._run_script(remote, "clock", ("date", "+%s.%N"))
        round_trip_s = self.unix_s() - sent_s
        host_s, error_s = parse_host_clock(output.strip())
        if host_s is not None and 0.0 <= round_trip_s / 2 + error_s <= MAX_SKEW_S / 2:
            self.store.update(clock_offset_s=host_s - sent_s - round_trip_s / 2)
        if self.store.responses.identity.main is not None:
            self._rescan_until_conclusive(remote)

    def _rescan_until_conclusive(self, remote: Remote) -> None:
        """Rescan after SAMPLE_INTERVAL_S, and repeat while the result is inconclusive.

        The accept queue of an unresponsive member does not grow every second, and a slow disk takes time to distinguish
        from a hung one.
        """
        while self.store.deadline.remaining_s() > SAMPLE_INTERVAL_S + RESERVE_S:
            self.sleep(SAMPLE_INTERVAL_S)
            self._scan_processes(remote, "rescan")
            member = build_member_facts("", self.store.responses)
            if is_pipe_state_unclear(member):
                self.store.update(scan=self.store.responses.rescan)
                continue
            lacks_evidence = is_unresponsive(member) and not is_stopped(member) and not is_accept_queue_growing(member)
            if not lacks_evidence and not is_disk_state_unclear(member):
                return

    def _query_etcd(self, remote: Remote, client: MemberClient) -> None:
        """Query etcd with a certificate that it accepts. Skipped if the process may be a different member."""
        responses = self.store.responses
        if responses.identity.other_data_dir is not None:
            return
        flags = responses.identity.flags
        if flags.get("cert-file"):
            client.tls = self._read_certificates(remote)
        client.query_all()

    def _read_certificates(self, remote: Remote) -> ssl.SSLContext | None:
        """Read the certificates on the host, record their validity, and build a client TLS context."""
        identity = self.store.responses.identity
        candidates = list_client_certificates(identity.flags)
        server_files = candidates[-1]
        server = self.store.responses.scan.apiserver if self.store.responses.scan else None
        argv = () if server is None else server.argv
        api_cert_paths = [arg.partition("=")[2] for arg in argv if arg.startswith("--etcd-certfile=")]
        candidate_paths = [path for files in candidates for path in (files.ca, files.cert, files.key)]
        paths = [
            p for p in dict.fromkeys((*candidate_paths, identity.flags.get("peer-cert-file"), *api_cert_paths)) if p
        ]
        output = self._run_script(remote, "certificates", build_read_files_command(identity.root, paths), SCAN_S)
        texts = parse_files(output, paths)
        for path, text in texts.items():
            if "PRIVATE KEY" not in text:
                self.store.append("certificates", *parse_certificates(path, text))
        return self._build_tls_context(texts, candidates, server_files)

    def _build_tls_context(
        self, texts: dict[str, str], candidates: Sequence[ClientFiles], server_files: ClientFiles
    ) -> ssl.SSLContext | None:
        trusted = "\n".join(texts[path] for path in (server_files.ca, server_files.cert) if path in texts)
        usable = [files for files in candidates if files.cert in texts and files.key in texts]
        if not usable or not trusted:
            self.store.append("problems", "no etcd client certificate could be read on the host")
            return None
        self.store.update(client_files=usable[0])
        try:
            return create_client_context(trusted, texts[usable[0].cert], texts[usable[0].key])
        except TlsError as error:
            self.store.append("problems", str(error))
            return None


def _read_block(remote: Remote, path: str, deadline: Deadline, argv: Sequence[str]) -> bytes:
    """Return one block of a file. Raises RemoteError."""
    if deadline.remaining_s() >= MIN_REQUEST_S:
        outcome = remote.run(argv, deadline_s=deadline.remaining_s())
        if isinstance(outcome, Completed):
            if outcome.returncode != 0:
                raise RemoteError(f"could not read {path}: check its permissions, and the host's disk")
            return outcome.stdout
    raise RemoteError(f"could not read {path} within {SCRIPT_S:.0f} s: check the host's load and disk")


def _log_in(remote: Remote) -> None:
    remote.run(("true",), deadline_s=SCAN_S)


def _is_login_error(outcome: CommandOutcome) -> bool:
    """Return whether the failure points to credentials or SSH configuration, rather than to a dead host."""
    return isinstance(outcome, Unreachable) and outcome.reason in (
        UnreachableReason.AUTH,
        UnreachableReason.KEY_CHANGED,
        UnreachableReason.KEY_UNKNOWN,
        UnreachableReason.SUDO,
        UnreachableReason.FORBIDDEN,
        UnreachableReason.PROTOCOL,
    )


def _describe_login_failures(outcomes: Sequence[CommandOutcome]) -> list[str]:
    """Return the login failure of each route."""
    messages = []
    for outcome in outcomes:
        if isinstance(outcome, Unreachable):
            messages.append(f"{outcome.reason}: {outcome.detail}")
        if isinstance(outcome, TimedOut):
            messages.append(f"SSH login timed out after {outcome.after_s:.0f} s")
    return messages or ["no route"]


BUDGET_S = 20.0
"""Time limit per host, including the login."""
PROVE_BUDGET_S = 60.0
"""Time limit with `--prove`: three consecutive reads of 17 s, the longest that RKE2 and k3s may take."""
PROVE_READ_ATTEMPTS = 3
CLOSE_S = 1.0


@dataclass(frozen=True, slots=True)
class EtcdDiagnoser:
    """Collects member facts over SSH and diagnoses them.

    `connect` opens a host by route index. With `prove`, the time limit is PROVE_BUDGET_S instead of `budget_s`.
    """

    connect: Callable[[Host, int], Remote]
    prove: bool = False
    now_s: Callable[[], float] = now_s
    unix_s: Callable[[], float] = time.time
    sleep: Callable[[float], None] = time.sleep
    budget_s: float = BUDGET_S
    cluster_uid: str | None = None
    """The UID of kube-system that the members must hold, if it is known."""

    def collect_facts(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]:
        """Return the facts of the member on each host, in the order of `hosts`."""
        deadline = Deadline.after(PROVE_BUDGET_S if self.prove else self.budget_s)
        collectors = [self._create_collector(host, deadline) for host in hosts]
        try:
            _wait_for_all([collector.store.start_task(collector.run) for collector in collectors], deadline)
            _wait_for_all(self._start_hash_requests(collectors), deadline)
            return self._build_facts(collectors)
        finally:
            # Closing a hung connection may block.
            _wait_for_all(
                [collector.store.start_task(collector.close) for collector in collectors], Deadline.after(CLOSE_S)
            )

    def diagnose(self, hosts: Sequence[Host]) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
        """Return the diagnosis and the facts that it is based on."""
        member_facts = self.collect_facts(hosts)
        return diagnose_cluster(member_facts, now_unix_s=self.unix_s()), member_facts

    def _build_facts(self, collectors: Sequence[HostCollector]) -> tuple[MemberFacts, ...]:
        facts = [build_member_facts(collector.host.name, collector.store.responses) for collector in collectors]
        return classify_members(facts, self.cluster_uid)

    def _create_collector(self, host: Host, deadline: Deadline) -> HostCollector:
        addresses = tuple(route.address for route in host.routes)
        port = parse_port(host.etcd_metrics_url)
        responses = HostResponses(
            host.etcd_data_dir, addresses=addresses, metrics_port=port, cluster_uid=self.cluster_uid
        )
        store = ResponseStore(responses, deadline)
        attempts = PROVE_READ_ATTEMPTS if self.prove else 1
        clocks = (self.now_s, self.unix_s, self.sleep)
        return HostCollector(host, self.connect, store, *clocks, attempts)

    def _start_hash_requests(self, collectors: Sequence[HostCollector]) -> list[Event]:
        """Request the key-value hash from all fast members, at the highest revision that they all have.

        Slow members are skipped, because a hash reads every key.
        """
        clients = []
        for collector, member in zip(collectors, self._build_facts(collectors), strict=True):
            # The low revision of a wiped member is long compacted on the others.
            if collector.etcd_client and not member.data.is_lost and self._can_hash(collector.store):
                clients.append(collector.etcd_client)
        if len(clients) < 2 or clients[0].store.deadline.remaining_s() < MIN_REQUEST_S:
            return []
        revision = min(client.store.responses.status[-1].revision for client in clients)
        return [client.store.start_task(partial(client.query_hash, revision)) for client in clients]

    def _can_hash(self, store: ResponseStore) -> bool:
        responses = store.responses
        sizes = [sample.db_size_bytes for sample in responses.counters if sample.db_size_bytes is not None]
        is_small = bool(sizes) and (self.prove or sizes[-1] <= MAX_HASH_BYTES)
        is_fast = any(sample.ok and sample.took_s < 1.0 for sample in responses.linearizable)
        return is_small and is_fast and bool(responses.status) and responses.status[-1].revision > 0


def _wait_for_all(events: Sequence[Event], deadline: Deadline) -> None:
    for event in events:
        event.wait(deadline.remaining_s())


def connect_host(host: Host, route: int) -> Remote:
    """Connect to `host` by route index. Falls back to OpenSSH if paramiko cannot log in."""
    return connect_in_emergency(host, route)


def create_diagnoser(prove: bool, cluster_uid: str | None = None) -> EtcdDiagnoser:
    """Create a diagnoser that uses the real SSH backends."""
    return EtcdDiagnoser(connect_host, prove, cluster_uid=cluster_uid)
