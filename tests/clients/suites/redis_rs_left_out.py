"""The tests of redis-rs that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut("needs client-side caching", ("test_basic::basic::test_client_tracking_doesnt_block_execution",)),
    LeftOut(
        "needs SLAVEOF",
        ("test_basic::basic::test_pipeline_transaction_with_errors", "test_basic::basic::test_pipeline_with_err"),
    ),
)
