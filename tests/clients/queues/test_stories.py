"""What policies do for programs that know nothing about them, with seconds in place of minutes."""

import asyncio
import collections
import concurrent.futures
import os
import signal
import threading
import time
import traceback

import pytest
import redis
from bystanders import BYSTANDERS, EXPORTER
from claiming_broker import ClaimingBroker, stop
from conftest import NODES, program_path, wait_until
from stage import (
    FIELDS,
    GROUP,
    HOUR_MS,
    TIMEOUT,
    Stage,
    Story,
    add,
    in_background,
    ms_of,
    new_cluster,
    now_ms,
    perform,
    policy,
    read,
    set_policy,
    sleep_until,
)
from taskiq.api import run_receiver_task

BLOCK_MS = TIMEOUT * 1000


def blocked_read(stage: Stage, stream: str) -> tuple[list[str], float]:
    """What a second worker gets, and when."""
    return read(stage.client(), stream, "second", block=BLOCK_MS), now_ms()


def a_long_job_starts_once(stage: Stage) -> None:
    """taskiq claims jobs that take longer than its idle timeout, as the queue without a policy shows."""
    leased, plain = stage.key("long"), stage.key("long:plain")
    set_policy(stage.client(), leased, f"ACKWAIT {HOUR_MS}", group="taskiq")
    starts, finished = collections.Counter(), threading.Event()

    async def job(queue: str) -> None:
        starts[queue] += 1
        while not finished.is_set():
            await asyncio.sleep(0.1)

    async def program() -> None:
        brokers = []
        for queue, side in ((leased, 0), (leased, 1), (plain, 0)):
            brokers.append(ClaimingBroker(f"redis://127.0.0.1:{stage.ports[side]}", queue))
            task = brokers[-1].register_task(job, task_name="job")
            await brokers[-1].startup()
            if side == 0:
                await task.kiq(queue)
        receivers = [asyncio.create_task(run_receiver_task(broker)) for broker in brokers]
        await asyncio.to_thread(finished.wait)
        await asyncio.to_thread(wait_until, lambda: stage.client().xpending(leased, "taskiq")["pending"] == 0)
        await stop(brokers, receivers)

    running = in_background(asyncio.run, program())
    try:
        wait_until(lambda: running.done() or (starts[leased] and starts[plain]))
        with stage.before_the_kill():
            before = starts[plain]
        wait_until(lambda: running.done() or starts[plain] >= before + 3)
    finally:
        finished.set()
    running.result(TIMEOUT)
    assert starts[leased] == 1


def heartbeats_keep_a_lease(stage: Stage) -> None:
    client, stream, ack_wait_ms = stage.client(), stage.key("heartbeat"), 6000
    set_policy(client, stream, f"ACKWAIT {ack_wait_ms} BACKOFF 0")
    with stage.worker("beating", stream) as worker:
        assert worker.next_line() == "ready"
        with stage.before_the_kill():
            entry_id = client.xadd(stream, FIELDS)
            assert worker.next_line() == f"started {entry_id}"
        second = in_background(blocked_read, stage, stream)
        stage.wait_for_a_lease_to_end("heartbeat", 2 * ack_wait_ms)
        assert not second.done()
        assert client.xpending_range(stream, GROUP, "-", "+", 1)[0]["times_delivered"] == 1

        before_last_beat = stage.time_ms()
        renewals = [*worker.lines_so_far(), worker.next_line(), worker.next_line()]
        assert set(renewals) == {f"renewed {entry_id}"}
        worker.process.send_signal(signal.SIGSTOP)
        stopped = now_ms()
        ids, received = second.result()
        assert ids == [entry_id]
        assert before_last_beat + ack_wait_ms <= received <= stopped + ack_wait_ms + stage.slack_ms() + stage.hold_ms()
        worker.process.send_signal(signal.SIGCONT)
        assert list(iter(worker.next_line, "exited"))[-1] == "lost []"
    assert client.xpending_range(stream, GROUP, "-", "+", 1)[0]["times_delivered"] == 2


