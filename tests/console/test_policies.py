"""Policies, default policies and dead letters."""

import json
import time

import pytest
from browser import Browser
from clients.conftest import wait_until
from nodes import PASSWORD, Nodes, add_user, fill
from redis import Redis
from selenium.webdriver.support.select import Select
from test_views import unlock

SET = "change?do=set-group-policy&name=jobs&group=mail&preview=true"


def policy(db: Redis, *names: str) -> dict:
    reply = db.execute_command("XINFO", "POLICY", *names)
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def give_up(db: Redis, group: str, count: int) -> None:
    """Makes `count` letters in the stream `dead`: one by MAXDELIVER, and the others by XNACK FATAL."""
    db.execute_command("XGROUP SETPOLICY", "jobs", group, "ACKWAIT", 3_600_000, "MAXDELIVER", 1, "DEADLETTER", "dead")
    # A last attempt is delivered alone.
    ids = [db.xreadgroup(group, "worker-1", {"jobs": ">"})[0][1][0][0] for _ in range(count)]
    db.execute_command("XNACK", "jobs", group, "FATAL", "IDS", count - 1, *ids[:-1])
    db.execute_command("XNACK", "jobs", group, "FAIL", "IDS", 1, ids[-1], "REASON", "<b>timeout</b>")
    wait_until(lambda: [policy(db, "jobs", group)[total] for total in ["dead-lettered", "owed"]] == [count, 0])


