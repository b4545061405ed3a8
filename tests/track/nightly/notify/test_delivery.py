"""Messages that do not arrive are stored, and sent by the next command for their cluster."""

import json
import os
import signal
import stat
import threading
import time
from types import SimpleNamespace

import pytest

from stressor.measure.notify import outbox, sender
from stressor.measure.notify.config import load_notify_config
from stressor.measure.notify.delivery import deliver_messages, render_messages
from stressor.measure.notify.messages import Notification, NotificationEvent, NotificationSource
from tests.support.http_recorder import build_response, serve_recorder


@pytest.fixture
def hook(tmp_path, monkeypatch):
    """A webhook that answers with `hook.statuses` in turn, then 200. `hook.received` has what it accepted."""
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(sender, "MIN_POST_INTERVAL_S", 0.001)
    hook = SimpleNamespace(statuses=[], received=[], folder=tmp_path, before_response=lambda: None)

    def respond(_, request):
        hook.before_response()
        status = hook.statuses.pop(0) if hook.statuses else 200
        if status == 200:
            hook.received.append(request.json)
        return build_response(status)

    with serve_recorder(respond) as hook.server:
        yield hook


def send(hook, *texts, cluster="staging", path="s3cret", form="json", budget_s=10.0, is_urgent=False):
    config = hook.folder / "notify.yaml"
    config.write_text(f"webhooks: [{{name: chat, format: {form}, url: {{variable: HOOK}}}}]")
    webhooks = load_notify_config(config, {"HOOK": f"{hook.server.url}/{path}"}).webhooks
    source = NotificationSource("nightly", cluster, "regression", "r1", 0, 8)
    messages = render_messages(webhooks, source, [Notification(NotificationEvent.CONFIRMED, (text,)) for text in texts])
    return "\n".join(deliver_messages(webhooks, cluster, messages, budget_s, is_urgent=is_urgent).problems)


def list_received(hook):
    """Return the line that `send` put into each message."""
    return [message["text"].splitlines()[1 if message["delayed_since"] else 0] for message in hook.received]


def list_stored(hook):
    return list(hook.folder.glob("state/outbox/*/*/*"))


def test_delivered_messages_write_nothing(hook):
    assert send(hook, "a") == ""
    assert not (hook.folder / "state").exists()


def test_rest_of_a_batch_is_sent_first_in_order_and_once(hook):
    hook.statuses = [200, 503, 503]
    assert "2 message(s) stored" in send(hook, "a", "b", "c")
    hook.statuses = [200, 404]
    send(hook, "d")
    assert send(hook, "e") == ""
    assert send(hook) == ""
    assert list_received(hook) == ["a", "b", "c", "d", "e"]
    assert [bool(message["delayed_since"]) for message in hook.received] == [False, True, True, True, False]
    assert list_stored(hook) == []


@pytest.mark.parametrize("form", ["json", "slack"])
def test_delayed_message_names_its_run_and_time_without_a_new_message(hook, monkeypatch, form):
    hook.statuses = [404]
    with monkeypatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: 1_800_000_000 * 10**9)
        send(hook, "a", form=form)
    send(hook, form=form)
    (message,) = hook.received
    assert message["text"].count("delayed message of 2027-01-15T08:00:00Z, from run r1") == 1


def test_delayed_chat_message_stays_below_the_limit_of_slack(hook):
    hook.statuses = [404]
    send(hook, *["x" * 5000] * 8, form="slack")
    send(hook, form="slack")
    assert 1900 < max(len(message["text"]) for message in hook.received) < 4000


def test_stored_messages_are_private_and_have_no_url(hook):
    hook.statuses = [404]
    send(hook, "a", cluster="")
    (path,) = list_stored(hook)
    assert [stat.S_IMODE(item.stat().st_mode) for item in (path, *path.parents[:4])] == [0o600, *[0o700] * 4]
    assert "s3cret" not in path.read_text() + str(path.relative_to(hook.folder))


