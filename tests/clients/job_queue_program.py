"""A producer and a worker of one job queue: `job_queue_program.py LIBRARY URL NAME`.

It adds jobs until its standard input ends, and prints `accepted N` and `ran N` for each, and `stopped` after the last.
"""

import asyncio
import itertools
import os
import select
import sys
import threading
from collections.abc import Awaitable, Callable

LIBRARY, URL, NAME = sys.argv[1:]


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
    Worker(NAME, lambda job, _: work(job.data["number"]), {"connection": URL})
    await produce(lambda number: queue.add("work", {"number": number}, {"delay": number % 2 * 100}))


async def run_docket() -> None:
    from docket import Docket, Worker

    async with Docket(name=NAME, url=URL) as docket, Worker(docket) as worker:
        docket.register(work)
        await asyncio.gather(worker.run_forever(), produce(lambda number: docket.add(work)(number)))


def run_celery() -> None:
    from celery import Celery

    app = Celery(broker=URL, broker_transport_options={"global_keyprefix": NAME, "socket_timeout": 60})

    @app.task(name="work")
    def task(number: int) -> None:
        say(f"ran {number}")

    producer = produce(lambda number: asyncio.to_thread(task.delay, number))
    threading.Thread(target=asyncio.run, args=[producer], daemon=True).start()
    app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--without-gossip"])


if LIBRARY == "celery":
    run_celery()
else:
    asyncio.run(run_bullmq() if LIBRARY == "bullmq" else run_docket())