def test_a_group_is_ordered_and_shows_what_holds_it_up(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.xgroup_create("jobs", "mail", mkstream=True)
    ids = [db.xadd("jobs", {"customer": customer}) for customer in ["<b>ann</b>"] * 3 + ["bob"]]
    unlock(page, nodes, f"{SET}&ackwait=1h&orderfield=customer&maxqueued=2&filter=customer%3D*")
    page.sees("ORDERFIELD customer MAXQUEUED 2 FILTER")
    page.click("Set the policy")
    wait_until(lambda: policy(db, "jobs", "mail")["maxqueued"] == 2)
    db.xreadgroup("mail", "worker-1", {"jobs": ">"})
    wait_until(lambda: nodes.visitor().ask("v1/groups").json["rows"][0]["state"] == "stopped")
    page.open(nodes.url("group?name=jobs&group=mail"))
    page.sees("Stopped at maxqueued", "Longest queues", "<b>ann</b>", ids[0], "leased by worker-1", "2 queued")
    page.inspect("longest-queues")


def test_a_group_gets_a_policy_is_paused_and_loses_it(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 40, "mail")
    unlock(page, nodes, "group?name=jobs&group=mail")
    page.click("Open the policy")
    page.sees("No policy")
    page.click("Set the policy")
    page.type("backoff", "5s, 1m, 1h")
    page.type("maxdeliver", "5")
    page.submit("ackwait", "90")
    page.sees("needs a unit")
    page.inspect("policy-form")
    page.submit("ackwait", "1.5h")
    page.sees("maxdeliver needs deadletter")
    page.submit("deadletter", "<b>dead</b> letters")
    command = "ACKWAIT 5400000 BACKOFF '5000,60000,3600000' MAXDELIVER 5 DEADLETTER '<b>dead</b> letters'"
    page.sees("1h30m", command)
    page.inspect("policy-preview")
    assert policy(db, "jobs", "mail")["ackwait"] == 0
    page.click("Set the policy")
    page.sees("Equivalent commands", command)
    assert policy(db, "jobs", "mail")["deadletter"] == "<b>dead</b> letters"

    ids = [entry for entry, _ in db.xreadgroup("mail", "worker-1", {"jobs": ">"}, count=6)[0][1]]
    db.execute_command("XNACK", "jobs", "mail", "SILENT", "IDS", 2, *ids[:2])
    page.click("Back")
    page.until(lambda: page.texts(".figure") == ["4", "0", "2", "0"])
    page.click("Pause")
    page.submit("For how long", "10m")
    page.sees("Paused the group for 10m.")
    assert not db.xreadgroup("mail", "worker-1", {"jobs": ">"})
    page.click("Back")
    page.sees("Paused until")
    page.inspect("policy")
    page.click("mail")
    page.sees("4 leased · 0 waiting · 2 ready")
    page.inspect("policy-summary")
    page.click("Open the policy")
    page.click("Resume")
    page.click("Resume the group")
    assert db.xreadgroup("mail", "worker-1", {"jobs": ">"}, count=1)
    page.click("Back")
    page.click("Remove the policy")
    page.find("[type=checkbox]").click()
    page.click("Remove the policy")
    page.sees("Removed the policy.")
    assert policy(db, "jobs", "mail")["ackwait"] == 0


@pytest.mark.long
def test_retention_says_what_it_deletes_and_asks_for_the_name(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 30, "mail", "audit")
    db.xadd("jobs", {"order": "new"})
    db.execute_command("XGROUP SETPOLICY", "jobs", "mail", "ACKWAIT", 30_000, "PREFETCH", 10)
    unlock(page, nodes, "stream?name=jobs")
    page.click("Open the policy")
    page.click("Set the policy")
    page.type("retain-bytes", "1gb")
    page.type("delay-field", "run_at")
    Select(page.find("select[name=gap-error]")).select_by_visible_text("yes")
    page.submit("retain-age", "10m")
    page.sees("This removes 30 of 31 entries, including 30 unfinished jobs")
    page.sees("RETAIN-AGE 600 RETAIN-BYTES 1073741824 DELAY-FIELD run_at GAP-ERROR 1")
    page.inspect("retention-preview")
    page.click("Set the policy")
    page.sees("Nothing was changed")
    page.driver.get_log("browser")
    assert policy(db, "jobs")["retain-age"] == 0
    page.submit("To confirm", "jobs")
    wait_until(lambda: db.xlen("jobs") == 1)
    db.xadd("jobs", {"run_at": int(time.time() * 1000) + 3_600_000})
    page.click("Back")
    page.sees("the next is due in 59 min", "1gb")
    page.inspect("stream-policy")


def test_letters_in_a_shared_stream_are_paged_and_redriven(page: Browser, nodes: Nodes, db: Redis) -> None:
    for number in range(60):
        order = json.dumps({"order": 1000 + number, "to": f"customer{number}@example.com"})
        db.xadd("jobs", {"task": "send-receipt", "args": order})
    for group, count in [("mail", 53), ("audit", 4)]:
        db.xgroup_create("jobs", group, "0")
        give_up(db, group, count)
    assert (
        db.execute_command("CLUSTER KEYSLOT", "jobs") // 5462 != db.execute_command("CLUSTER KEYSLOT", "dead") // 5462
    )
    unlock(page, nodes, "group?name=jobs&group=mail")
    page.click("Dead letters")
    assert page.texts("[data-label=Reason]") == ["max-deliver"] + ["fatal"] * 49
    assert set(page.texts("[data-label=Consumer]")) == {"worker-1"} and "dead-letter-id" not in page.text()
    page.click("Next page")
    assert len(page.texts("tbody tr")) == 3
    page.inspect("letters")
    page.click("Redrive")
    page.sees("Redrive 53 dead letters", "and 43 more")
    page.submit("How many", "3")
    page.inspect("redrive")
    page.click("Redrive 3 dead letters")
    page.sees("Sent 3 dead letters back.", "XGROUP REDRIVE jobs mail COUNT 3")
    assert (db.xlen("dead"), policy(db, "jobs", "mail")["ready"], policy(db, "jobs", "audit")["ready"]) == (54, 3, 0)


def test_dead_letters_raise_an_alarm_and_chosen_ones_are_handled(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 3, "mail")
    give_up(db, "mail", 3)
    db.xtrim("jobs", 0, approximate=False)
    unlock(page, nodes, "")
    page.sees("Consumers need attention", "3 jobs were dead-lettered")
    page.click("Show the dead letters")
    page.sees("<b>timeout</b>")
    page.find("[name=id]").click()
    page.click("Discard")
    page.inspect("discard")
    page.find("[name=confirm]").click()
    page.click("Discard 1 dead letter")
    page.sees("Discarded 1 dead letter.")
    page.click("Back")
    page.find("[name=id]").click()
    page.click("Send back")
    page.click("Redrive 1 dead letter")
    page.sees("Sent 1 dead letter back.")
    page.click("mail")
    page.sees("4 offered = 0 acknowledged + 1 open + 3 dead-lettered + 0 discarded + 0 lost", "3 in total")
    page.inspect("account")
    page.click(db.xpending("jobs", "mail")["min"])
    page.sees("Download")
    for node in range(3):
        assert nodes.visitor(node).ask("v1/groups").json["rows"][0]["dead_letters"]["stored"]["count"] == 1
    add_user(db, "ann")
    form = {"stream": "jobs", "group": "mail", "id": db.xadd("dead", {"no": "dead letter"})}
    assert nodes.visitor().basic("ann").ask("v1/dead-letters/discard", form).json["discarded"] == 0
    assert db.xlen("dead") == 2


def test_defaults_are_set_edited_and_removed(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.execute_command("XDEFAULT", "SET", "events:*", "RETAIN-AGE", 604_800, "RETAIN-BYTES", "10gb")
    unlock(page, nodes, "")
    page.click("Policies")
    page.click("Set a default policy")
    for option, value in [("ackwait", "30s"), ("maxdeliver", "5"), ("deadletter", "dead:*")]:
        page.type(option, value)
    page.inspect("default-form")
    page.submit("Pattern", "jobs:*")
    page.click("Set the default")
    page.click("Back")
    page.sees("dead:*", "10gb")
    page.inspect("defaults")
    db.xgroup_create("jobs:mail", "workers", mkstream=True)
    assert policy(db, "jobs:mail", "workers")["deadletter"] == "dead:jobs:mail"
    page.click("Edit")
    page.submit("retain-age", "1d")
    page.click("Set the default")
    page.sees("XDEFAULT SET 'events:*' RETAIN-AGE 86400 RETAIN-BYTES 10737418240")
    for _ in range(2):
        page.click("Back")
        page.click("Remove")
        page.click("Remove the default")
    assert db.execute_command("XDEFAULT", "LIST") == []
    page.click("Back")
    page.type("Stream", "reports")
    page.submit("Group", "render")
    page.submit("ackwait", "1h")
    page.sees("The group is created")
    page.click("Set the policy")
    assert policy(db, "reports", "render")["ackwait"] == 3_600_000


def test_a_user_needs_the_rights_to_the_dead_letter_stream(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 2, "mail")
    give_up(db, "mail", 2)
    add_user(db, "ann", "~jobs* +@read +@write")
    ann = nodes.visitor()
    form = {"token": ann.log_in("ann")}
    ann.unlock(form["token"])
    assert "permission to run XGROUP SETPOLICY on <code>payroll" in ann.ask(f"{SET}&deadletter=payroll", form).text
    for path in ["letters?", "change?do=redrive", "policies?", "change?do=set-default-policy&new=true"]:
        assert ann.ask(f"{path}&name=jobs&group=mail").status == 403
    assert ann.ask("change?do=redrive&name=jobs&group=mail", form).status == 403
    assert (policy(db, "jobs", "mail")["deadletter"], db.xlen("dead")) == ("dead", 2)
    add_user(db, "guest", "%R~* +@read")
    page.open(nodes.url("login"))
    page.log_in("guest", PASSWORD)
    for view, phrase in [("policy", "Leased"), ("letters", "max-deliver")]:
        page.open(nodes.url(f"{view}?name=jobs&group=mail"))
        page.sees(phrase)
        assert page.texts(".button") == [] and "Policies" not in page.texts("nav a")


def test_a_json_change_needs_basic_authentication_and_the_same_origin(nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 1, "mail")
    add_user(db, "ann")
    form = {"stream": "jobs", "group": "mail", "ackwait": "30s"}
    with_cookie = nodes.visitor()
    with_cookie.unlock(with_cookie.log_in("ann"))
    ann = nodes.visitor().basic("ann")
    assert [visitor.ask("v1/policy/set", form).status for visitor in [nodes.visitor(), with_cookie]] == [401, 401]
    assert ann.ask("v1/policy/set", form, Origin="http://127.0.0.1:1").status == 403
    assert ann.ask("v1/policy/set?stream=jobs&group=mail&ackwait=30s").status == 404
    assert policy(db, "jobs", "mail")["ackwait"] == 0
    assert ann.ask("v1/policy/set", form).json["commands"] == [
        ["XGROUP", "SETPOLICY", "jobs", "mail", "ACKWAIT", "30000"]
    ]
    for node in range(3):
        report = nodes.visitor(node).ask("v1/policy?stream=jobs").json
        assert report["groups"][0]["options"]["ackwait_ms"] == 30_000
