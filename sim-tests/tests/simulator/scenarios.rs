//! Runs every scenario as its own test. To run more seeds, use `sojourn-sim run --scenario NAME`.

use std::collections::BTreeSet;

use sojourn_sim::internal::scenarios::{
    REGRESSIONS, all_scenarios, default_simulation_detail_level, find_scenario,
};
use sojourn_sim::internal::{RunFailure, run};

/// Runs a regression plan with the seed that once failed, and any other scenario with seed 0.
fn assert_scenario_passes(test_name: &str) {
    let scenario = find_scenario(&test_name.replace('_', "-")).unwrap();
    let regression = REGRESSIONS.iter().find(|regression| regression.scenario.name == scenario.name);
    let seed = regression.map_or(0, |regression| regression.seed);
    let plan = scenario.plan_for_seed(seed, default_simulation_detail_level(scenario.name)).unwrap();
    assert_eq!(RunFailure::from_result(&plan, &run(&plan, false)), None, "seed {seed}");
}

macro_rules! scenario_tests {
    ($($name:ident)*) => {
        $(#[test] fn $name() { assert_scenario_passes(stringify!($name)); })*

        #[test]
        fn every_scenario_has_a_test() {
            let tested = BTreeSet::from([$(stringify!($name).replace('_', "-")),*]);
            assert_eq!(tested, all_scenarios().map(|scenario| scenario.name.to_owned()).collect());
        }
    };
}

scenario_tests! {
    ahead_of_replication all_nodes_move alone_with_a_wrong_clock bridge_partition clock_barely_right
    clock_behind_its_own_disk clock_jumps_while_alone clock_six_hours_ahead clocks_that_all_differ
    confirmation_without_link create_with_an_expired_id created_after_a_namespace_logout created_in_the_past
    damaged_when_all_others_dropped_it disk_full dots_of_an_old_copy drained_and_back end_of_a_namespace
    forwarded_logout_without_response found_done_and_forgotten founder_loses_its_disk gap_of_a_lost_region
    eviction_by_a_refused_write eviction_by_a_rejected_login
    hundred_nodes idle_on_a_half_connected_node late_save leader_restored_from_a_snapshot
    links_stay_away_after_a_cut login_after_a_restart login_after_a_rotation login_against_log_out_everywhere
    login_races logout_against_touch logout_found_done logout_race logout_that_came_too_late
    lost_record_in_a_transfer more_logins_than_allowed most_nodes_move newcomers_and_a_short_log
    outage_longer_than_log poison_fragment poison_leaves_a_hole raft_of_a_lost_disk reads_behind_a_repair
    reads_during_a_transfer reads_fail_and_writes_go_on reads_of_all_replicas receipt_of_a_held_entry
    record_of_a_removed_node redis_blocked_port redis_cut_link redis_failover redis_isolated_node redis_long_absence
    redis_drain_across_cut_link redis_join_through_slow_seed redis_join_without_raft redis_blocked_first_node
    redis_long_freeze redis_new_region redis_skewed_clocks redis_slow_link redis_writer_lost region_cut region_lost
    removal_by_a_wrong_clock repair_outlives_writer restarts_behind_a_repair restarts_with_a_slow_clock
    retired_behind_a_cut returning_node rolling_restart status_of_a_failed_disk swizzle_clog
    token_of_a_refused_entry unsynced_write_made_twice use_behind_a_cut wait_for_what_is_over
    redis_late_commits redis_majority_crash redis_shutdown_across_cut_link redis_logins redis_weeks
    redis_shrinking_sets redis_marked_saves
    redis_all_disks_fail redis_stalled_region waits_for_a_transfer wrong_key zone_lost key_rotation
}
