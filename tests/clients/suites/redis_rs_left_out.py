"""The tests of redis-rs that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut("needs client-side caching", ("test_basic::basic::test_client_tracking_doesnt_block_execution",)),
    LeftOut(
        "needs strings, lists, hashes or sorted sets",
        (
            "test_basic::basic::test_pipeline",
            "test_basic::basic::test_pipeline_returns_server_errors",
            "test_basic::basic::test_pipeline_reuse_query",
            "test_basic::basic::test_pipeline_reuse_query_clear",
            "test_basic::basic::test_pipeline_transaction",
            "test_basic::basic::test_pipeline_transaction_with_errors",
            "test_basic::basic::test_pipeline_with_err",
            "test_basic::basic::test_real_transaction",
            "test_basic::basic::test_real_transaction_highlevel",
            "test_streams::idempotency_tests::test_xcfgset",
        ),
    ),
)