def test_oldest_messages_are_dropped_at_the_limit(hook):
    texts = [str(number) for number in range(outbox.MAX_STORED_MESSAGES + 2)]
    hook.statuses = [404, 404]
    assert "dropped" not in send(hook, *texts[:-2])
    assert "dropped the 2 oldest message(s)" in send(hook, *texts[-2:])
    send(hook)
    assert list_received(hook) == texts[2:]


def test_message_stays_with_its_cluster_and_follows_a_corrected_url(hook):
    hook.statuses = [404]
    send(hook, "a")
    send(hook, "b", cluster="production", path="other")
    assert list_received(hook) == ["b"]
    send(hook, path="corrected")
    assert list_received(hook) == ["b", "a"]


def test_message_of_an_unknown_cluster_goes_only_to_the_same_url(hook):
    hook.statuses = [404]
    send(hook, "a", cluster="")
    send(hook, cluster="", path="other")
    assert hook.received == []
    send(hook)
    assert list_received(hook) == ["a"]


def test_concurrent_command_does_not_send_a_claimed_message(hook):
    hook.statuses = [404]
    send(hook, "a")

    def send_concurrently():
        hook.before_response = lambda: None
        send(hook)

    hook.before_response = send_concurrently
    send(hook)
    assert list_received(hook) == ["a"]


def test_rejected_content_blocks_no_other_message_and_is_dropped_on_its_second_try(hook):
    hook.statuses = [400, 200, 400]
    send(hook, "a", "b")
    assert "the server rejects its content" in send(hook, "c")
    assert (list_received(hook), list_stored(hook)) == (["b", "c"], [])


def test_message_in_another_format_is_dropped(hook):
    hook.statuses = [404]
    send(hook, "@channel")
    assert "its format is json" in send(hook, form="slack")
    assert (hook.received, list_stored(hook)) == ([], [])


def test_damaged_file_is_reported_and_blocks_no_other_message(hook):
    hook.statuses = [404]
    send(hook, "a", "b")
    min(list_stored(hook)).write_text(json.dumps({"name": 1}))
    assert "is damaged" in send(hook)
    assert list_received(hook) == ["b"]


def test_signal_while_sending_stores_the_messages(hook):
    def interrupt():
        hook.before_response = lambda: None
        os.kill(os.getpid(), signal.SIGINT)
        hook.server.closing.wait(10)

    hook.before_response = interrupt
    with pytest.raises(KeyboardInterrupt):
        send(hook, "a", "b")
    send(hook)
    assert list_received(hook) == ["a", "b"]


def test_unusable_state_directory_is_only_reported(hook):
    (hook.folder / "state").write_text("")
    hook.statuses = [200, 404]
    problems = send(hook, "a", "b")
    assert list_received(hook) == ["a"]
    assert "messages may be lost" in problems
    assert "stored in" not in problems


@pytest.fixture
def hung_disk(monkeypatch):
    """Return the list of blocked calls."""
    calls, released = [], threading.Event()

    def hang(*_):
        calls.append(threading.current_thread())
        released.wait(30)
        raise OSError("the test has ended")

    monkeypatch.setattr(outbox.Outbox, "claim_messages", hang)
    monkeypatch.setattr(outbox.Outbox, "store_messages", hang)
    yield calls
    released.set()


@pytest.mark.parametrize("is_urgent", [False, True])
def test_hung_disk_holds_up_neither_new_messages_nor_the_budget(hook, hung_disk, is_urgent):
    hook.statuses = [200, 404]
    started_s = time.monotonic()
    problems = send(hook, "a", "b", budget_s=2.0, is_urgent=is_urgent)
    assert time.monotonic() - started_s < 2.0
    assert list_received(hook) == ["a"]
    assert "the disk did not respond in time; messages may be lost" in problems


def test_urgent_message_that_arrives_does_not_use_the_disk(hook, hung_disk):
    assert send(hook, "a", is_urgent=True) == ""
    assert (list_received(hook), hung_disk) == (["a"], [])
