# Assigns tests to the tiers of `cargo xtask test`; `--list` prints the result.
#
# A pattern matches the tests whose ID, "BINARY NAME", contains it, and the longest match applies. A test without a match
# is in the default tier. A test whose name starts with `nightly_` is always in the nightly tier.

# Exceptions to the patterns below.
default:
# The StatefulSet story, with a backup, a restore, a move and a failover.
- e2e walkthrough::works_with_built_in_commands
- e2e backups::selective::postgres::acknowledged_rows_survive_a_restore_in_place
- e2e volumes::moves::standby::postgres_moves_to_its_standby
# Odd images and pods, against the recorded results of containerd.
- e2e containerd_parity
# Small searches and simulations.
- planner::exhaustive jobs::jobs_whose_pods_fail
- planner::exhaustive rebuilds
- planner::exhaustive stateful_sets::ordered_with_a_partition_and_stuck_pods
- planner::exhaustive stateful_sets::claims_that_go_with_their_set
- storage-simulator tests::predictions::failover_and_restore
- storage-simulator tests::scenarios::recovery_keeps_newer_standby
- storage-simulator tests::steps::drain
- storage-simulator tests::steps::restore

# The steps run in this order, the most valuable first. `--time-limit` applies between them, so keep each under 5 minutes.
# A test that takes over 15 s on two cores belongs here only as the main test of a feature, or of a promise about data.
full:
- step: crashes and outages
  tests:
  - e2e chaos
  - e2e crash_recovery
  - e2e fencing
  - e2e reboot
  - e2e recovery
  - e2e runbook
  - e2e servers
  - e2e virtual_machine::synced_data_survives_power_loss
  - e2e volumes::moves::crashes
- step: backups and upgrades
  tests: [e2e backups, e2e store_migration, e2e upgrades]
- step: volumes and StatefulSets
  tests: [e2e moves, e2e stateful_sets, e2e volumes]
- step: protection and updates
  tests: [e2e protection]
- step: large cases
  tests:
  # The large versions of the default tier's tests.
  - full_size
  - planner::exhaustive
  - storage-simulator tests::bugs
  - storage-simulator tests::damage::damaged_standby
  - storage-simulator tests::predictions
  - storage-simulator tests::recoveries
  - storage-simulator tests::scenarios::recovery
  - storage-simulator tests::steps
  - storage-simulator tests::takeovers::promotion_of_only_one_volume
  - storage-simulator tests::takeovers::volume_that_moved
  # Every kind, file system or runtime.
  - apiserver::api apply::every_kind_can_be_applied
  - apiserver::api contract::every_kind_is_created
  - apiserver::api strictness::readable::every_accepted_write
  - runtime::containers oci_runtimes::runc_passes_the_contract
  - runtime::containers unified::tests_pass_with_only_cgroup_v2
  - volume-sync tests::contract::copy_has_all_properties
  - volume-sync tests::contract::copy_has_writes_that_need_not
  - volume-sync tests::random::replica_always_holds
  - volumes::copies copy_during_writes_is_point_in_time
  # Sizes near a limit.
  - apiserver::api strictness::memory
  - network::policies large_policies
  - network::services coexistence::large
  - restic-repo remote::tests::changes::large_changes
  - restic-repo remote::tests::changes::tracked_backup_has
  - restic-repo remote::tests::resume::interrupted_restore_skips
  - restic-repo remote::tests::tracked
  - store::contract embedded::large_values_are_forgotten_sooner
  - store::contract etcd::forgotten_revisions_are_refused
  - store::contract etcd::quiet_watch_outlives_the_history
  - store::contract etcd::watch_that_falls_behind_ends
  - tunnel tests::stalled_readers_do_not_block_other_sessions
  - volume-sync tests::costs::sync_costs_the_changed_pages
  - volumes packed::tests::rollback::volume_is_patched
  - volumes packed::tests::snapshots_and_the_downtime
  # Real timeouts.
  - cluster state::shared_store::tests::member_without_its_data_is_replaced_only_with_a_quorum
  - cluster state::shared_store::tests::three_servers_tolerate_one_failure
  - store::etcd large_state_is_copied_and_opened_over_a_slow_link
  - store::etcd mutual_tls_authenticates_both_sides
  # Other programs, and one binary for each fuzz target.
  - restic-repo::trees restic
  - restic-repo::trees storage::append_only_rest_server
  - restic-repo::trees storage::sftp_verifies_the_host_key
  - fuzz::seeds
- step: other end-to-end tests
  tests: ['e2e ']
- step: advice and alerts
  tests: [e2e advice, e2e alerts, e2e check, e2e history, e2e logs]
- step: clients and operators
  tests: [e2e browser, e2e clients, e2e gitops, e2e operators]
- step: guides and examples
  tests: [e2e examples, e2e examples::faults::every_replicated_example, e2e guides, e2e templates]

