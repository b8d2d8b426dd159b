"""The tests of fred that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut(
        "needs strings, lists, hashes or sorted sets",
        (
            "fred::*::multi::should_run_get_set_trx::*",
            "fred::*::other::should_gracefully_quit::*",
            "fred::*::other::should_manually_connect_twice::*",
            "fred::*::other::should_pipeline_all::*",
            "fred::*::other::should_pipeline_all_error_early::*",
            "fred::*::other::should_pipeline_last::*",
            "fred::*::other::should_pipeline_try_all::*",
            "fred::*::other::should_reuse_pipeline::*",
            "fred::*::other::should_support_options_with_pipeline::*",
            "fred::*::other::should_support_options_with_trx::*",
            "fred::*::server::should_flushall::*",
            "fred::*::server::should_read_db_size::*",
        ),
    ),
)
