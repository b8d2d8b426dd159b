"""Keeps jobs in STREAM:delayed until they are due, and then moves them to STREAM, where workers run them."""

import argparse
import time
import uuid
from datetime import datetime, timedelta, timezone

from connection import connect


def schedule(stream: str, seconds: float, task: str) -> None:
    run_at = datetime.now(timezone.utc) + timedelta(seconds=seconds)
    job = {"task": task, "run_at": run_at.isoformat()}
    print(connect().xadd(f"{stream}:delayed", job, idmp=("schedule", uuid.uuid4().bytes)))


def dispatch(stream: str) -> None:
    client = connect()
    delayed = f"{stream}:delayed"
    while True:
        now = datetime.now(timezone.utc).isoformat()
        due = client.execute_command("XRANGEBYSCORE", delayed, "-inf", now, "COUNT", 10)
        for job_id, pairs in due:
            job = dict(zip(pairs[::2], pairs[1::2], strict=True))
            # Add before deleting, so that a crash in between loses nothing. IDMP drops the second XADD after a restart.
            client.xadd(stream, job, idmp=("dispatch", job_id.encode()))
            client.xdel(delayed, job_id)
        if not due:
            time.sleep(0.1)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stream")
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("dispatch", help="move jobs as they become due, until stopped")
    scheduling = actions.add_parser("schedule", help="add a job that is due in some seconds")
    scheduling.add_argument("seconds", type=float)
    scheduling.add_argument("task")
    arguments = parser.parse_args()
    if arguments.action == "schedule":
        schedule(arguments.stream, arguments.seconds, arguments.task)
    else:
        dispatch(arguments.stream)
