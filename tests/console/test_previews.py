"""Each action, on a job in each state: the preview is compared with what Redis commands show afterwards."""

import re
from collections import Counter

import pytest
from browser import Browser
from clients.conftest import wait_until
from nodes import Answer, Nodes, Visitor, add_user
from redis import Redis
from test_policies import policy
from test_views import unlock

POLICY = "XGROUP SETPOLICY jobs g ACKWAIT 1h BACKOFF 1h ORDERFIELD k"
READ = "XREADGROUP GROUP g ann STREAMS jobs >"
# They leave the entry 2-0 in that state.
STATES = {
    "leased without a policy": [READ],
    "released without a policy": [READ, "XNACK jobs g FAIL IDS 1 2"],
    "leased": [POLICY, READ, "XACK jobs g 1", READ],
    "last attempt": [f"{POLICY} MAXDELIVER 1 DEADLETTER dead", READ, "XACK jobs g 1", READ, READ],
    "waiting": [f"{POLICY} DEADLETTER dead", READ, "XACK jobs g 1", READ, "XNACK jobs g FAIL IDS 1 2"],
    "ready": [POLICY, READ, "XACK jobs g 1"],
    "queued": [POLICY, READ],
    "parked": [POLICY, READ, "XACK jobs g 1", READ, "XNACK jobs g FATAL IDS 1 2"],
    "dead letter": [f"{POLICY} DEADLETTER {{jobs}}dead", READ, "XACK jobs g 1", READ, "XNACK jobs g FATAL IDS 1 2"],
}
# With what confirms them.
ACTIONS = {
    "send-again&id=2": "yes",
    "give-back&id=2": "yes",
    "hand&id=2": "yes",
    "acknowledge&id=2": "yes",
    "delete-entries&id=2": "yes",
    "claim-all&from=ann": "",
    "remove-consumer&from=ann": "ann",
    "trim&from=3": "jobs",
    "move&from=%2B": "g",
    "delete-group": "g",
    "delete-stream": "jobs",
    "redrive": "",
    "set-group-policy&preview=true&ackwait=2h&orderfield=&deadletter=other": "",
    "set-stream-policy&preview=true&retain-acked=0": "jobs",
    "remove-group-policy": "yes",
}
NOT_OFFERED = {
    "send-again&id=2": {"queued", "dead letter"},
    "give-back&id=2": STATES.keys() - {"leased without a policy", "leased", "last attempt"},
    "hand&id=2": {"leased", "last attempt", "queued", "dead letter"},
    "acknowledge&id=2": {"dead letter"},
    "claim-all&from=ann": STATES.keys() - {"leased without a policy", "released without a policy"},
    "redrive": STATES.keys() - {"dead letter"},
    # It is refused while entries are queued.
    "remove-group-policy": {"leased", "last attempt", "waiting", "ready", "queued", "parked"},
}
PHRASES = {
    "deleted": r"permanently deletes (?:the stream with )?(\d+)",
    "added": r"This adds (\d+)",
    "missed": r"(\d+) (?:undelivered entr\w+ \w+ never|entr\w+ \w+ skipped)",
    "dropped": r"(\d+) pending entr",
    "dead-lettered": r"(\d+) entr\w+ become[^.]* now",
    **{
        state: rf"(\d+) entr\w+ (?:is|are) {state}"
        for state in ["acknowledged", "leased", "waiting", "ready", "queued", "parked"]
    },
}


def observe(nodes: Nodes, db: Redis) -> dict:
    seen = {"entries": {entry for entry, _ in db.xrange("jobs")}, "jobs": {}, "account": Counter(), "unread": set()}
    for group in db.xinfo_groups("jobs") if db.exists("jobs") else []:
        jobs = nodes.visitor().ask("v1/entries?stream=jobs&group=g").json["entries"]
        seen["jobs"] = {job["id"]: (job["delivery"]["state"], job["delivery"]["consumer"]) for job in jobs}
        seen["account"] = Counter(policy(db, "jobs", "g", "ACCOUNT"))
        seen["unread"] = {entry for entry, _ in db.xrange("jobs", "(" + group["last-delivered-id"])}
    return seen


def difference(before: dict, after: dict) -> Counter:
    happened = Counter(job[0] for entry, job in after["jobs"].items() if before["jobs"].get(entry) != job)
    ends = {end: (after["account"] - before["account"])[end] for end in ["acknowledged", "dead-lettered"]}
    return happened + Counter(
        **ends,
        dropped=len(before["jobs"].keys() - after["jobs"].keys()) - sum(ends.values()),
        deleted=len(before["entries"] - after["entries"]),
        added=len(after["entries"] - before["entries"]),
        missed=len(before["unread"] - after["unread"]),
    )


