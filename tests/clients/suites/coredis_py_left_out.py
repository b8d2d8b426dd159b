"""The tests of coredis that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut(
        "needs strings, lists, hashes or sorted sets",
        (
            "cluster/test_pipeline.py::TestPipeline::test_exec_error_in_response",
            "cluster/test_pipeline.py::TestPipeline::test_exec_error_raised",
            "cluster/test_pipeline.py::TestPipeline::test_incorrect_use_pipeline",
            "cluster/test_pipeline.py::TestPipeline::test_multi_key_non_cross_slot",
            "cluster/test_pipeline.py::TestPipeline::test_multi_node_pipeline",
            "cluster/test_pipeline.py::TestPipeline::test_multi_node_pipeline_partially_correct",
            "cluster/test_pipeline.py::TestPipeline::test_parse_error_raised",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_no_transaction",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_simple",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_timeout",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_transaction",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_transaction_with_watch",
            "cluster/test_pipeline.py::TestPipeline::test_pipeline_transaction_with_watch_inline_fail",
            "cluster/test_pipeline.py::TestPipeline::test_unwatch",
            "commands/test_connection.py::TestConnection::test_client_pause",
            "commands/test_connection.py::TestConnection::test_client_pause_unpause",
            "commands/test_connection.py::TestConnection::test_client_unblock",
            "test_pipeline.py::TestPipeline::test_exec_error_in_no_transaction_pipeline",
            "test_pipeline.py::TestPipeline::test_exec_error_in_no_transaction_pipeline_unicode_command",
            "test_pipeline.py::TestPipeline::test_exec_error_in_response",
            "test_pipeline.py::TestPipeline::test_exec_error_raised",
            "test_pipeline.py::TestPipeline::test_incorrect_use_pipeline",
            "test_pipeline.py::TestPipeline::test_pipeline",
            "test_pipeline.py::TestPipeline::test_pipeline_no_transaction",
            "test_pipeline.py::TestPipeline::test_pipeline_no_transaction_watch",
            "test_pipeline.py::TestPipeline::test_pipeline_no_transaction_watch_failure",
            "test_pipeline.py::TestPipeline::test_pipeline_timeout",
            "test_pipeline.py::TestPipeline::test_pipeline_transforms",
            "test_pipeline.py::TestPipeline::test_transaction_callable",
            "test_pipeline.py::TestPipeline::test_unwatch",
            "test_pipeline.py::TestPipeline::test_watch_failure",
            "test_pipeline.py::TestPipeline::test_watch_succeed",
        ),
    ),
    LeftOut("needs CLUSTER SETSLOT", ("cluster/test_pipeline.py::TestPipeline::test_moved_error_retried",)),
    LeftOut("needs scripts", ("cluster/test_pipeline.py::TestPipeline::test_pipeline_eval",)),
    LeftOut(
        "needs client-side caching",
        (
            "commands/test_connection.py::TestConnection::test_client_getredir",
            "commands/test_connection.py::TestConnection::test_client_tracking",
            "commands/test_connection.py::TestConnection::test_client_trackinginfo_tracking_set",
        ),
    ),
)
