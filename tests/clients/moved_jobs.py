"""A job queue whose jobs append a line to the file in RAN: `moved_jobs.py LIBRARY URL [FIRST END DELAY_SECONDS]`.

With numbers it adds those jobs, and otherwise it works until SIGTERM. BULLMQ_PREFIX sets the prefix of BullMQ's worker.
"""

import asyncio
import os
import signal
import sys
from datetime import timedelta
from pathlib import Path


def run(library: str, number: int) -> None:
    with Path(os.environ["RAN"]).open("a") as file:
        file.write(f"{library} {number}\n")


def use_celery(url: str, numbers: range, delay: int) -> None:
    from celery import Celery

    app = Celery(broker=url, backend=url)
    task = app.task(name="run")(run)
    for number in numbers:
        task.apply_async(["celery", number], countdown=delay or None)
    if not numbers:
        app.worker_main(["--quiet", "worker", "--concurrency", "1", "--without-mingle", "--without-gossip"])


def use_rq(url: str, numbers: range, delay: int) -> None:
    from redis import Redis
    from rq import Queue, Worker

    queue = Queue(connection=Redis.from_url(url))
    for number in numbers:
        if delay:
            queue.enqueue_in(timedelta(seconds=delay), "moved_jobs.run", "rq", number)
        else:
            queue.enqueue("moved_jobs.run", "rq", number)
    if not numbers:
        Worker([queue], connection=queue.connection).work(with_scheduler=True, logging_level="WARNING")


async def use_bullmq(url: str, numbers: range, delay: int) -> None:
    from bullmq import Job, Queue, Worker

    async def process(job: Job, _token: str) -> None:
        run("bullmq", job.data["number"])

    if numbers:
        queue = Queue("mail", {"connection": url})
        for number in numbers:
            await queue.add("run", {"number": number}, {"delay": delay * 1000})
        await queue.close()
        return
    is_stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, is_stopped.set)
    worker = Worker("mail", process, {"connection": url, "prefix": os.environ.get("BULLMQ_PREFIX", "bull")})
    await is_stopped.wait()
    await worker.close()


if __name__ == "__main__":
    library, url, *words = sys.argv[1:]
    first, end, delay = map(int, words or "000")
    if library == "bullmq":
        # Its worker blocks for longer than redis-py's default timeout.
        asyncio.run(use_bullmq(f"{url}?socket_timeout=60", range(first, end), delay))
    else:
        {"celery": use_celery, "rq": use_rq}[library](url, range(first, end), delay)
