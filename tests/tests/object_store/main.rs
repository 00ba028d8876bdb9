//! Remote storage with real processes. The quick suite uses a directory as the store, and `scripts/test --full object-store`
//! a real `MinIO`.

mod adoption;
mod faults;
#[expect(clippy::disallowed_methods, reason = "a client of the test itself")]
mod kafka;
mod life;
mod losses;
mod metrics;
#[expect(clippy::disallowed_methods, reason = "stands for the network in front of the store")]
mod proxy;
mod recovery;
mod rig;
mod spill;
mod store;
mod writes;

/// Makes a test of each case.
macro_rules! cases {
    ($kind:ident: $($module:ident::$case:ident),* $(,)?) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $case() -> anyhow::Result<()> {
            match crate::store::Store::start(crate::store::Kind::$kind).await? {
                Some(store) => Box::pin(crate::$module::$case(store)).await?,
                None => plimsoll_tests::skip(stringify!($case), &"minio is not installed"),
            }
            Ok(())
        }
    )*};
}

mod directory {
    cases! { Directory:
        life::records_move_and_every_reader_finds_them,
        life::a_node_that_names_another_place_is_refused,
        life::a_copy_without_a_restore_leaves_the_original_alone,
        life::a_restored_cluster_leaves_the_original_alone,
        faults::full_disks_name_the_store_and_recover_with_it,
        kafka::a_mixed_fetch_keeps_its_byte_limit,
        kafka::a_fetch_session_waits_for_downloads,
        writes::a_write_under_way_does_not_create_the_directory_again,
        writes::a_write_passes_the_remains_of_a_crash_and_leaves_none,
        metrics::they_follow_the_records_into_the_store_and_back,
        faults::a_lost_object_costs_only_its_own_records,
        spill::ten_times_the_disks_fit_without_any_setting_of_a_topic,
        spill::uploads_pause_and_remote_storage_ends_as_the_dry_run_says,
        recovery::a_rehearsal_changes_nothing_and_a_take_over_fences_the_old_cluster,
        recovery::a_late_backup_is_one_alert,
        losses::all_storage_disks_come_back_with_their_groups,
        losses::an_unclean_election_lowers_the_offsets_beyond_the_end,
        losses::a_take_over_waits_for_the_end_of_the_original_and_keeps_clients_away,
        losses::a_stray_producer_and_a_late_partition_do_no_harm,
        losses::too_little_room_is_told_and_remote_storage_is_the_way_out,
        losses::a_copy_keeps_deleted_records_until_it_has_the_commits,
        losses::remote_storage_keeps_deleted_records_until_the_backup_has_the_commits,
        losses::a_replaced_disk_gets_the_deleted_records_that_its_groups_need,
        losses::a_recovery_counts_the_records_that_a_group_would_skip,
        losses::a_lost_bucket_starts_afresh_with_what_the_disks_have,
        losses::a_recovery_asks_before_retention_deletes_its_records,
        losses::a_recovery_asks_before_a_size_limit_deletes_its_records,
        losses::retention_by_age_and_the_deletion_of_a_topic_wait_for_no_commit,
        losses::damaged_records_of_the_only_replica_come_from_the_backup,
        losses::a_deleted_topic_comes_back_from_an_earlier_state_of_the_bucket,
        adoption::new_controllers_take_over_the_disks_and_the_objects_without_a_backup,
        adoption::a_take_over_waits_for_each_disk_that_is_not_called_lost,
        adoption::a_take_over_asks_before_retention_deletes_records_on_the_disks,
        adoption::without_the_bucket_the_records_of_a_replica_that_was_behind_are_counted,
        adoption::without_a_store_the_records_and_groups_come_back,
        recovery::a_leader_that_lacks_records_takes_them_from_the_backup,
    }
}

mod minio {
    cases! { Minio:
        life::records_move_and_every_reader_finds_them,
        life::the_start_is_readable_after_expiry_and_a_failover,
        life::uploads_go_on_after_everything_has_expired,
        life::a_restored_cluster_leaves_the_original_alone,
        life::a_copy_without_a_restore_leaves_the_original_alone,
        faults::a_paused_leader_overwrites_nothing,
        faults::kills_after_each_step_leave_a_whole_log_and_no_orphan,
        faults::writes_that_succeed_with_an_error_count_once,
        faults::both_tiers_agree_after_an_unclean_election,
        faults::a_lost_object_costs_only_its_own_records,
        recovery::a_cluster_that_is_lost_under_load_comes_back,
        faults::full_disks_name_the_store_and_recover_with_it,
        kafka::a_mixed_fetch_keeps_its_byte_limit,
    }
    cases! { MinioWithTls: life::doctor_tests_the_keys_of_the_moment }
}