def a_poison_message_is_given_up(stage: Stage) -> None:
    client, stream, dead = stage.client(), stage.key("poison"), stage.key_on_another_shard("poison:dead")
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} BACKOFF 0 MAXDELIVER 3 DEADLETTER {dead}")
    _, poison_id, _ = (client.xadd(stream, {"do": job}) for job in ("before", "poison", "after"))

    def one_life() -> tuple[list[str], int]:
        with stage.worker("fragile", stream) as worker:
            return list(iter(worker.next_line, "exited")), worker.process.wait()

    assert one_life() == (["before", "poison"], -signal.SIGKILL)
    with stage.before_the_kill():
        pass
    assert [one_life(), one_life()] == [(["poison"], -signal.SIGKILL)] * 2
    assert client.exists(dead) == 0
    assert one_life() == (["after"], 0)
    wait_until(lambda: policy(client, stream, GROUP)["owed"] == 0)
    [(_, letter)] = client.xrange(dead)
    assert letter == {
        "do": "poison",
        "dead-letter-stream": stream,
        "dead-letter-group": GROUP,
        "dead-letter-id": poison_id,
        "dead-letter-reason": "max-deliver",
        "dead-letter-deliveries": "3",
        "dead-letter-consumer": "first",
    }
    assert client.xpending(stream, GROUP)["pending"] == 0


def the_job_of_a_killed_worker_moves_on(stage: Stage) -> None:
    """After CLOSEWAIT and the first step of the default BACKOFF, although the lease is an hour long."""
    client, stream = stage.client(), stage.key("killed")
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} CLOSEWAIT 5000")
    entry_id = client.xadd(stream, FIELDS)
    with stage.worker("silent", stream) as worker:
        assert [worker.next_line(), worker.next_line()] == ["ready", f"started {entry_id}"]
        second = in_background(blocked_read, stage, stream)
        with stage.before_the_kill():
            before = stage.time_ms()
        # In the disturbed run, the close has to be reported while the shard has no leader.
        worker.process.kill()
        killed = now_ms()
    ids, received = second.result()
    assert ids == [entry_id]
    assert before + 6000 <= received <= killed + 7000 + stage.slack_ms() + stage.hold_ms()


def old_entries_go_although_nobody_writes(stage: Stage) -> None:
    client, stream, age_ms = stage.client(), stage.key("aging"), 5000
    client.xgroup_create(stream, GROUP, id="0", mkstream=True)
    with stage.before_the_kill():
        ids = add(client, stream, 1000)
        assert len(read(client, stream, "first", count=10)) == 10
        client.execute_command("XCFGSET", stream, "RETAIN-AGE", age_ms // 1000, "GAP-ERROR", 1)
    stage.leader()
    sleep_until(ms_of(ids[0]) + age_ms - 500)
    assert client.xlen(stream) == 1000 or now_ms() >= ms_of(ids[0]) + age_ms
    # No polling, so that nothing but the timer removes the entries.
    promised = max(ms_of(ids[-1]) + age_ms, now_ms()) + 1000
    wait_until(lambda: now_ms() >= promised + stage.slack_ms())
    assert (client.xlen(stream), client.xpending(stream, GROUP)["pending"]) == (0, 0)
    assert [policy(client, stream, GROUP)[count] for count in ("lost", "missed")] == [10, 990]
    with pytest.raises(redis.ResponseError, match=f"^TRIMMED entries after {ids[0]} are gone"):
        client.xread({stream: ids[0]})


def backoff_outlasts_an_outage(stage: Stage) -> None:
    """The default BACKOFF and an outage of two minutes, 20 times as fast: tries at 0, 0.05, 0.55, 3.55, 6.55 s."""
    client, stream, dead = stage.client(), stage.key("outage"), stage.key("outage:dead")
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} BACKOFF 50,500,3000 MAXDELIVER 10 DEADLETTER {dead}")
    tries, done = [], []

    def work(side: int, database_is_back: float) -> None:
        own = stage.client(side)
        while len(done) < len(ids) and now_ms() < database_is_back + BLOCK_MS:
            for entry_id in read(own, stream, f"worker-{side}", count=5, block=500):
                tries.append(entry_id)
                # The first try fails even if a slow machine gets to it only after the outage.
                if now_ms() < database_is_back or tries.count(entry_id) == 1:
                    assert own.xnack(stream, GROUP, "FAIL", entry_id) == 1
                else:
                    assert own.xack(stream, GROUP, entry_id) == 1
                    done.append(entry_id)

    with stage.before_the_kill():
        ids = add(client, stream, 20)
        workers = [in_background(work, side, ms_of(ids[0]) + 6000) for side in (0, 1)]
        wait_until(lambda: len(tries) > len(ids) or done or workers[0].done())
    for worker in workers:
        worker.result()
    assert sorted(done) == sorted(ids)
    assert 2 <= max(collections.Counter(tries).values()) <= 5
    totals = policy(client, stream, GROUP)
    assert (totals["redelivered"], totals["dead-lettered"], client.exists(dead)) == (len(tries) - len(ids), 0, 0)


