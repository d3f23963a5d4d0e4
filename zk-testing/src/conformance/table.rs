//! The table of all scenarios, with their names and requirements.
//!
//! A block `create: Core { … }` lists the functions of the module `create` in
//! [`scenarios`](super::scenarios), which tests the [`Layer`] `Core`. `needs` lists the [`Need`]s
//! of a scenario, or of all scenarios in the block. A scenario runs only where its needs are met.

use super::{
    Need,
    group::{Group, Layer, Scenario, define_scenarios},
};

define_scenarios! {
    create: Core {
        an_ephemeral_node_belongs_to_the_session,
        sequential_nodes_are_numbered_by_their_parent,
        a_container_is_deleted_after_its_last_child needs [DefaultServerAndTransport, ContainersAndTtls],
        a_node_with_a_ttl_is_deleted_when_it_is_unused needs [DefaultServerAndTransport, ContainersAndTtls],
        the_create_operation_of_old_servers_works_too,
        the_server_refuses_nodes_that_do_not_fit_the_tree,
        invalid_arguments_are_refused_by_name_and_not_sent,
        a_server_without_extended_types_refuses_only_ttls needs [DefaultServerAndTransport, ContainersAndTtls, OptInOnRealServers],
    }
    nodes: Core {
        data_is_replaced_only_at_the_expected_version,
        null_and_empty_data_are_different needs [NullData],
        a_node_is_deleted_only_without_children_and_at_the_expected_version,
        version_minus_one_matches_any_version,
        paths_are_checked_for_every_operation,
        children_are_listed_and_all_descendants_are_counted needs [NewerReadOps],
        ephemeral_nodes_are_listed_by_path_prefix needs [NewerReadOps],
        access_control_lists_are_read_and_replaced_under_their_own_version needs [UnmodifiedAcls],
        the_identities_of_a_connection_are_listed needs [NewerReadOps],
        all_fields_of_a_new_node_name_one_transaction needs [StatInCreateReply],
        every_read_returns_the_same_stat,
    }
    errors: Core needs [DefaultServerAndTransport] {
        creating needs [ContainersAndTtls],
        changing_and_deleting needs [ConfigurationNode],
        reading needs [NewerReadOps],
        without_permission needs [NewerReadOps],
        one_permission_at_a_time needs [NewerReadOps],
        operations_of_a_multi needs [ContainersAndTtls],
        watches_that_are_not_there needs [WatchRemoval],
        beyond_a_quota needs [EnforcedQuotas, OptInOnRealServers],
    }
    multi: Core {
        a_multi_applies_all_its_operations,
        containers_and_nodes_with_ttl_can_be_made_in_a_multi needs [ContainersAndTtls],
        a_failed_multi_names_the_failed_operation_and_applies_none,
        an_empty_multi_succeeds needs [NewerReadOps],
        reads_of_a_multi_read_fail_one_by_one needs [NewerReadOps],
        the_events_of_a_multi_come_in_its_order_and_before_its_reply needs [RecursiveWatches],
    }
    chroot: Core {
        the_connect_string_sets_the_chroot,
        clients_of_one_session_can_have_different_chroots needs [NewerReadOps],
        an_ephemeral_chroot_is_listed_without_its_siblings needs [NewerReadOps],
        a_missing_chroot_can_only_be_created_from_above,
        the_chroot_itself_can_be_watched needs [PersistentWatches],
        sequential_nodes_are_numbered_below_the_chroot,
        paths_in_a_multi_and_its_results_are_relative_to_the_chroot needs [NewerReadOps],
        the_configuration_is_the_same_node_under_every_chroot needs [ConfigurationNode],
    }
    load: Adapter {
        data_up_to_the_limit_is_written_and_read_and_more_is_refused needs [FastConnection],
        a_list_of_children_may_be_longer_than_any_request needs [DefaultServerAndTransport],
        requests_are_sent_in_the_order_of_the_calls_awaited_or_not needs [NoDisconnectOnUnsupportedOp, FastConnection],
        many_tasks_share_a_session_and_each_gets_its_own_replies needs [FastConnection],
        a_full_session_delays_awaited_calls_and_refuses_others needs [FastConnection],
        a_reply_above_the_limit_fails_its_request_alone needs [NoDisconnectOnUnsupportedOp, FastConnection],
        recipes_report_a_list_that_is_too_large needs [DefaultServerAndTransport, NoDisconnectOnUnsupportedOp],
        requests_are_counted_by_operation_and_outcome needs [DefaultServerAndTransport, NoDisconnectOnUnsupportedOp, StatInCreateReply],
    }
    trees: Recipe {
        an_ensured_path_stays_when_it_is_empty needs [ContainersAndTtls],
        a_path_is_ensured_below_existing_nodes_without_create_permission needs [UnmodifiedAcls],
        a_node_is_created_with_its_missing_parents needs [UnmodifiedAcls],
        the_parents_of_a_read_only_node_take_other_children needs [UnmodifiedAcls],
        parents_admit_their_creator_and_no_stranger needs [DefaultServerAndTransport],
        a_missing_chroot_is_named_in_the_error_and_can_be_created,
        a_node_is_deleted_with_its_descendants_and_no_other,
        trees_larger_than_one_transaction_are_deleted,
    }
    watches: Core {
        every_one_shot_watch_reports_the_first_change,
        deletion_fires_every_one_shot_watch_of_the_node,
        the_event_of_another_clients_write_comes_before_a_reply_that_shows_it needs [NoDisconnectOnUnsupportedOp],
        the_watch_of_a_dropped_watcher_is_removed needs [RecursiveWatches],
        only_the_kind_of_watch_without_a_watcher_is_removed needs [WatchRemoval],
        watchers_that_come_and_go_leave_the_right_watches needs [RecursiveWatches],
    }
    persistent: Core needs [PersistentWatches] {
        a_recursive_watch_reports_every_descendant_and_no_list needs [RecursiveWatches],
        nested_recursive_watches_each_report_everything needs [RecursiveWatches],
        a_persistent_watch_stays_when_one_shot_ones_on_its_path_fire,
        a_recursive_watch_stays_when_one_shot_ones_on_its_path_fire needs [RecursiveWatches],
        a_recursive_watch_takes_no_hidden_child_from_a_watch_on_the_list needs [RecursiveWatches],
        a_dropped_one_shot_watch_leaves_the_persistent_one_on_its_path,
        both_kinds_of_persistent_watches_work_on_one_path_in_either_order needs [RecursiveWatches],
        one_shot_watches_take_no_event_from_a_persistent_watch needs [RecursiveWatches],
    }
    auth: Core needs [DefaultServerAndTransport] {
        credentials_added_later_apply_to_later_requests needs [NewerReadOps],
        all_credentials_are_sent_again_after_a_reconnect needs [NewerReadOps],
        credentials_added_while_disconnected_are_sent_on_the_next_connection needs [ResumableSessions],
        the_super_user_ignores_access_control_lists needs [OptInOnRealServers],
        refused_credentials_end_the_session,
        a_server_that_requires_credentials_ends_sessions_without_any needs [RequiredAuthentication, OptInOnRealServers],
    }
    sasl: Core needs [DefaultServerAndTransport, Sasl] {
        a_client_with_the_right_password_is_authenticated,
        a_client_with_a_wrong_password_is_refused_with_the_reason needs [OptInOnRealServers],
        requests_of_a_refused_client_are_not_sent needs [OptInOnRealServers],
        a_client_with_sasl_refuses_a_server_without_it,
        every_connection_is_authenticated_before_credentials_watches_and_requests needs [OptInOnRealServers],
        a_server_that_requires_sasl_ends_sessions_without_it needs [RequiredAuthentication, OptInOnRealServers],
        a_session_is_resumed_with_sasl needs [OptInOnRealServers],
    }
    tls: Adapter needs [DefaultServerAndTransport, Tls] {
        server_and_client_authenticate_by_certificates needs [NewerReadOps],
        a_client_without_a_certificate_is_anonymous_where_none_is_required needs [OptInOnRealServers],
        a_server_with_an_invalid_certificate_is_refused needs [OptInOnRealServers],
        a_client_without_a_certificate_is_refused_where_one_is_required needs [OptInOnRealServers],
        tls_connections_are_replaced_with_their_watches needs [OptInOnRealServers],
        large_data_goes_through_tls_in_pieces_of_any_size needs [OptInOnRealServers],
        a_reply_above_the_limit_fails_its_request_alone_behind_tls needs [OptInOnRealServers],
        plain_text_and_tls_are_told_apart_by_clear_errors needs [OptInOnRealServers],
        a_client_with_tls_uses_plain_text_for_servers_listed_without_it needs [OptInOnRealServers, ListedWithOthers],
        an_endless_tls_handshake_is_given_up,
    }
    reconnect: Adapter {
        watches_are_set_again_and_stay_silent_without_missed_changes needs [RecursiveWatches],
        missed_changes_are_reported_after_a_reconnect needs [RecursiveWatches],
        a_missed_deletion_fires_all_watches_of_the_node needs [RecursiveWatches],
        requests_made_while_disconnected_are_sent_in_order_after_a_reconnect needs [NoDisconnectOnUnsupportedOp, ResumableSessions],
        a_request_in_flight_when_the_connection_breaks_is_lost_and_in_doubt needs [ResumableSessions],
        idempotent_writes_succeed_whichever_reply_is_lost needs [NoDisconnectOnUnsupportedOp, ResumableSessions],
        an_upsert_succeeds_whichever_reply_is_lost needs [NoDisconnectOnUnsupportedOp],
        a_protected_create_makes_one_node_whichever_reply_is_lost needs [NoDisconnectOnUnsupportedOp, ResumableSessions],
        a_timeout_says_whether_the_request_was_sent needs [ResumableSessions],
        an_idle_session_outlives_its_timeout_many_times needs [DefaultServerAndTransport, StatInCreateReply],
        a_session_survives_repeated_cuts needs [ResumableSessions],
        the_next_reply_reveals_a_lost_one_and_the_connection_is_closed needs [InMemoryServer],
        a_session_continues_under_a_new_leader needs [InMemoryServer],
        a_client_leaves_a_server_that_is_removed_from_the_list needs [DefaultServerAndTransport, ResumableSessions],
        a_server_that_stops_reading_costs_the_connection_and_not_the_session needs [DefaultServerAndTransport, ResumableSessions],
    }
    names: Adapter needs [Resolver] {
        a_name_works_if_one_of_its_addresses_does,
        clients_spread_over_the_addresses_of_a_name,
        an_unreachable_address_is_skipped_quickly needs [Linux],
        an_address_that_did_not_answer_is_not_tried_first_again,
    }
    handover: Adapter needs [DefaultServerAndTransport] {
        closing_a_session_deletes_its_ephemeral_nodes_at_once needs [PersistentWatches],
        dropping_the_last_handle_closes_the_session needs [PersistentWatches],
        a_session_is_handed_over_with_its_nodes needs [NewerReadOps],
        a_closed_session_cannot_be_resumed,
        secrets_are_not_printed,
    }
    lifecycle: Adapter needs [DefaultServerAndTransport] {
        a_failure_to_connect_names_each_server_and_its_cause,
        a_lazy_client_takes_requests_before_there_is_a_server needs [OptInOnRealServers],
        a_request_is_made_from_any_thread_and_runtime,
        servers_that_refuse_or_stay_silent_are_left_for_the_next needs [Linux, ListedWithOthers],
        connecting_to_silent_servers_ends_at_its_timeout needs [Linux],
        a_server_may_be_named_by_its_ipv6_address,
        a_name_is_looked_up,
    }
    expiry: Adapter needs [DefaultServerAndTransport] {
        a_session_that_is_cut_off_for_too_long_expires_and_a_new_one_begins,
        a_new_session_works_like_the_first needs [PersistentWatches, ResumableSessions],
        a_client_can_end_with_its_session needs [PersistentWatches, ResumableSessions],
        a_process_halted_for_longer_than_a_ping_keeps_its_session needs [Linux],
        a_process_halted_for_longer_than_its_session_learns_of_the_end_before_anything_else needs [Linux],
    }
    dropping: Adapter needs [DefaultServerAndTransport] {
        a_connected_client_leaves_nothing needs [SessionCountMetric, PersistentWatches, OptInOnRealServers],
        a_disconnected_client_leaves_only_its_session_to_expire needs [SessionCountMetric, OptInOnRealServers],
        a_client_that_is_dropped_while_it_connects_leaves_nothing needs [SessionCountMetric, OptInOnRealServers],
        a_client_dropped_while_disconnected_stops_connecting,
        no_thread_and_no_socket_remains_in_the_process needs [PersistentWatches, Linux, OptInOnRealServers],
    }
    old_servers: Adapter {
        detecting_an_old_server_by_a_create_loses_no_request,
        detecting_an_old_server_by_a_watch_removal_loses_no_request,
        detecting_an_old_server_takes_one_refusal needs [InMemoryServer],
        a_tree_is_followed_though_events_do_not_name_the_node needs [InMemoryServer],
        containers_and_nodes_with_ttl_are_created_if_the_server_announces_them needs [InMemoryServer],
        a_missing_node_among_other_reads_is_an_error needs [InMemoryServer],
    }
    outage: Adapter needs [DefaultServerAndTransport, OwnServer] {
        a_session_with_its_watches_survives_a_restarted_server needs [NewerReadOps],
        a_paused_server_is_noticed_and_its_session_continues needs [OptInOnRealServers],
        a_hundred_thousand_watches_survive_a_restart needs [OptInForCpuTime, WatchRemoval],
    }
    failover: Adapter needs [Ensemble] {
        a_session_moves_on_when_its_server_dies_and_again_when_the_leader_dies needs [PersistentWatches],
        a_paused_follower_is_left_for_another needs [OptInOnRealServers],
        sessions_survive_an_ensemble_that_is_down_for_longer_than_the_timeout needs [OptInOnRealServers],
        members_without_a_quorum_accept_no_client_and_nothing_is_lost needs [OptInOnRealServers],
    }
    read_only: Adapter {
        readers_are_served_by_a_minority_and_move_when_there_is_a_quorum_again needs [Ensemble, OptInOnRealServers],
        a_session_of_the_quorum_is_kept_while_readers_are_served_elsewhere needs [Ensemble, ReadOnlyRefusesQuorumSessions, OptInOnRealServers],
        the_search_for_a_writable_server_finds_it_beside_the_present_one needs [Ensemble, OptInOnRealServers],
        a_server_cut_off_from_its_quorum_serves_readers_only needs [InMemoryServer],
    }
    reconfig: Adapter needs [Ensemble, ConfigurationNode, OptInOnRealServers] {
        a_removed_member_disappears_from_the_configuration,
        a_local_session_survives_a_move_and_its_client_follows_the_members,
    }
    barriers: Recipe {
        a_barrier_that_is_not_set_is_passed_at_once,
        all_waiters_pass_when_the_barrier_is_removed_and_not_before needs [FourLetterWords],
        an_ephemeral_barrier_ends_with_its_owners_session,
        whichever_reply_is_lost_a_barrier_is_set_and_removed,
        members_enter_when_enough_have_come_and_leave_when_all_leave,
        a_leaving_member_waits_for_all_though_one_deletes_ready_early,
        a_ready_node_of_a_crashed_round_lets_no_member_in,
        a_spurious_event_lets_no_member_in,
    }
    blocking_work: Recipe {
        a_dropped_future_keeps_the_lock_until_the_closure_returns,
        a_closure_waits_for_calls_and_a_loss_ends_its_sleep,
        a_leader_stores_its_progress_while_its_client_closes,
    }
    jobs: Recipe {
        each_period_succeeds_once_and_a_failed_attempt_is_retried,
        a_single_job_runs_in_one_client_while_the_others_wait,
        a_single_job_runs_once_whichever_reply_is_lost needs [ResumableSessions],
    }
    elections: Recipe {
        candidates_lead_in_order_of_arrival,
        a_lost_connection_ends_a_term_and_keeps_its_node needs [ResumableSessions],
        a_candidate_can_enter_and_withdraw_before_it_is_connected,
        a_candidate_without_permission_is_refused_and_enters_when_it_has_it needs [UnmodifiedAcls],
        work_ends_with_its_term_and_the_term_with_its_work,
        writes_of_a_former_leader_are_refused,
        observers_see_the_leader_and_its_data,
        epochs_count_the_terms_without_gaps,
        participants_can_have_names_that_another_program_expects,
        closing_the_client_ends_elections_at_once,
    }
    locks: Recipe {
        a_lock_has_one_holder_at_a_time_in_order_of_arrival,
        the_calls_of_one_client_share_a_contender_and_keep_their_order,
        a_release_deletes_the_path_that_its_acquire_has_created needs [ContainersAndTtls],
        trying_a_lock_creates_no_waiter,
        writes_of_a_former_holder_are_refused,
        a_lock_is_in_doubt_while_disconnected_and_still_held_afterwards needs [ResumableSessions],
        a_lock_is_lost_with_its_session needs [ResumableSessions],
        contenders_can_have_chosen_names_and_list_their_data,
        contenders_with_the_same_prefix_never_take_each_others_node needs [ResumableSessions],
        a_contender_does_not_mistake_a_later_node_of_the_same_name_for_its_own,
        nodes_of_a_lock_have_the_given_access_control_list needs [UnmodifiedAcls],
    }
    multi_locks: Recipe {
        several_locks_are_held_all_or_none,
        when_one_lock_cannot_be_released_the_others_still_are needs [UnmodifiedAcls],
        writes_under_several_locks_are_refused_when_one_is_lost,
    }
    rw_locks: Recipe {
        many_readers_or_one_writer_hold_the_lock,
        a_reader_behind_a_waiting_writer_waits_for_it,
        a_writer_downgrades_and_no_other_writer_comes_between,
    }
    semaphores: Recipe {
        no_more_leases_are_held_than_the_maximum,
        leases_are_granted_in_order_of_arrival,
        several_leases_are_acquired_together_or_not_at_all,
        writes_of_a_holder_are_refused_when_its_lease_was_deleted,
        with_kazoos_layout_all_clients_must_use_the_same_maximum,
        a_raised_maximum_admits_waiters_and_a_lowered_one_binds_newcomers,
        a_server_that_throttles_is_left_with_no_node_of_a_semaphore needs [Throttling, OptInOnRealServers],
    }
    time_leases: Recipe {
        a_lease_is_held_until_it_expires_and_then_taken_over,
        a_lease_has_kazoos_format_and_leaves_no_other_node,
        a_lease_that_cannot_be_decoded_is_left_alone,
        a_lease_is_given_up_by_its_holder_only,
        of_several_leases_each_holder_gets_the_first_that_is_free,
        whichever_reply_is_lost_a_lease_is_obtained,
    }
    groups: Recipe {
        members_see_others_join_change_and_leave,
    }
    kept_nodes: Recipe {
        a_kept_node_has_its_data_until_it_is_removed,
        dropping_a_kept_node_before_its_number_is_known_deletes_no_other_node,
        a_kept_node_is_recreated_in_the_next_session_with_the_same_number needs [ResumableSessions],
        a_process_that_resumes_a_session_adopts_its_kept_node needs [RecursiveWatches],
        a_node_of_another_session_is_awaited_replaced_or_an_error,
        a_refused_creation_is_a_failure_until_a_retry_succeeds needs [UnmodifiedAcls],
        a_kept_node_does_not_delay_the_end_of_its_client,
        a_kept_node_with_a_ttl_is_refreshed_before_it_expires needs [RecursiveWatches],
    }
    partitions: Recipe {
        partitions_are_divided_among_all_and_reassigned_as_members_change,
        a_partition_is_reassigned_only_after_its_release,
        a_partition_that_was_not_taken_is_reassigned_without_asking,
        a_refused_lock_is_reported_and_retried needs [UnmodifiedAcls],
    }
    services: Recipe {
        an_instance_has_curators_format_until_it_is_unregistered,
        static_instances_stay_when_their_registration_is_dropped,
        instances_that_cannot_be_decoded_are_errors_and_not_picked,
        instances_of_druid_spring_cloud_and_dubbo_are_found,
        an_instance_with_errors_is_only_used_if_it_is_the_last,
        a_pick_looks_at_few_of_many_instances,
        changes_by_other_clients_can_be_accepted,
        registering_waits_for_an_id_that_another_client_uses,
    }
    tree_walks: Recipe {
        nodes_come_before_their_children_and_by_name,
        a_walk_can_go_children_first_skip_nodes_and_end_early needs [UnmodifiedAcls],
        a_node_that_cannot_be_read_does_not_end_the_walk needs [UnmodifiedAcls],
        a_walk_from_a_missing_node_is_an_error,
        a_walk_survives_lost_connections_and_sessions needs [InMemoryServer],
        requests_refused_by_a_busy_server_are_retried needs [InMemoryServer],
    }
    children_caches: Recipe {
        children_are_followed_with_their_data_and_in_their_order,
        a_slow_reader_gets_the_newest_state_of_each_child,
        children_count_as_settled_after_a_time_without_changes,
        an_unreadable_child_is_an_error_and_does_not_delay_the_others,
        a_cache_can_skip_the_data_of_children,
        a_cache_runs_until_its_events_are_dropped_and_leaves_no_watch needs [WatchRemoval, FourLetterWords],
    }
    node_caches: Recipe {
        a_node_is_followed_through_deletions_and_creations,
        an_unreadable_node_shows_the_error_until_it_is_readable,
        a_dropped_cache_leaves_no_watch needs [WatchRemoval, FourLetterWords],
        a_cache_keeps_its_last_view_when_its_client_ends,
    }
    tree_caches: Recipe {
        nodes_are_reported_parents_first_and_deletions_children_first,
        a_cache_contains_only_the_selected_nodes,
        a_whole_chroot_is_followed_from_its_root needs [NoDisconnectOnUnsupportedOp],
        both_kinds_of_caches_match_the_tree_after_any_edits,
        dropped_caches_leave_no_watch needs [WatchRemoval, FourLetterWords],
        a_tree_is_followed_on_a_server_without_persistent_watches needs [InMemoryServer],
        more_nodes_than_16_bits_count_are_read_and_followed needs [InMemoryServer, OptInForCpuTime],
        a_new_child_among_thousands_costs_one_read needs [InMemoryServer],
    }
    bulk_writes: Recipe {
        many_writes_are_applied_in_order,
        an_operation_that_fails_fails_alone,
        failures_cost_only_their_own_transaction needs [InMemoryServer],
        a_time_limit_ends_a_request_and_the_rest_follows needs [InMemoryServer],
        a_transaction_fits_the_log_with_many_ids_long_ids_or_a_long_chroot needs [InMemoryServer],
        writes_go_singly_after_a_transaction_has_cost_the_connection needs [InMemoryServer],
        throttled_writes_are_sent_again_in_their_order needs [InMemoryServer],
        the_paths_of_ephemeral_nodes_are_counted_as_the_server_will_list_them needs [InMemoryServer],
    }
    maps: Recipe {
        all_clients_see_entries_at_any_depth needs [NoDisconnectOnUnsupportedOp],
        an_entry_is_set_only_if_it_is_unchanged_since_it_was_read,
        a_removed_entry_is_gone_and_entries_below_it_stay,
        an_entry_that_may_not_be_read_is_reported needs [UnmodifiedAcls],
        a_dropped_map_keeps_no_watch needs [WatchRemoval, FourLetterWords],
        whichever_reply_is_lost_an_entry_is_set_once,
    }
    numbers: Recipe {
        a_number_begins_at_zero_and_is_created_with_its_parents,
        data_that_is_no_number_is_an_error_until_it_is_overwritten,
        an_addition_that_overflows_changes_nothing,
        a_number_is_set_only_if_it_has_the_expected_value,
        an_addition_counts_once_when_its_reply_is_lost,
        an_exactly_once_addition_always_knows_its_outcome needs [ResumableSessions],
        an_update_can_create_change_and_delete_a_node,
        a_failing_update_function_writes_nothing_and_returns_its_error,
        an_update_sees_concurrent_writes_and_ends_with_its_retry_policy,
        an_update_ends_at_its_deadline_without_a_connection,
        an_update_that_the_server_refuses_was_not_applied needs [UnmodifiedAcls],
        each_id_is_given_out_once,
    }
    releases: Recipe {
        all_followers_see_a_release_as_a_whole,
        a_large_release_becomes_current_when_it_is_complete,
        switching_makes_an_earlier_release_current_again,
        old_releases_are_deleted_but_not_the_current_one,
        an_incomplete_release_is_not_deleted_while_its_writer_is_connected,
        a_pointer_to_a_missing_release_is_rejected_and_the_last_one_stays,
        a_dropped_follower_keeps_no_watch needs [WatchRemoval, FourLetterWords],
        whichever_reply_is_lost_a_release_is_published_once needs [ResumableSessions],
    }
    queues: Recipe {
        items_are_taken_in_order,
        an_item_with_any_data_is_taken,
        an_item_read_in_one_session_is_not_taken_in_the_next needs [ResumableSessions],
        a_full_queue_refuses_items_or_delays_them,
        urgent_items_overtake_and_equal_ones_keep_their_order,
        delayed_items_are_taken_when_due_and_earlier_ones_shorten_the_wait,
        numbers_of_existing_entries_are_skipped,
        whichever_reply_is_lost_an_item_is_put_once_and_taken_once needs [NoDisconnectOnUnsupportedOp, ResumableSessions],
        whichever_reply_is_lost_an_unknown_outcome_is_reported_as_unknown needs [NoDisconnectOnUnsupportedOp],
        an_item_in_doubt_is_found_by_its_name_or_put_again_on_request needs [NoDisconnectOnUnsupportedOp],
        the_access_control_list_applies_to_entries_and_created_parents needs [UnmodifiedAcls],
    }
    transactions: Recipe {
        nodes_are_created_set_and_deleted_in_one_transaction,
        nodes_that_were_only_read_must_not_change_either,
        nodes_that_were_missing_must_still_be_missing,
        a_transaction_ends_with_its_retry_policy,
        an_impossible_transaction_is_an_error_and_writes_nothing,
    }
    values: Recipe {
        the_first_initial_value_wins_and_all_clients_see_it,
        a_value_is_computed_from_the_current_one,
        a_value_is_set_only_if_it_is_unchanged_since_it_was_read,
        a_recreated_value_is_another_one_at_any_version,
        a_dropped_value_keeps_no_session_and_no_watch needs [WatchRemoval, FourLetterWords],
        whichever_reply_is_lost_a_value_is_set_once,
    }
    work_queues: Recipe {
        an_item_is_delivered_to_one_worker_and_deleted_when_acknowledged,
        entries_and_claims_have_the_names_of_other_libraries,
        items_of_a_crashed_worker_are_delivered_to_another needs [ResumableSessions],
        a_claim_is_lost_when_another_client_deletes_it needs [NoDisconnectOnUnsupportedOp],
        an_item_is_gone_when_another_client_deletes_it,
        an_acknowledgement_does_not_delete_another_item_of_the_same_name,
        a_returned_item_keeps_its_place_or_goes_to_the_end,
        an_item_claimed_too_often_becomes_a_dead_letter,
        an_item_is_removed_by_its_id_unless_it_is_claimed,
        writes_of_a_worker_are_refused_when_its_claim_is_lost,
        a_runner_does_delayed_and_failing_jobs,
        removing_by_id_does_not_list_a_long_queue_each_time needs [InMemoryServer],
    }
}
