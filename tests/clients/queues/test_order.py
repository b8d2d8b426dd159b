"""What a key that is stuck costs the rest of its group, and the log."""

import json
import time
import urllib.request

from conftest import wait_until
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