def prefetch_shares_jobs_fairly(stage: Stage) -> None:
    """Ten jobs take the time of five: a job can end only while the other worker is at one too."""
    client, stream = stage.client(), stage.key("shares")
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} PREFETCH 1")
    both_at_work = threading.Barrier(2, timeout=TIMEOUT)

    def work(side: int) -> list[str]:
        own, done = stage.client(side), []
        for _ in range(5):
            [entry_id] = read(own, stream, f"worker-{side}", count=100, block=BLOCK_MS)
            both_at_work.wait()
            time.sleep(0.5)
            own.xack(stream, GROUP, entry_id)
            done.append(entry_id)
        return done

    with stage.before_the_kill():
        ids = add(client, stream, 10)
        workers = [in_background(work, side) for side in (0, 1)]
    assert sorted(workers[0].result() + workers[1].result()) == sorted(ids)


def entries_go_once_every_group_has_acked(stage: Stage) -> None:
    client, stream = stage.client(), stage.key("cleanup")
    for group in ("billing", "mail"):
        client.xgroup_create(stream, group, id="0", mkstream=True)
    client.execute_command("XCFGSET", stream, "RETAIN-ACKED", 0)
    ids = add(client, stream, 50)
    with stage.before_the_kill():
        assert client.xack(stream, "billing", *read(client, stream, "first", "billing")) == 50
    assert read(client, stream, "first", "mail") == ids
    assert client.xlen(stream) == 50
    client.xack(stream, "mail", *ids[1:])
    assert [entry_id for entry_id, _ in client.xrange(stream)] == ids[:1]
    client.xack(stream, "mail", ids[0])
    assert client.xlen(stream) == 0


def letters_go_back_to_their_group_alone(stage: Stage) -> None:
    client, stream, dead = stage.client(), stage.key("redrive"), stage.key_on_another_shard("redrive:dead")
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} DEADLETTER {dead}", group="billing")
    client.xgroup_create(stream, "mail", id="0")
    ids = add(client, stream, 50)
    assert read(client, stream, "first", "billing") == read(client, stream, "first", "mail") == ids
    with stage.before_the_kill():
        assert client.xnack(stream, "billing", "FATAL", *ids) == 50
    wait_until(lambda: policy(client, stream, "billing")["owed"] == 0)
    assert [letter["dead-letter-id"] for _, letter in client.xrange(dead)] == ids
    assert client.execute_command("XGROUP", "REDRIVE", stream, "billing") == 50
    assert (read(client, stream, "first", "billing"), read(client, stream, "first", "mail")) == (ids, [])
    assert (client.xlen(stream), client.xlen(dead)) == (50, 0)


def delayed_entries_survive_a_full_restart(stage: Stage) -> None:
    """One is due every second, so that some fall due while the cluster is down, and others however long that takes."""
    cluster, nodes, stream = stage.cluster, range(len(stage.cluster.ports)), stage.key("later")
    with stage.client() as client:
        client.xgroup_create(stream, GROUP, id="0", mkstream=True)
        client.execute_command("XCFGSET", stream, "DELAY-FIELD", "run_at")
        first, pipeline = int(now_ms()) + 2000, client.pipeline(transaction=False)
        for second in range(300):
            pipeline.xadd(stream, {"run_at": first + second * 1000, "do": "x"})
        ids = pipeline.execute()
    for pid in cluster.pids:
        os.kill(pid, signal.SIGTERM)
    for process in cluster.restarted:
        process.wait(TIMEOUT)
    wait_until(lambda: not any(map(cluster.is_running, nodes)))
    sleep_until(first)
    for start in [in_background(cluster.restart, node) for node in nodes]:
        start.result()
    received = []

    def read_until(due: float) -> None:
        while not received or first + (len(received) - 1) * 1000 < due:
            batch, at = blocked_read(stage, stream)
            assert batch
            received.extend((entry_id, at) for entry_id in batch)

    with stage.before_the_kill():
        read_until(first)
        reader = in_background(read_until, now_ms() + 2000)
    reader.result()
    stage.leader()
    read_until(due := now_ms() + 1000)
    assert received[-1][1] <= due + 1000 + stage.slack_ms()
    assert [entry_id for entry_id, _ in received] == ids[: len(received)]
    assert all(at >= first + second * 1000 for second, (_, at) in enumerate(received))
    length = stage.client().xlen(stream)
    assert first + (length - 1) * 1000 <= now_ms()


