"""A plan that another version saved shows its phases, and is refused with the command that plans it again."""

import json
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.config.load_image import DEFAULT_REPOSITORY
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, Refused
from stressor.load.plan.plan_file import _compute_digest, read_plan
from stressor.load.plan.service import load_plan_source
from stressor.load.run.subject import read_run_subject
from stressor.main import stressor
from tests.compat.workspace import FIFTH_RELEASE

OPTIONS = (
    *("--image", "load:9", "--election-timeout", "5", "--phases", "soak", "--max-duration", "36000s", "--for", "8h"),
    *("--tolerate-silence", "15s", "--set", "soak.params={workers: 1, load: 50%}", "--exclude-node", "worker-b"),
)
PLAN = Path("it's a.plan")


@pytest.fixture(autouse=True)
def saved_plan(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    inventory = str(FIFTH_RELEASE / "inventory.yaml")
    result = CliRunner().invoke(stressor, ("plan", "soak", "--inventory", inventory, *OPTIONS, "--out", str(PLAN)))
    assert result.exit_code == 0, (result.output, result.exception)


@pytest.fixture
def document(saved_plan):
    return json.loads(PLAN.read_text())


def save_document(document, plan_format=9):
    content = {key: value for key, value in document.items() if key not in ("stressor_plan", "sha256")}
    PLAN.write_text(json.dumps({"stressor_plan": plan_format, **content, "sha256": _compute_digest(content)}))


def read_refusal(**options):
    with pytest.raises(Refused) as refused:
        load_plan_source(PLAN, RunOptions(**options), {})
    assert refused.value.code == "plan-out-of-date"
    return str(refused.value), refused.value.fields["next_command"]


@pytest.mark.parametrize(("version", "plan_format"), [("0.4.0", 10), (None, 9), ("9.0.0", 11)])
def test_printed_command_saves_the_same_plan_again(document, version, plan_format):
    original = read_plan(PLAN)
    document["footing"]["stressor_version"] = version or original.inputs.stressor_version
    document["footing"]["suite"]["phases"][0]["removed_key"] = 1
    save_document(document, plan_format)

    message, command = read_refusal()

    assert "phase soak: soak on worker-a" in message
    assert message.endswith(command)
    assert shlex.join(OPTIONS) in command
    assert CliRunner().invoke(stressor, shlex.split(command)[1:]).exit_code == 0
    assert load_plan_source(PLAN, RunOptions(), {}).inputs == original.inputs


def test_command_repeats_earlier_runs_and_the_check_against_the_cluster(document):
    document["levels_from"] = ["r1", "r2"]
    document["footing"]["cluster"] = {"uid": "u", "nodes": []}
    document["footing"]["inventory"]["excluded_nodes"].append({"name": "cordoned-node", "reason": "cordoned"})
    save_document(document)

    _, command = read_refusal(inventory="moved.yaml")

    assert "--inventory moved.yaml " in command
    assert "--exclude-node worker-b --levels-from r1 --levels-from r2" in command
    assert "--dry-run=server --out" in command


def test_command_names_neither_the_suite_file_nor_the_default_image_of_the_old_installation(document):
    document["phasefile"] = "/opt/old/site-packages/stressor/shipped/phases/soak.yaml"
    document["footing"]["inventory"]["load_image"] = None
    document["footing"]["image"] = f"{DEFAULT_REPOSITORY}:0123456789ab"
    save_document(document)

    _, command = read_refusal()

    assert command.startswith("stressor plan soak --")
    assert "--image" not in command


def test_missing_key_is_named(document):
    del document["footing"]["suite"]["phases"]
    save_document(document)
    with pytest.raises(ConfigError, match=r"damaged plan file \(footing.suite.phases: Field required\)"):
        load_plan_source(PLAN, RunOptions(), {})


def test_edited_plan_gives_no_command(document):
    PLAN.write_text(json.dumps(document | {"stressor_plan": 9, "overrides": ["soak.params.workers=9"]}))
    with pytest.raises(ConfigError, match="does not match its sha256"):
        load_plan_source(PLAN, RunOptions(), {})


def test_refused_run_still_names_its_cluster_and_suite(document):
    save_document(document)
    subject = read_run_subject(PLAN, None)
    assert (subject.cluster, subject.suite) == ("lab", "soak")


@pytest.mark.parametrize("suite", ["report-003", "nightly"])
def test_removed_suite_gets_no_command_that_names_its_file(document, suite):
    document["phasefile"] = f"/opt/old/site-packages/stressor/shipped/phases/{suite}.yaml"
    save_document(document)
    with pytest.raises(Refused, match=f"built-in suite {suite} is gone.*CHANGELOG.md") as refused:
        load_plan_source(PLAN, RunOptions(), {})
    assert "next_command" not in refused.value.fields
