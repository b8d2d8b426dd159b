"""The tests of coredis that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut(
        "uses WATCH with keys of several shards",
        (
            "test_pipeline.py::TestPipeline::test_transaction_callable",
            "test_pipeline.py::TestPipeline::test_unwatch",
            "test_pipeline.py::TestPipeline::test_watch_failure",
            "test_pipeline.py::TestPipeline::test_watch_succeed",
        ),
    ),
    LeftOut("needs CLUSTER SETSLOT", ("cluster/test_pipeline.py::TestPipeline::test_moved_error_retried",)),
    LeftOut(
        "needs client-side caching",
        (
            "commands/test_connection.py::TestConnection::test_client_getredir",
            "commands/test_connection.py::TestConnection::test_client_tracking",
            "commands/test_connection.py::TestConnection::test_client_trackinginfo_tracking_set",
        ),
    ),
)
