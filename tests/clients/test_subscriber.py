"""docs/examples/python/subscriber.py notices a gap, also where redis-py reconnects by itself."""

import shlex

import pytest
from conftest import Cluster
from example_programs import EXAMPLES, running, urls

WITH_DEFAULT_CLIENT = """
import redis, subscriber, sys
with redis.Redis(port=int(sys.argv[2]), decode_responses=True).pubsub() as subscription:
    subscription.subscribe(sys.argv[1])
    for message in subscription.listen():
        subscriber.handle(message)
"""


@pytest.mark.parametrize(
    "program", ["subscriber.py", f"-c {shlex.quote(WITH_DEFAULT_CLIENT)}"], ids=["example", "default"]
)
def test_each_disconnection_is_reported(shared_cluster: Cluster, key: str, program: str) -> None:
    client, port = shared_cluster.client(), shared_cluster.ports[0]
    command = f"exec python3 {program} {shlex.quote(key)} {port}"
    with running(command, EXAMPLES / "python", RIVERMARK_URLS=urls(port)) as subscriber:
        for number in (1, 2):
            subscriber.wait_for("reload", number)
            client.publish(key, number)
            subscriber.wait_for("received", number)
            assert client.client_kill_filter(_type="pubsub") >= 1
        assert subscriber.orders("received") == ["1", "2"]
