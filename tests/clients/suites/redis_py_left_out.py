"""The tests of redis-py that cannot pass here, by reason."""

from suite import LeftOut

LEFT_OUT = (
    LeftOut(
        "needs a command for values that Rivermark does not have",
        (
            "*test_cluster.py::TestClusterRedisCommands::test_cluster_blmovem*",
            "*test_cluster.py::TestClusterRedisCommands::test_cluster_georadius*",
            "*test_cluster.py::TestClusterRedisCommands::test_cluster_geosearchstore",
            "*test_cluster.py::TestClusterRedisCommands::test_cluster_lmovem*",
            "*test_cluster.py::TestClusterRedisCommands::test_cluster_sort_store",
            "*test_cluster.py::TestClusterRedisCommands::test_geosearchstore_dist",
        ),
    ),
    LeftOut(
        "uses WATCH with keys of several shards",
        (
            "*test_pipeline.py::TestPipeline::test_transaction_callable",
            "*test_pipeline.py::TestPipeline::test_watch_exec_no_unwatch",
            "*test_pipeline.py::TestPipeline::test_watch_failure",
            "*test_pipeline.py::TestPipeline::test_watch_failure_in_empty_transaction",
            "*test_pipeline.py::TestPipeline::test_watch_succeed",
        ),
    ),
    LeftOut(
        "scans every leader, each of which lists all keys",
        ("*test_cluster.py::TestClusterRedisCommands::test_cluster_scan*",),
    ),
    LeftOut("needs CLUSTER ADDSLOTS", ("*test_cluster.py::TestRedisClusterObj::test_not_require_full_coverage*",)),
    LeftOut(
        "needs client-side caching",
        (
            "*test_cluster.py::TestClusterRedisCommands::test_client_tracking",
            "test_commands.py::TestRedisCommands::test_client_tracking",
            "test_connection_pool.py::TestBlockingConnectionPool::test_initialise_pool_with_cache",
        ),
    ),
    LeftOut(
        "needs DEBUG ERROR",
        (
            "*test_connection_pool.py::TestConnection::test_busy*",
            "*test_connection_pool.py::TestConnection::test_connect_invalid*",
            "*test_connection_pool.py::TestConnection::test_connect_no*",
            "*test_connection_pool.py::TestConnection::test_oom*",
            "*test_connection_pool.py::TestConnection::test_read*",
        ),
    ),
    LeftOut(
        "needs certificates that are not among the sources",
        (
            "*test_cluster.py::TestSSL::*",
            "*test_connect.py::test_tcp_ssl*",
        ),
    ),
    LeftOut(
        "needs a server on a port that the test names itself",
        (
            "*test_cluster.py::TestRedisClusterObj::test_cluster_retry*",
            "*test_cluster.py::TestRedisClusterObj::test_deprecated*",
            "test_asyncio/test_cluster.py::TestRedisClusterObj::test_startup*",
            "*test_commands.py::TestRedisCommands::test_client_setinfo*",
            "*test_connection.py::*test_connect_with_retries",
            "test_asyncio/test_connection_pool.py::TestConnectionPool::test_max_connections",
            "test_asyncio/test_connection_pool.py::TestConnectionPool::test_multiple_connections",
            "test_asyncio/test_connection_pool.py::TestConnectionPool::test_reuse*",
            "*test_cwe_404.py::test_cluster*",
            "test_connection.py::TestConnection::test_retry_connect_on_timeout_error",
            "test_connection.py::test_create_single_connection_client_from_url",
        ),
    ),
    LeftOut(
        "needs nodes that are replicas, or more than three nodes",
        (
            "test_asyncio/test_cluster.py::TestClusterRedisCommands::test_cluster_replicate*",
            "*test_cluster.py::TestRedisClusterObj::test_address*",
            "*test_cluster.py::TestRedisClusterObj::test_execute_command_node_flag_replicas*",
            "*test_cluster.py::*::test_readonly_pipeline_with_reading_from_replicas_strategies",
            "test_asyncio/test_cluster.py::TestClusterPipeline::test_readonly_pipeline_from_readonly_client",
            "test_cluster.py::TestRedisClusterObj::test_timeout_error_topology_refresh_reuse_connections",
        ),
    ),
)
