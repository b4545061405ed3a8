"""What a login needs besides the network: key files, an agent, certificates and a proxy command.

These are checked before `ssh` starts, because sshd penalises failed logins, and named when a login fails.
"""

import shutil
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.access.ssh.agent import AGENT_TIMEOUT_S, Agent
from stressor.access.ssh.agent_choice import AgentSelector, has_required_key, record_accepted_agent
from stressor.access.ssh.base import SshError, UnreachableReason, list_hops
from stressor.access.ssh.key_lifetime import parse_certificate_validity, parse_private_key_type
from stressor.access.ssh.openssh_config import get_agent_variable, list_key_paths
from stressor.base.common import userfile
from stressor.base.model.hosts import Route

_MAX_KEY_BYTES = 64 * 1024
_NO_PROMPT_ENV = {"SSH_ASKPASS": "false", "SSH_ASKPASS_REQUIRE": "never", "SHELL": "/bin/sh"}
"""ssh runs a ProxyCommand with $SHELL, and its arguments are quoted for sh."""


@dataclass(frozen=True, slots=True)
class LoginContext:
    """The environment for the `ssh` processes of one login, and the agents that it uses.

    `hop_agents` is keyed by the index of the hop. `agent_error` is set if an agent is missing, so that only key files
    can be offered. `rejected_agents` are those of the first try, if this is the second.
    """

    route: Route
    base_env: Mapping[str, str] = field(repr=False)
    selector: AgentSelector
    hop_agents: Mapping[int, Agent]
    agent_error: SshError | None = None
    rejected_agents: tuple[Agent, ...] = ()

    @property
    def agents(self) -> tuple[Agent, ...]:
        return tuple(self.hop_agents.values())

    @property
    def env(self) -> dict[str, str]:
        sockets = {get_agent_variable(index): agent.socket_path for index, agent in self.hop_agents.items()}
        return build_ssh_env(self.base_env) | sockets

    def switch_agents(self, remaining_s: float) -> LoginContext | None:
        """Return the second try after a rejection, or None if there is no other agent or this was the second try."""
        if self.rejected_agents:
            return None
        self.selector.timeout_s = min(self.selector.timeout_s, remaining_s)
        hops = list_hops(self.route)
        # Any hop may have refused. One whose agent holds its key is the least likely, so it keeps that agent.
        suspects = [index for index, agent in self.hop_agents.items() if not has_required_key(agent, hops[index])]
        hop_agents = dict(self.hop_agents)
        for index in suspects or self.hop_agents:
            rejected = self.hop_agents[index]
            hop_agents[index] = self.selector.select_agent(hops[index], rejected=rejected) or rejected
        if hop_agents == self.hop_agents:
            return None
        return replace(self, hop_agents=hop_agents, rejected_agents=self.agents)

    def record_success(self) -> None:
        """Make later logins start with the agents of a successful second try."""
        if self.rejected_agents:
            hops = list_hops(self.route)
            for index, agent in self.hop_agents.items():
                record_accepted_agent(hops[index], agent)

    def explain_failure(self, error: SshError, output: str = "") -> SshError:
        """Add the likely cause and its remedy to a failed login. `output` is the proxy command's last message."""
        if error.reason is UnreachableReason.AUTH:
            explained = self._explain_refusal(error)
            return SshError(explained.reason, explained.detail, refused_address=error.refused_address)
        proxies = [get_proxy_program(hop.proxy_command) for hop in list_hops(self.route) if hop.proxy_command]
        causes = []
        if proxies and error.reason in (UnreachableReason.SILENT, UnreachableReason.LOST):
            message = f" ({output})" if output else ""
            causes.append(f"check that the proxy command {proxies[0]} is logged in and needs no prompt{message}")
        if self.agents and error.reason is UnreachableReason.SILENT:
            causes.append(f"the SSH agent at {self.agents[0].socket_path} may be waiting for a touch or confirmation")
        return SshError(error.reason, "; ".join((error.detail, *causes)))

    def _explain_refusal(self, error: SshError) -> SshError:
        if self.agent_error is not None:
            return self.agent_error
        tried_agents = (*self.rejected_agents, *self.agents)
        expiry = describe_expired_certificate(self.route, tried_agents)
        if expiry is not None:
            return SshError(error.reason, f"{expiry} ({error.detail})")
        if self.agents:
            sockets = " or at ".join(dict.fromkeys(agent.socket_path for agent in tried_agents))
            causes = [f"no key in the SSH agent at {sockets} was accepted", *self.selector.list_problems()]
            remedy = f"{', and '.join(causes)}: load the key with ssh-add"
            return SshError(error.reason, f"{error.detail.removesuffix('.')}; {remedy}")
        return error


