"""Adds an order that workers get only after some seconds: delayed_job.py SECONDS ORDER_ID."""

import sys
import uuid
from datetime import datetime, timedelta, timezone

from connection import STREAM, URLS, FailoverRedis
from worker import create_group


def main() -> None:
    seconds, order_id = float(sys.argv[1]), sys.argv[2]
    client = FailoverRedis(URLS)
    # XCFGSET needs the stream, and is needed only once.
    create_group(client)
    client.execute_command("XCFGSET", STREAM, "DELAY-FIELD", "run_at")
    run_at = datetime.now(timezone.utc) + timedelta(seconds=seconds)
    order = {"order_id": order_id, "run_at": run_at.isoformat()}
    entry_id = client.xadd(STREAM, order, idmp=(uuid.uuid4().hex, b"scheduled"))
    print("scheduled", order_id, "as", entry_id)


if __name__ == "__main__":
    main()
