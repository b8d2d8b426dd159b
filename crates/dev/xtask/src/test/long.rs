//! The tests of `tests/extended.rs` that run in the slow step `long rust` instead of the step of their module. Each takes about half
//! a minute or more on two slow cores. Python's tests have the marker `long`.

pub const TESTS: [&str; 23] = [
    "backup::archive::a_wrong_retention_is_undone_and_a_stopped_archiver_is_reported",
    "backup::resharding::an_interrupted_backup_continues_on_nodes_that_have_joined_since_it_began",
    "backup::resharding::data_directories_are_whole_at_any_moment_of_a_migration",
    "cluster::blocking::a_budget_is_spent_once_though_leaders_die",
    "cluster::goals::a_goal_outlives_its_command_and_all_nodes_and_moves_at_the_set_rate",
    "cluster::healing::growth::one_node_with_a_disk_that_is_three_quarters_full_grows_to_three_and_six_and_refuses_no_write",
    "cluster::healing::recover::shards_that_have_lost_two_disks_are_saved_around_and_then_recovered_with_all_that_is_left",
    "cluster::health::lost_writes_are_reported_until_their_file_is_removed_and_can_be_sent_again",
    "cluster::history::erasure::an_erasure_does_not_unshare_files_on_a_short_disk",
    "cluster::history::hung_disk::a_follower_that_applies_nothing_still_votes_but_does_not_lead",
    "cluster::history::hung_disk::a_stalled_follower_leads_if_no_other_has_the_whole_log",
    "cluster::history::hung_disk::a_stalled_follower_lets_another_campaign_first_although_its_timeout_is_shorter",
    "cluster::history::hung_disk::doctor_reports_a_shard_whose_followers_both_hang",
    "cluster::history::moves::a_large_stream_shares_its_files_or_is_refused_for_lack_of_space",
    "cluster::moves::commands_for_the_new_key_wait_for_the_stream_and_others_do_not",
    "cluster::overload::a_paused_follower_does_not_fill_the_memory_of_its_leader",
    "cluster::overload::budget::no_command_lets_stalled_clients_grow_a_node_beyond_twice_the_budget",
    "cluster::pubsub::subscribers_on_three_nodes_and_a_router_get_every_message_in_order",
    "cluster::reshard::shards_are_added_with_nodes_and_merge_across_them",
    "cluster::reshard::steps::the_coordinator_is_killed",
    "cluster::reshard::steps::the_coordinator_loses_its_disk",
    "cluster::upgrade::older::a_majority_on_this_release_raises_an_older_cluster",
    "import::standby::points::the_regular_comparison_reports_and_repairs_a_copy_that_differs",
];