def a_rolling_restart_repeats_no_job(stage: Stage) -> None:
    """Each node has a worker with a job. A connection that ends with its node says nothing about the worker."""
    cluster, stream = stage.cluster, stage.key("rolling")
    set_policy(stage.client(), stream, f"ACKWAIT {HOUR_MS} CLOSEWAIT 500 BACKOFF 0")
    ids = add(stage.client(), stream, NODES)
    workers = [cluster.client(node, single_connection_client=True) for node in range(NODES)]
    for node, worker in enumerate(workers):
        assert read(worker, stream, f"worker-{node}", count=1) == [ids[node]]
    leader = stage.leader()
    for node in (leader, *{*range(NODES)} - {leader}):
        os.kill(cluster.pids[node], signal.SIGKILL if stage.kills and node == leader else signal.SIGTERM)
        cluster.restart(node)
    stage.wait_for_a_lease_to_end("rolling", 1000)
    assert read(stage.client(), stream, "second") == []
    assert [worker.xack(stream, GROUP, entry_id) for worker, entry_id in zip(workers, ids, strict=True)] == [1] * NODES


def no_job_overtakes_one_of_its_customer(stage: Stage) -> None:
    """Six workers and bursts for twelve customers. Every seventh job fails once, and every 40th outlasts a lease."""
    client, stream = stage.client(), stage.key("customers")
    set_policy(client, stream, "ACKWAIT 2000 BACKOFF 20 ORDERFIELD customer")
    customers, lock = [number // 4 % 12 for number in range(192)], threading.Lock()
    attempts, finished, running, most_at_once = collections.Counter(), collections.defaultdict(set), set(), 0

    def work(name: str, side: int) -> None:
        nonlocal most_at_once
        worker = stage.client(side)
        while sum(map(len, finished.values())) < len(customers):
            for _, entries in worker.xreadgroup(GROUP, name, {stream: ">"}, count=2, block=500):
                for entry_id, job in entries:
                    number, customer = int(job["n"]), int(job["customer"])
                    with lock:
                        earlier = {other for other in range(number) if customers[other] == customer}
                        assert earlier <= finished[customer], f"job {number} overtook {earlier - finished[customer]}"
                        attempts[number] += 1
                        running.add(customer)
                        most_at_once = max(most_at_once, len(running))
                    time.sleep(0.02)
                    running.discard(customer)
                    if attempts[number] == 1 and number % 7 == 3:
                        worker.execute_command("XNACK", stream, GROUP, "FAIL", "IDS", 1, entry_id)
                    elif attempts[number] > 1 or number % 40 != 9:
                        with lock:
                            finished[customer].add(number)
                        worker.xack(stream, GROUP, entry_id)

    with client.pipeline(transaction=False) as pipeline:
        for number, customer in enumerate(customers):
            pipeline.xadd(stream, {"n": number, "customer": customer})
        pipeline.execute()
    with stage.before_the_kill():
        workers = [in_background(work, f"worker-{number}", number % 2) for number in range(6)]
        wait_until(lambda: len(attempts) > 30)
    for worker in concurrent.futures.as_completed(workers):
        worker.result()
    assert most_at_once > 1 and attempts[9] > 1
    assert policy(client, stream, GROUP)["queued"] == 0


TOGETHER = [
    no_job_overtakes_one_of_its_customer,
    a_long_job_starts_once,
    heartbeats_keep_a_lease,
    a_poison_message_is_given_up,
    the_job_of_a_killed_worker_moves_on,
    backoff_outlasts_an_outage,
    prefetch_shares_jobs_fairly,
    entries_go_once_every_group_has_acked,
    letters_go_back_to_their_group_alone,
    *BYSTANDERS,
]
# Nodes, shards, and rounds of stories. Those that restart nodes are alone, and so are those in which only a timer may
# cause a batch.
CLUSTERS = [
    (4, 2, [TOGETHER]),
    (4, 1, [[old_entries_go_although_nobody_writes], [delayed_entries_survive_a_full_restart]]),
    (NODES, 1, [[a_rolling_restart_repeats_no_job]]),
]


@pytest.mark.timeout(400)
@pytest.mark.parametrize("kills", [False, True], ids=["undisturbed", "leader killed"])
def test_stories(kills: bool) -> None:
    """One test for all of them, because they mostly wait. A failure names its story."""
    program_path(EXPORTER)

    def run(nodes: int, shards: int, rounds: list[list[Story]]) -> None:
        with new_cluster(nodes, shards) as cluster:
            for stories in rounds:
                perform(cluster, stories, kills)

    runs = [in_background(run, *plan) for plan in CLUSTERS]
    if errors := [error for run in runs if (error := run.exception())]:
        pytest.fail("\n".join("".join(traceback.format_exception(error)) for error in errors), pytrace=False)