# Run those of the area that you change with `cargo xtask test --nightly FILTER`.
nightly:
- e2e addresses::floating_addresses_move
- e2e advice::advice_about_nodes
- e2e advice::advice_about_standby
- e2e advice::advice_about_storage
- e2e advice::advice_about_workloads
- e2e advice::wrong_clock_of_a_single
- e2e alerts::causes::deleted_jobs
- e2e alerts::causes::failed_partial
- e2e alerts::causes::standby_copies
- e2e alerts::delivery::new_leader
- e2e alerts::delivery::receivers_and_silences
- e2e alerts::pod_network
- e2e alerts::stuck::refused_pods
- e2e alerts::usage::filling_volumes
- e2e alerts::usage::volume_grows
- e2e audit::leader_records
- e2e autoscaling::hpa_scales_up
- e2e backups::coverage
- e2e backups::disaster::surviving_worker
- e2e backups::faults
- e2e backups::maintenance::folder_on_a_worker
- e2e backups::newest::drill_and_clone
- e2e backups::partial
- e2e backups::postgresql_is_restored_on_another
- e2e backups::purpose
- e2e backups::report
- e2e backups::repositories
- e2e backups::selective::copies
- e2e backups::selective::postgres
- e2e backups::slow_link
- e2e backups::storage
- e2e branches::stock
- e2e browser::overview_leads
- e2e browser::recovery
- e2e browser::truth
- e2e certificates::cluster_survives_a_wrong_clock
- e2e chaos::encrypted
- e2e chaos::history::history_is_linearizable
- e2e chaos::no_acknowledged_write
- e2e chaos::power
- e2e escapes::limits
- e2e examples::etcd::cluster_scales_up
- e2e examples::faults
- e2e examples::kafka
- e2e examples::mariadb_galera
- e2e examples::mongodb
- e2e examples::mysql
- e2e examples::nats
- e2e examples::patterns
- e2e examples::postgres::each_tag
- e2e examples::postgres_failover
- e2e examples::prometheus::all_targets
- e2e examples::rabbitmq
- e2e examples::readmes::every_readme_works
- e2e examples::redis_sentinel
- e2e examples::zookeeper
- e2e gitops::helm::the_hook
- e2e gitops::helm::undo_returns
- e2e guides::drivers
- e2e guides::kafka
- e2e guides::key_value
- e2e guides::mongodb
- e2e guides::mysql
- e2e guides::offboarding
- e2e guides::passwords
- e2e guides::postgres
- e2e history::timeline_survives
- e2e host::worker_that_restarts
- e2e images::database_test_images
- e2e leaks::a_client_that_disconnects
- e2e leaks::open_execs
- e2e logs::namespace_user_reads_all
- e2e moves::interrupted_move
- e2e moves::one_by_one
- e2e moves::read_write_once_pod
- e2e moves::safety
- e2e network_and_dns::host_changes::stead_follows
- e2e node_tunnel
- e2e operators::known::pools_return
- e2e operators::known::rehearsal
- e2e operators::known::roles_follow
- e2e operators::kopf
- e2e operators::owned
- e2e pressure::pod_that_fills_disk
- e2e protection::abandoned::volume_that_a_lost
- e2e protection::after_a_year
- e2e protection::applications::rehearsal_copies
- e2e protection::applications::undo_restores
- e2e protection::inventory
- e2e protection::restore::restore_promotes
- e2e protection::space
- e2e protection::updates::rehearsal_of_a_major
- e2e protection::updates::rehearsal_succeeds
- e2e runbook::competing
- e2e runbook::pair::server_that_was_removed
- e2e runbook::production
- e2e runbook::sequences
- e2e runbook::servers
- e2e runbook::witness
- e2e servers::any_of_three
- e2e servers::drain
- e2e servers::etcd_versions
- e2e serving_certs::ca_survives
- e2e sign_on::settings_of_one_server
- e2e soak::leaked_pods
- e2e soak::nothing_keeps_growing
- e2e templates::kube_apiserver
- e2e templates::namespace_admin
- e2e templates::open_ports
- e2e upgrades::machines
- e2e uptime::clock
- e2e uptime::dead_peers
- e2e virtual_machine::cgroup_v2
- e2e volumes::csi::backups
- e2e volumes::disks
- e2e volumes::files::namespace_user
- e2e volumes::files::unsafe_writes
- e2e volumes::moves::routes
- e2e volumes::moves::servers
- e2e volumes::moves::shutdown
- e2e volumes::nfs::nfs_volumes
- e2e volumes::pvc_is_not_reused
- e2e walkthrough::works_with_kubectl
- apiserver::api quotas::there_is_never_one_too_many
- apiserver::api strictness::no_field_value_causes_server_error
- fs-tree scan::tests::full_size
- planner::exhaustive stateful_sets::claims_that
- planner::exhaustive stateful_sets::ordered_with_
- planner::exhaustive stateful_sets::parallel_with_a_partition
- planner::model full_size::converges
- planner::model full_size::status
- planner::scenarios convergence::full_size
- planner::scenarios daemon_sets::races::full_size
- planner::scenarios deployments::properties::full_size
- planner::scenarios jobs::races::full_size
- planner::scenarios replication_controllers::full_size
- restic-repo maintenance::tests::full_size
- simulator::seeds invalid_plan_is_detected
- simulator::seeds planner_bug_is_detected
- storage-plan::failover full_size_two_events_with_a_witness
- storage-simulator tests::year::full_size
- store embedded::tests::deferred_writes_extend_revision_reservation
- volume-sync tests::contract::full_size
- volume-sync tests::faults::full_size

# Estimates for `--shard`: the seconds that a nightly test adds to a run on two cores. The default is 30.
seconds:
  _keeps_every_write: 120
  _stops_together_and_returns: 120
  e2e chaos: 200
  e2e examples::readmes: 500
  e2e gitops::argo_cd: 300
  e2e guides: 150
  e2e guides::kafka: 400
  e2e virtual_machine: 400
  e2e volumes::moves::power: 500
  e2e volumes::moves::releases: 120
  e2e volumes::moves::releases::protected: 400
  e2e volumes::nfs: 300
  nightly_storage_stacks: 400
  promised_writes_survive: 150
  simulator::seeds: 200
  storage-plan::failover: 150
  storage-simulator tests::nightly_random_scripts: 600
  storage-simulator tests::year::nightly: 1000
  storage-simulator tests: 300
