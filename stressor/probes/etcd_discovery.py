"""The output of etcd_discovery.sh: the etcd servers that run on a host."""

from stressor.common.framing import ScriptFacts, parse_unsigned_int
from stressor.controller.etcd_coverage import EtcdProcess
from stressor.probes.etcd_flags import EtcdFlags, parse_etcd_args, parse_etcd_config

_FLAGS = ("data-dir", "listen-metrics-urls")


def parse_etcd_servers(facts: ScriptFacts) -> tuple[EtcdProcess, ...] | None:
    """Return the etcd servers. None: none was seen, but the process list was incomplete."""
    pids = [parse_unsigned_int(value) for value in facts.get_all("pid")]
    servers = tuple(
        _parse_process(facts, pid) for pid in pids if pid is not None and facts.get_last(f"other:{pid}") is None
    )
    is_complete = facts.get_last("complete") is not None and None not in pids
    return servers if servers or is_complete else None


def _parse_process(facts: ScriptFacts, pid: int) -> EtcdProcess:
    flags = _parse_flags(facts, pid)
    urls = (url.strip() for url in flags.get("listen-metrics-urls").split(","))
    network, host_network = facts.get_last(f"net:{pid}"), facts.get_last("net")
    in_host_network = network is None or host_network is None or network == host_network
    return EtcdProcess(pid, flags.get("data-dir"), tuple(filter(None, urls)), in_host_network)


def _parse_flags(facts: ScriptFacts, pid: int) -> EtcdFlags:
    """etcd ignores its flags and environment when it has a configuration file."""
    if facts.get_last(f"config-file:{pid}") is not None:
        return parse_etcd_config("\n".join(facts.get_all(f"config:{pid}")))
    argv = [f"--{name}={value}" for name in _FLAGS if (value := facts.get_last(f"{name}:{pid}"))]
    return parse_etcd_args(argv, filter(None, facts.get_all(f"env:{pid}")))