def get_proxy_program(argv: tuple[str, ...]) -> str:
    """Return the program of a proxy command, also if it is wrapped in `sh -c "exec PROGRAM ..."`."""
    words = argv[2].split() if argv[1:2] == ("-c",) and argv[2:] else []
    return words[1] if words[:1] == ["exec"] and words[1:] else argv[0]


def build_ssh_env(env: Mapping[str, str]) -> dict[str, str]:
    """Return `env` for an `ssh` that can open no passphrase dialog."""
    return {**env, **_NO_PROMPT_ENV}


def prepare_login(route: Route, env: Mapping[str, str], remaining_s: float) -> LoginContext:
    """Choose each hop's agent. Raises SshError if a hop lacks its proxy program, or has nothing to log in with."""
    selector = AgentSelector(env, min(AGENT_TIMEOUT_S, remaining_s / 3))
    hop_agents, agent_error = {}, None
    for index, hop in enumerate(list_hops(route)):
        _require_proxy_program(hop)
        if hop.agent_socket is None:
            continue
        agent = selector.select_agent(hop)
        if agent is not None:
            hop_agents[index] = agent
        elif any(map(is_unlocked_key, list_key_paths(hop))):
            agent_error = selector.build_no_agent_error()
        else:
            raise selector.build_no_agent_error()
    return LoginContext(route, env, selector, hop_agents, agent_error)


def _require_proxy_program(hop: Route) -> None:
    if hop.proxy_command and shutil.which(hop.proxy_command[0]) is None:
        detail = f"the proxy command {hop.proxy_command[0]} was not found: install it, or add its directory to PATH"
        raise SshError(UnreachableReason.NO_ROUTE, detail)


def is_unlocked_key(path: str) -> bool:
    """Return whether `path` is a private key without a passphrase."""
    key_type = parse_private_key_type(_read_key_file(path))
    return key_type is not None and not key_type.locked


def is_agent_key(path: str) -> bool:
    """Return whether `path` can only identify a key in an agent: it has a passphrase, or is a public key."""
    text = _read_key_file(path)
    key_type = parse_private_key_type(text)
    return text.startswith(("ssh-", "ecdsa-", "sk-")) if key_type is None else key_type.locked


def list_certificate_paths(hop: Route) -> tuple[str, ...]:
    """Return the hop's certificate files, or else those that ssh looks for beside its keys."""
    return hop.certificate_paths or tuple(f"{path}-cert.pub" for path in list_key_paths(hop))


def describe_expired_certificate(route: Route, agents: Sequence[Agent] = ()) -> str | None:
    """Describe the first expired user certificate in the route's files or in `agents`, with the remedy."""
    paths = dict.fromkeys(path for hop in list_hops(route) for path in list_certificate_paths(hop))
    in_files = [(path, _read_key_file(path)) for path in paths]
    in_agents = [(f"in the SSH agent at {agent.socket_path}", key) for agent in agents for key in agent.keys]
    return find_expired_certificate((*in_files, *in_agents), time.time())


def find_expired_certificate(certificates: Iterable[tuple[str, str]], now_unix_s: float) -> str | None:
    """Describe the first expired one of (location, text). Text that is not a user certificate is skipped."""
    for location, text in certificates:
        try:
            _, ends_unix_s = parse_certificate_validity(text)
        except ValueError:
            continue
        if ends_unix_s <= now_unix_s:
            expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ends_unix_s))
            return f"the SSH certificate {location} expired at {expiry}: renew it and retry"
    return None


def _read_key_file(path: str) -> str:
    """Return the file's text, or "" if it is not a readable regular file. A named pipe would block."""
    try:
        userfile.check_regular_file(path)
        with open(path, "rb") as file:
            return file.read(_MAX_KEY_BYTES).decode("utf-8", "replace")
    except OSError:
        return ""
