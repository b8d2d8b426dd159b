"""Runs the jobs of a stream at least once, including those that another worker left unfinished."""

import argparse
import os
import socket

import redis
from connection import connect

GROUP = "workers"


def run(job: dict[str, str]) -> None:
    """Put your work here. It must be safe to repeat, because a worker can die between this call and its XACK."""
    print("done:", job["task"], flush=True)


def create_group(client: redis.Redis, stream: str) -> None:
    try:
        client.xgroup_create(stream, GROUP, id="0", mkstream=True)
    except redis.ResponseError as error:
        if not str(error).startswith("BUSYGROUP"):
            raise


def work(stream: str, claim_after_ms: int) -> None:
    client = connect()
    consumer = f"{socket.gethostname()}-{os.getpid()}"
    create_group(client, stream)
    cursor = "0-0"
    while True:
        # A job stays pending if its worker died, or if the reply that delivered it was lost with the connection.
        cursor, jobs, _ = client.xautoclaim(stream, GROUP, consumer, claim_after_ms, cursor, count=10)
        if not jobs:
            reply = client.xreadgroup(GROUP, consumer, {stream: ">"}, count=10, block=1000)
            jobs = reply[0][1] if reply else []
        for job_id, job in jobs:
            run(job)
            client.xack(stream, GROUP, job_id)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stream")
    parser.add_argument("--claim-after-ms", type=int, default=30_000, help="must be longer than ten jobs take")
    arguments = parser.parse_args()
    work(arguments.stream, arguments.claim_after_ms)
