"""Chooses between the two agents that a hop may use: the pinned one, and the one at $SSH_AUTH_SOCK."""

from collections.abc import Mapping

from stressor.access.ssh.agent import AGENT_TIMEOUT_S, Agent, list_keys
from stressor.access.ssh.base import SshError, UnreachableReason
from stressor.access.ssh.identities import read_key_file
from stressor.access.ssh.openssh_config import list_key_paths
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Route

_ACCEPTED_SOCKETS: dict[Route, str] = {}
"""The agent that each hop accepted after rejecting the other. It is used first from then on, because sshd penalises
refused logins, and a bastion would see one for every host behind it."""


def record_accepted_agent(hop: Route, agent: Agent) -> None:
    _ACCEPTED_SOCKETS[hop] = agent.socket_path


def read_required_keys(hop: Route) -> frozenset[str]:
    """Return the public keys that the hop names and needs an agent for. Other key files work with either agent."""
    keys = set()
    for path in list_key_paths(hop):
        key_file = read_key_file(path)
        if key_file and key_file.public_key and (key_file.is_locked or key_file.needs_touch):
            keys.add(key_file.public_key)
    return frozenset(keys)


def has_required_key(agent: Agent, hop: Route) -> bool:
    return not read_required_keys(hop).isdisjoint(agent.keys)


class AgentSelector:
    """Queries each agent at most once, for at most `timeout_s`, and only if its answer can matter."""

    def __init__(self, env: Mapping[str, str], timeout_s: float = AGENT_TIMEOUT_S) -> None:
        self._session_socket, self.timeout_s = env.get("SSH_AUTH_SOCK"), timeout_s
        self._answers: dict[str, Agent | str] = {}

    def select_agent(self, hop: Route, *, rejected: Agent | None = None) -> Agent | None:
        """Return the agent that holds the hop's key, else the first with any key. Never returns `rejected`."""
        required_keys, first_usable = read_required_keys(hop), None
        for path in self._list_sockets(hop):
            if rejected is not None and path == rejected.socket_path:
                continue
            if path not in self._answers:
                self._answers[path] = _query_agent(path, self.timeout_s)
            agent = self._answers[path]
            if not isinstance(agent, Agent):
                continue
            if not required_keys or required_keys.intersection(agent.keys) or path == _ACCEPTED_SOCKETS.get(hop):
                return agent
            first_usable = first_usable or agent
        return first_usable

    def list_command_sockets(self, hop: Route) -> tuple[str, ...]:
        """Return the sockets to try, best first, for an ssh command that another program or the operator runs."""
        agent = self.select_agent(hop)
        if agent is None:
            return self._list_sockets(hop)[:1]  # That ssh reports the missing agent.
        other = None if has_required_key(agent, hop) else self.select_agent(hop, rejected=agent)
        return (agent.socket_path,) if other is None else (agent.socket_path, other.socket_path)

    def list_problems(self) -> list[str]:
        """Describe each queried agent that cannot be used."""
        problems = {path: answer for path, answer in self._answers.items() if isinstance(answer, str)}
        return [f"the SSH agent at {path} {problem}" for path, problem in problems.items()]

    def build_no_agent_error(self) -> SshError:
        remedy = "start an agent, load the key with ssh-add, and retry with SSH_AUTH_SOCK set"
        return SshError(UnreachableReason.AUTH, f"{', and '.join(self.list_problems())}: {remedy}")

    def _list_sockets(self, hop: Route) -> tuple[str, ...]:
        if hop.agent_socket is None:
            return ()
        if not self._session_socket or self._session_socket == hop.agent_socket:
            return (hop.agent_socket,)
        if _ACCEPTED_SOCKETS.get(hop) == self._session_socket:
            return (self._session_socket, hop.agent_socket)
        return (hop.agent_socket, self._session_socket)


def _query_agent(path: str, timeout_s: float) -> Agent | str:
    """Return the agent, or why it cannot be used."""
    try:
        keys = list_keys(path, Deadline.after(timeout_s))
    except TimeoutError:
        return f"did not respond within {timeout_s:.1f} s"
    except FileNotFoundError, ConnectionRefusedError:
        return "is not running"
    except (OSError, ValueError) as error:
        return f"cannot be used ({getattr(error, 'strerror', None) or error})"
    return Agent(path, keys) if keys else "is locked or holds no key"
