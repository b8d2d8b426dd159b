"""A producer and a worker of one job queue: `job_queue_program.py LIBRARY URL NAME [WORKER_URL]`.

It adds jobs until its standard input ends, and prints `accepted N` and `ran N` for each, and `stopped` after the last.
"""

import asyncio
import itertools
import os
import select
import sys
import threading
from collections.abc import Awaitable, Callable
from urllib.parse import urlsplit

LIBRARY, URL, NAME = sys.argv[1:4]
WORKER_URL = sys.argv[4] if len(sys.argv) > 4 else URL


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


async def produce(add: Callable[[int], Awaitable[object]]) -> None:
    for number in itertools.count():
        if select.select([sys.stdin], [], [], 0)[0]:
            break
        await add(number)
        say(f"accepted {number}")
        await asyncio.sleep(0.1)
    say("stopped")
    await asyncio.Event().wait()


async def work(number: int) -> None:
    say(f"ran {number}")


async def run_bullmq() -> None:
    from bullmq import Queue, Worker

    queue = Queue(NAME, {"connection": URL})
    Worker(NAME, lambda job, _: work(job.data["number"]), {"connection": WORKER_URL})
    await produce(lambda number: queue.add("work", {"number": number}, {"delay": number % 2 * 100}))


async def run_docket() -> None:
    from docket import Docket, Worker

    async with Docket(name=NAME, url=URL) as docket, Worker(docket) as worker:
        docket.register(work)
        await asyncio.gather(worker.run_forever(), produce(lambda number: docket.add(work)(number)))


def run_celery() -> None:
    from celery import Celery

    app = Celery(broker_transport_options={"global_keyprefix": NAME, "socket_timeout": 60})
    app.conf.broker_read_url = WORKER_URL
    app.conf.broker_write_url = URL

    @app.task(name="work")
    def task(number: int) -> None:
        say(f"ran {number}")

    producer = produce(lambda number: asyncio.to_thread(task.delay, number))
    threading.Thread(target=asyncio.run, args=[producer], daemon=True).start()
    app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--without-gossip"])


def run_rq() -> None:
    from redis import Redis
    from rq import Queue, SimpleWorker

    queue = Queue(NAME, Redis.from_url(URL))
    producer = produce(lambda number: asyncio.to_thread(queue.enqueue, "os.write", 1, f"ran {number}\n".encode()))
    threading.Thread(target=asyncio.run, args=[producer], daemon=True).start()
    # Unlike `from_url`, the constructor retries a command whose connection has closed.
    SimpleWorker([NAME], connection=Redis(port=urlsplit(WORKER_URL).port)).work(logging_level="ERROR")


if LIBRARY == "celery":
    run_celery()
elif LIBRARY == "rq":
    run_rq()
else:
    asyncio.run(run_bullmq() if LIBRARY == "bullmq" else run_docket())
