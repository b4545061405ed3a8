"""Loading and validation of metrics profiles."""

from pathlib import Path

import pytest

from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.prometheus.query import MetricsProfile, PromQuery, find_lookback_s
from stressor.base.errors import ConfigError
from tests.support.paths import ROOT

FILE = """\
profile: one
step: 30s
variables:
  job: {value: kubelet}
  node: {label: node}
  rate: {duration: 2m}
queries:
  - name: cpu_cores
    query: sum by ($node) (rate(cpu{job=$job}[$rate]))
  - name: restarts_count
    query: changes(started[$elapsed])
    instant: true
"""
INVALID_FILE = """\
profile: One
step: 30
variables:
  job: kubelet
  jobs: {value: 1}
  node: {label: "a b"}
  elapsed: {duration: 1m}
queries:
  - name: cpu-cores
    query: cpu{job=$jop}
  - name: cpu
    query: cpu{job="$job}
    instant: 1
  - name: cpu
    query: rate(cpu[5 m])
    instantt: true
"""


def load_profile_text(tmp_path: Path, text: str, step: str | None = None, **overrides: str) -> MetricsProfile:
    path = tmp_path / "p.yaml"
    path.write_text(text)
    return load_metrics_profile(path, overrides, step)


def test_all_variables_except_elapsed_are_substituted(tmp_path: Path) -> None:
    assert load_profile_text(tmp_path, FILE) == MetricsProfile(
        "one",
        30.0,
        (
            PromQuery("cpu_cores", 'sum by (node) (rate(cpu{job="kubelet"}[120s]))', False),
            PromQuery("restarts_count", "changes(started[$elapsed])", True),
        ),
    )


def test_overrides_are_applied_and_cannot_alter_the_query(tmp_path: Path) -> None:
    profile = load_profile_text(tmp_path, FILE, "5s", job='k3s"} or up{a="', node="instance", rate="90s")
    expected = 'sum by (instance) (rate(cpu{job="k3s\\"} or up{a=\\""}[90s]))'
    assert (profile.step_s, profile.queries[0].text) == (5.0, expected)


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("jobb", "x", "no such variable .did you mean `job`"),
        ("node", "a) or (b", "not a valid label name"),
        ("rate", "5", "not a duration"),
        ("rate", "0s", "at least 1ms"),
    ],
)
def test_invalid_override_is_refused(tmp_path: Path, name: str, value: str, message: str) -> None:
    with pytest.raises(ConfigError, match=f"--set {name}: .*{message}"):
        load_profile_text(tmp_path, FILE, **{name: value})


def test_a_step_below_a_second_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="--step: must be at least 1s"):
        load_profile_text(tmp_path, FILE, "100ms")


def test_all_errors_are_reported_with_line_numbers(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_profile_text(tmp_path, INVALID_FILE)
    errors = [line.removeprefix(f"{tmp_path}/p.yaml:") for line in caught.value.problems]
    expected = [
        "1: `profile` must be lower-case letters, digits and dashes",
        "2: `step`: `30` is not a duration",
        "4: `job`: write it like {value: kubelet}",
        "4: no query uses `job`",
        "5: `jobs`: must be text",
        "5: no query uses `jobs`",
        "6: `node`: `a b` is not a valid label name",
        "6: no query uses `node`",
        "7: `elapsed` is built in",
        "9: `name`: must be lower-case letters, digits and underscores",
        "10: `query` uses $jop, which is not among the variables (did you mean `job`?)",
        '12: `query`: a string that begins with " is not terminated',
        "13: `instant` must be true or false",
        "14: `cpu` is already defined, on line 11",
        "16: unknown key `instantt` (did you mean `instant`?)",
    ]
    assert len(errors) == len(expected), errors
    for line, prefix in zip(errors, expected, strict=True):
        assert line.startswith(prefix), line


@pytest.mark.parametrize("name", ["job", "elapsed"])
def test_variable_in_quotes_is_an_error(tmp_path: Path, name: str) -> None:
    """Grafana users are used to writing variables in quotes."""
    with pytest.raises(ConfigError, match=rf"p.yaml:13: `query`: \${name} is not substituted inside quotes"):
        load_profile_text(tmp_path, f"""{FILE}  - {{name: x, query: 'a{{b!="${name}"}}'}}\n""")


def test_range_that_is_not_a_duration_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"p.yaml:8: `query`: `\[5 \* 60\]` is not a valid range"):
        load_profile_text(tmp_path, FILE.replace("[$rate]", "[5 * 60]").replace("  rate: {duration: 2m}\n", ""))


@pytest.mark.parametrize("text", ["- a", "a", "queries: 5", "variables: [a]", "queries: [5, {query: !vault x}]", "{}"])
def test_file_with_wrong_structure_is_an_error(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match=r"p\.yaml"):
        load_profile_text(tmp_path, text)


def test_documented_profile_loads(tmp_path: Path) -> None:
    page = (ROOT / "docs" / "results.md").read_text()
    block = page[page.index("profile: mine") :].partition("```")[0]
    assert len(load_profile_text(tmp_path, block).queries) == 2


@pytest.mark.parametrize(("name", "queries"), [("control-plane", 17), ("psi-cost", 14), ("nightly", 4)])
def test_shipped_profiles_load(name: str, queries: int) -> None:
    profile = load_metrics_profile(ROOT / "phases" / "metrics" / f"{name}.yaml", {})
    assert (profile.name, len(profile.queries)) == (name, queries)
    for query in profile.queries:
        assert query.instant == ("$elapsed" in query.text or "$rate_interval" in query.text)
        assert len(query.name) <= 28, "fits its column"
        if not query.instant:
            assert find_lookback_s(query.text) in (0.0, 120.0)


def test_declared_rate_interval_replaces_the_built_in_one(tmp_path: Path) -> None:
    text = "{profile: p, step: 30s, variables: {rate_interval: {duration: 2m}}, queries: [QUERY]}"
    profile = load_profile_text(tmp_path, text.replace("QUERY", "{name: a, query: 'rate(x[$rate_interval])'}"))
    assert profile.queries[0].text == "rate(x[120s])"


def test_role_join_works_with_any_node_label() -> None:
    """kube-state-metrics labels roles by `node`. Joining on any other label would exclude no control-plane node."""
    path = ROOT / "phases" / "metrics" / "psi-cost.yaml"
    queries = load_metrics_profile(path, {"node": "host_name"}).queries
    texts = [query.text for query in queries if "kube_node_role" in query.text]
    assert len(texts) == 4
    for text in texts:
        assert '"node", "$1", "host_name", "(.+)"' in text
        assert "unless on (node) kube_node_role" in text


def test_kubelets_cgroup_can_be_that_of_rke2() -> None:
    path, cgroup = ROOT / "phases" / "metrics" / "psi-cost.yaml", "/system.slice/rke2-agent.service"
    queries = load_metrics_profile(path, {"kubelet_cgroup": cgroup}).queries
    assert [f'id="{cgroup}"' in query.text for query in queries if "slice" in query.name] == [True, True]