def prepare(db: Redis, state: str) -> None:
    db.flushall()
    entries = [f"XADD jobs {number} k a" for number in (1, 2, 3)]
    for command in [*entries, "XGROUP CREATE jobs g 0", *STATES[state], "XADD jobs 4 k b"]:
        db.execute_command(*command.split())


def ask_with_leader(visitor: Visitor, path: str, form: dict[str, str] | None = None) -> Answer:
    """A busy machine can cost a shard its leader for a moment. The console then neither previews nor changes."""
    answers = []

    def has_leader() -> bool:
        answers.append(visitor.ask(path, form))
        return "so a preview could be wrong" not in answers[-1].text

    wait_until(has_leader)
    return answers[-1]


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("action", ACTIONS)
def test_the_preview_says_what_then_happens(nodes: Nodes, db: Redis, action: str, state: str) -> None:
    add_user(db, "ann")
    ann = nodes.visitor()
    token = ann.log_in("ann")
    ann.unlock(token)
    prepare(db, state)
    before = observe(nodes, db)
    path = f"change?name=jobs&group=g&do={action}"
    preview = ask_with_leader(ann, path).text.split("<main")[1]
    assert observe(nodes, db) == before
    is_offered = 'method="post"' in preview
    assert is_offered == (state not in NOT_OFFERED.get(action, ())), preview
    promised = +Counter({effect: sum(map(int, re.findall(phrase, preview))) for effect, phrase in PHRASES.items()})
    answer = ask_with_leader(ann, path, {"token": token, "confirm": ACTIONS[action], "consumer": "bob"})
    assert answer.status == 200 or not is_offered, answer.text
    try:
        wait_until(lambda: difference(before, observe(nodes, db)) == (promised if is_offered else Counter()))
    finally:
        print("promised", promised, "happened", difference(before, observe(nodes, db)))


def test_a_parked_job_that_is_handed_over_can_be_read(nodes: Nodes, db: Redis) -> None:
    add_user(db, "ann")
    ann = nodes.visitor()
    token = ann.log_in("ann")
    ann.unlock(token)
    prepare(db, "parked")
    db.execute_command("XGROUP", "SETPOLICY", "jobs", "g", "BACKOFF", 0)
    ask_with_leader(ann, "change?name=jobs&group=g&do=hand&id=2", {"token": token, "consumer": "bob"})
    assert db.xreadgroup("g", "bob", {"jobs": 0})[0][1] == [("2-0", {"k": "a"})]


def test_only_actions_that_apply_are_offered_and_reordering_is_named(page: Browser, nodes: Nodes, db: Redis) -> None:
    prepare(db, "queued")
    unlock(page, nodes, "group?name=jobs&group=g")
    page.find("[value='2-0']").click()
    assert page.texts("button[name=do]:enabled") == ["Acknowledge"]
    page.click("queued")
    assert (page.texts("[data-label=Id]"), page.texts("button[name=do]")) == (["2-0", "3-0"], ["Acknowledge"])
    page.inspect("queued")
    page.click("leased")
    page.find("[value='1-0']").click()
    page.click("Send again")
    page.sees("Out of order", "behind all later entries of the same key", "I have read")
    page.inspect("send-again")


def test_a_filter_that_cannot_match_is_warned_of_and_then_reported(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.xgroup_create("jobs", "g", mkstream=True)
    for _ in range(9):
        db.xadd("jobs", {"body": '{"type": "refund"}'})
    change = "change?do=set-group-policy&name=jobs&group=g&preview=true&ackwait=1h"
    unlock(page, nodes, f"{change}&filter=body.type%3Drefund")
    page.sees("matches 0 of 9", "did you mean filterpath body.type=refund?")
    page.click("Set the policy")
    assert not db.execute_command(*READ.split())
    page.open(nodes.url("group?name=jobs&group=g"))
    page.sees("The policy does not fit the entries.", "all lack the filter's field", "did you mean")
    page.inspect("mismatch")
    page.open(nodes.url(f"{change}&filter=&filterpath=body.type%3Drefund"))
    page.click("Set the policy")
    db.xgroup_setid("jobs", "g", 0)
    assert len(db.xreadgroup("g", "ann", {"jobs": ">"})[0][1]) == 9
