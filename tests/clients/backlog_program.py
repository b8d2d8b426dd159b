"""A producer or a worker of one job queue: `backlog_program.py LIBRARY URL QUEUE ROLE`.

The role is `work`, `steady` (five slow jobs a second), `mixed` (bursts, retries and scheduled jobs), or a number of
jobs to add at once.
"""

import asyncio
import itertools
import sys
import time
from collections.abc import Awaitable, Callable

LIBRARY, URL, QUEUE, ROLE = sys.argv[1:5]

Add = Callable[[float, bool, int], Awaitable[object]]
"""Adds a job that takes so many seconds, fails once or not, and is due after so many seconds."""


async def produce(add: Add) -> None:
    if ROLE.isdigit():
        for _ in range(int(ROLE)):
            await add(1, False, 0)
        return
    for tick in itertools.count():
        if ROLE == "steady":
            await add(1, False, 0)
            await asyncio.sleep(0.2)
            continue
        for _ in range(60 if tick % 9 == 0 else 1):
            await add(0.2, False, 0)
        await add(0, True, 0)
        await add(0, False, 150 if tick % 2 else 3)
        await asyncio.sleep(5)


async def run_bullmq() -> None:
    from bullmq import Job, Queue, Worker

    async def work(job: Job, _token: str) -> None:
        await asyncio.sleep(job.data["seconds"])
        if job.data["fails"] and job.attemptsMade == 0:
            raise RuntimeError("once")

    if ROLE == "work":
        Worker(QUEUE, work, {"connection": URL})
        await asyncio.Event().wait()
    queue = Queue(QUEUE, {"connection": URL})
    options = {"priority": 5, "attempts": 2, "backoff": 2000}
    await produce(
        lambda seconds, fails, due: queue.add(
            "job", {"seconds": seconds, "fails": fails}, options | {"delay": due * 1000}
        )
    )


def run_celery() -> None:
    from celery import Celery, Task

    app = Celery(broker=URL)
    app.conf.task_default_queue = QUEUE

    @app.task(name="job", bind=True)
    def job(task: Task, seconds: float, fails: bool) -> None:
        time.sleep(seconds)
        if fails and task.request.retries == 0:
            raise task.retry(countdown=2)

    if ROLE == "work":
        app.worker_main(["--quiet", "worker", "--pool", "solo", "--hostname", QUEUE])
    else:
        asyncio.run(
            produce(
                lambda seconds, fails, due: asyncio.to_thread(job.apply_async, [seconds, fails], countdown=due or None)
            )
        )


def run_rq() -> None:
    from datetime import timedelta

    from redis import Redis
    from rq import Queue, Retry, Worker

    connection = Redis.from_url(URL)
    queue = Queue(QUEUE, connection)

    def add(seconds: float, fails: bool, due: int) -> None:
        if fails:
            queue.enqueue("math.sqrt", -1, retry=Retry(1, 2))
        elif due:
            queue.enqueue_in(timedelta(seconds=due), "time.sleep", seconds)
        else:
            queue.enqueue("time.sleep", seconds)

    if ROLE == "work":
        Worker([QUEUE], connection=connection).work(with_scheduler=True, logging_level="CRITICAL")
    else:
        asyncio.run(produce(lambda *job: asyncio.to_thread(add, *job)))


if LIBRARY == "celery":
    run_celery()
elif LIBRARY == "rq":
    run_rq()
else:
    asyncio.run(run_bullmq())
