"""What a key that is stuck costs its group, its shard and the log, and the reads that an ordered group refuses."""

import json
import subprocess
import time
import urllib.request

import pytest
import redis
from conftest import BINARY, wait_until
from stage import GROUP, HOUR_MS, TIMEOUT, in_background, new_cluster, policy, read, set_policy


def test_a_stuck_key_stops_the_group_only_at_maxqueued_and_blocked_readers_stay_quiet() -> None:
    with new_cluster(nodes=1, shards=1) as cluster:
        client = cluster.client()

        def get(path: str) -> dict:
            url = f"http://127.0.0.1:{cluster.ports[0] + 2000}/v1/{path}"
            with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
                return json.load(response)

        def applied() -> int:
            return get("status")["shards"][-1]["replicas"][0]["applied"]

        set_policy(client, "jobs", f"ACKWAIT {HOUR_MS} ORDERFIELD key MAXQUEUED 3")
        ids = [client.xadd("jobs", {"key": key}) for key in "aabacad"]
        assert read(client, "jobs", "stuck") == [ids[0], ids[2], ids[4]]
        readers = [
            in_background(lambda name: read(cluster.client(), "jobs", name, block=TIMEOUT * 1000), name)
            for name in ("one", "two")
        ]
        wait_until(lambda: client.info("clients")["blocked_clients"] == len(readers))
        before = applied()
        wait_until(lambda: get("groups")["rows"][0]["state"] == "stopped")
        time.sleep(1)
        # Leaders add a few entries of their own. A reader that spins adds hundreds a second.
        assert applied() - before < 10 and not any(reader.done() for reader in readers)
        [queue] = get(f"policy?stream=jobs&group={GROUP}")["groups"][0]["longest_queues"]
        assert (queue["key"], queue["queued"], queue["first_id"]) == ("a", 3, ids[0])
        client.xack("jobs", GROUP, ids[0])
        assert sorted(reader.result() for reader in readers) == [[ids[1]], [ids[6]]]
        assert policy(client, "jobs", GROUP)["queued"] == 2


def test_policy_show_does_not_count_entries_after_the_cursor_towards_maxqueued() -> None:
    with new_cluster(nodes=1, shards=1) as cluster:
        client = cluster.client()
        show = [BINARY, "policy", "show", "jobs", GROUP, "--address", f"127.0.0.1:{cluster.ports[0] + 2000}"]
        set_policy(client, "jobs", f"ACKWAIT {HOUR_MS} ORDERFIELD key MAXQUEUED 2")
        ids = [client.xadd("jobs", {"key": "a"}) for _ in range(3)]
        assert read(client, "jobs", "stuck") == ids[:1]
        assert "That is maxqueued" in subprocess.check_output(show, text=True, timeout=TIMEOUT)
        client.xgroup_setid("jobs", GROUP, 0)
        assert "of their key: 2\n" in subprocess.check_output(show, text=True, timeout=TIMEOUT)


@pytest.mark.parametrize("trim", ["XTRIM jobs MAXLEN 1", "XADD jobs MAXLEN 1 * key b"])
def test_other_commands_run_while_a_long_queue_is_trimmed(trim: str) -> None:
    count = 40_000
    with new_cluster(nodes=1, shards=1) as cluster:
        client = cluster.client()
        set_policy(client, "jobs", f"ACKWAIT {HOUR_MS} ORDERFIELD key DEADLETTER dead")
        pipeline = client.pipeline(transaction=False)
        for _ in range(count):
            pipeline.xadd("jobs", {"key": "a"})
        pipeline.execute()
        assert [len(read(client, "jobs", "stuck")) for _ in range(2)] == [1, 0]
        trimming, lengths = in_background(cluster.client().execute_command, *trim.split()), set()
        while not trimming.done():
            lengths.add(client.xlen("jobs"))
        assert trimming.result() and client.xlen("jobs") == 1
        assert any(1 < length < count for length in lengths), lengths
        # The first entry is still on lease, and XTRIM leaves the last.
        wait_until(lambda: client.xlen("dead") == count - (2 if trim.startswith("XTRIM") else 1))
        assert policy(client, "jobs", GROUP)["lost"] == 0


@pytest.mark.parametrize(("option", "error"), [("NOACK", "NOACK cannot be used"), ("", "is being imported")])
def test_a_read_over_two_shards_is_refused_as_a_whole(option: str, error: str) -> None:
    with new_cluster(nodes=1, shards=2) as cluster:
        client = cluster.client()
        set_policy(client, "a", f"ACKWAIT {HOUR_MS} ORDERFIELD key")
        client.xgroup_create("b", GROUP, "0", mkstream=True)
        added = client.xadd("b", {"key": "a"})
        if not option:
            client.execute_command("XIMPORT", "BEGIN", "a")
        with pytest.raises(redis.ResponseError, match=error):
            client.execute_command(*f"XREADGROUP GROUP {GROUP} w {option} STREAMS a b > >".split())
        assert read(client, "b", "w") == [added]


def test_a_pipelined_xadd_does_not_overtake_an_xack_of_its_stream() -> None:
    with new_cluster(nodes=1, shards=2) as cluster:
        client = cluster.client()
        set_policy(client, "a", f"ACKWAIT {HOUR_MS}")
        client.execute_command("XCFGSET", "a", "FULL-ERROR", 1)
        client.xadd("a", {"step": 0})
        # The other stream is on the same shard, and then on the other one.
        for other in ("{a}log", "b"):
            [job] = read(client, "a", "w")
            pipeline = client.pipeline(transaction=False).xadd(other, {"done": job}).xack("a", GROUP, job)
            assert pipeline.xadd("a", {"step": 1}, maxlen=1, approximate=False).execute()[1] == 1
