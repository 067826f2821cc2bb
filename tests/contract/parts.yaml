# The parts of the v3 API, below the names of the tests that check them. `tests/contract.md` is generated from
# this file: UPDATE_DOCS=1 cargo test --test members contract_page
# If a name is ambiguous, write `MODULE::NAME` for a test of `members`, and `FILE.rs NAME` for any other.
# Errors are in `tests/members/contract_page/errors.rs`.

rpcs:
  ranges_are_sorted_by_any_field_in_both_orders: [KV/Range]
  range_streams_add_up_to_the_range: [KV/RangeStream]
  overwriting_keeps_create_revision_and_increments_version: [KV/Put]
  zero_range_ends_are_open_and_inverted_ranges_are_empty: [KV/DeleteRange]
  txn_operations_see_the_effects_of_earlier_ones: [KV/Txn]
  reads_below_the_compacted_revision_fail: [KV/Compact]
  watches_from_the_next_revision_miss_nothing: [Watch/Watch]
  leases_get_the_requested_id_or_a_positive_one: [Lease/LeaseGrant, Lease/LeaseLeases]
  revoking_a_lease_deletes_its_keys_in_one_revision: [Lease/LeaseRevoke, Lease/LeaseTimeToLive]
  keepalives_extend_leases_beyond_their_ttl: [Lease/LeaseKeepAlive]
  unstarted_learners_can_be_updated_but_not_promoted:
    [Cluster/MemberAdd, Cluster/MemberUpdate, Cluster/MemberList]
  removed_members_cannot_rejoin: [Cluster/MemberRemove]
  learners_serve_only_status_and_serializable_ranges: [Cluster/MemberPromote]
  full_clusters_still_read_delete_and_compact: [Maintenance/Alarm]
  status_reports_version_leader_and_sizes: [Maintenance/Status]
  defragmentation_does_not_block_requests: [Maintenance/Defragment]
  alarms_and_hashes_survive_a_restart: [Maintenance/Hash]
  all_members_return_the_same_hash_after_compactions: [Maintenance/HashKV]
  snapshots_end_with_their_sha256_digest: [Maintenance/Snapshot]
  only_the_leader_transfers_leadership_to_a_voter: [Maintenance/MoveLeader]
  downgrades_accept_only_the_previous_minor_version: [Maintenance/Downgrade]
  enabling_auth_requires_a_root_user_with_the_root_role: [Auth/AuthEnable, Auth/AuthStatus]
  requests_with_tokens_succeed_after_auth_is_disabled: [Auth/AuthDisable]
  password_role_and_user_changes_revoke_access:
    [Auth/Authenticate, Auth/UserDelete, Auth/UserChangePassword, Auth/RoleDelete]
  invalid_user_and_role_changes_return_specific_errors:
    [Auth/UserAdd, Auth/UserGrantRole, Auth/RoleAdd, Auth/RoleGrantPermission]
  only_root_manages_users_and_root_cannot_be_deleted: [Auth/UserGet, Auth/RoleGet]
  the_json_gateway_manages_users_and_roles:
    [Auth/UserList, Auth/UserRevokeRole, Auth/RoleList, Auth/RoleRevokePermission]
  locks_are_granted_in_request_order: [Lock/Lock, Lock/Unlock]
  a_resigning_leader_is_followed_by_the_next_candidate:
    [Election/Campaign, Election/Proclaim, Election/Leader, Election/Resign]
  observers_of_an_election_see_every_leader: [Election/Observe]
  health_checks_reject_unknown_services: [Health/Check, Health/Watch, Health/List]

fields:
  headers_contain_the_revision_after_the_request:
    [ResponseHeader.cluster_id, ResponseHeader.member_id, ResponseHeader.revision, ResponseHeader.raft_term]
  overwriting_keeps_create_revision_and_increments_version:
    [KeyValue.key, KeyValue.create_revision, KeyValue.mod_revision, KeyValue.version, KeyValue.value,
     KeyValue.lease, PutRequest.key, PutRequest.value]
  keys_are_attached_to_the_lease_of_their_last_put:
    [KeyValue.key, KeyValue.create_revision, KeyValue.mod_revision, KeyValue.version, KeyValue.value,
     KeyValue.lease, PutRequest.lease]
  events_distinguish_creation_change_and_deletion: [Event.type, Event.kv, Event.prev_kv]
  only_watches_with_prev_kv_receive_previous_values:
    [Event.type, Event.kv, Event.prev_kv, WatchCreateRequest.prev_kv]
  zero_range_ends_are_open_and_inverted_ranges_are_empty:
    [RangeRequest.key, RangeRequest.range_end, DeleteRangeRequest.key, DeleteRangeRequest.range_end]
  limits_truncate_ranges_but_not_counts:
    [RangeRequest.limit, RangeResponse.kvs, RangeResponse.more, RangeResponse.count]
  reads_below_the_compacted_revision_fail: [RangeRequest.revision]
  ranges_are_sorted_by_any_field_in_both_orders: [RangeRequest.sort_order, RangeRequest.sort_target]
  limits_apply_before_sorting_without_an_order: [RangeRequest.sort_order, RangeRequest.sort_target]
  unknown_sort_options_are_rejected: [RangeRequest.sort_order, RangeRequest.sort_target]
  members_without_a_quorum_serve_only_local_reads:
    [RangeRequest.serializable, MemberListRequest.linearizable, MemberListResponse.members,
     StatusResponse.errors]
  keys_only_ranges_omit_values_and_leases: [RangeRequest.keys_only]
  count_only_ranges_return_no_keys: [RangeRequest.count_only]
  revision_filters_are_inclusive_and_keep_the_count:
    [RangeRequest.min_mod_revision, RangeRequest.max_mod_revision, RangeRequest.min_create_revision,
     RangeRequest.max_create_revision]
  range_streams_add_up_to_the_range: [RangeStreamResponse.range_response]
  puts_return_the_previous_value_on_request: [PutRequest.prev_kv, PutResponse.prev_kv]
  puts_can_keep_the_current_value: [PutRequest.ignore_value]
  puts_can_keep_the_current_lease: [PutRequest.ignore_lease]
  deletes_return_previous_values_on_request:
    [DeleteRangeRequest.prev_kv, DeleteRangeResponse.deleted, DeleteRangeResponse.prev_kvs]
  txn_operations_see_the_effects_of_earlier_ones:
    [RequestOp.request_range, RequestOp.request_put, RequestOp.request_delete_range, RequestOp.request_txn,
     ResponseOp.response_range, ResponseOp.response_put, ResponseOp.response_delete_range,
     ResponseOp.response_txn, TxnResponse.succeeded, TxnResponse.responses]
  empty_txn_operations_are_rejected:
    [RequestOp.request_range, RequestOp.request_put, RequestOp.request_delete_range, RequestOp.request_txn]
  headers_within_a_txn_contain_only_a_revision:
    [ResponseOp.response_range, ResponseOp.response_put, ResponseOp.response_delete_range,
     ResponseOp.response_txn]
  compares_treat_missing_keys_as_zero_without_a_value:
    [Compare.result, Compare.target, Compare.key, Compare.version, Compare.create_revision,
     Compare.mod_revision, Compare.value, Compare.lease]
  range_compares_must_hold_for_every_key: [Compare.range_end]
  errors_in_the_branch_not_taken_are_ignored: [TxnRequest.compare, TxnRequest.success, TxnRequest.failure]
  compacting_a_compacted_revision_fails: [CompactionRequest.revision]
  physical_compactions_return_the_compacted_revision: [CompactionRequest.physical]
  canceled_watches_receive_no_events:
    [WatchRequest.create_request, WatchRequest.cancel_request, WatchRequest.progress_request,
     WatchCancelRequest.watch_id]
  progress_responses_follow_all_events_of_their_stream:
    [WatchRequest.create_request, WatchRequest.cancel_request, WatchRequest.progress_request]
  watching_the_empty_key_watches_the_smallest_key: [WatchCreateRequest.key, WatchCreateRequest.range_end]
  watches_from_a_future_revision_skip_earlier_events: [WatchCreateRequest.start_revision]
  idle_watches_receive_progress_at_each_interval: [WatchCreateRequest.progress_notify]
  filtered_events_cause_no_empty_responses: [WatchCreateRequest.filters]
  streams_number_watches_from_0_and_skip_used_ids: [WatchCreateRequest.watch_id]
  large_watch_responses_are_fragmented_on_request:
    [WatchCreateRequest.fragment, WatchResponse.fragment, WatchResponse.events]
  invalid_watches_leave_their_stream_open:
    [WatchResponse.watch_id, WatchResponse.created, WatchResponse.canceled, WatchResponse.cancel_reason]
  watches_below_the_compacted_revision_are_canceled: [WatchResponse.compact_revision]
  leases_get_the_requested_id_or_a_positive_one:
    [LeaseGrantRequest.TTL, LeaseGrantRequest.ID, LeaseGrantResponse.ID, LeaseGrantResponse.TTL,
     LeaseGrantResponse.error, LeaseLeasesResponse.leases, LeaseStatus.ID]
  requests_for_unknown_leases_have_specific_results: [LeaseRevokeRequest.ID]
  keepalive_streams_continue_after_an_unknown_lease:
    [LeaseKeepAliveRequest.ID, LeaseKeepAliveResponse.ID, LeaseKeepAliveResponse.TTL]
  revoking_a_lease_deletes_its_keys_in_one_revision:
    [LeaseTimeToLiveRequest.ID, LeaseTimeToLiveRequest.keys, LeaseTimeToLiveResponse.ID,
     LeaseTimeToLiveResponse.TTL, LeaseTimeToLiveResponse.grantedTTL, LeaseTimeToLiveResponse.keys]
  a_lease_lists_its_keys_and_deletes_them_at_its_end: [LeaseTimeToLiveRequest.ID, LeaseTimeToLiveRequest.keys]
  remaining_ttls_are_rounded_down:
    [LeaseTimeToLiveResponse.ID, LeaseTimeToLiveResponse.TTL, LeaseTimeToLiveResponse.grantedTTL,
     LeaseTimeToLiveResponse.keys]
  unstarted_learners_can_be_updated_but_not_promoted:
    [Member.ID, Member.name, Member.peerURLs, Member.clientURLs, Member.isLearner, MemberAddResponse.member,
     MemberAddResponse.members, MemberRemoveRequest.ID, MemberRemoveResponse.members, MemberUpdateRequest.ID,
     MemberUpdateRequest.peerURLs]
  invalid_and_duplicate_peer_urls_are_rejected: [MemberAddRequest.peerURLs, MemberAddRequest.isLearner]
  membership_changes_return_all_members: [MemberUpdateResponse.members]
  learners_serve_only_status_and_serializable_ranges: [MemberPromoteRequest.ID, MemberPromoteResponse.members]
  full_clusters_still_read_delete_and_compact:
    [AlarmRequest.action, AlarmRequest.memberID, AlarmRequest.alarm, AlarmMember.memberID, AlarmMember.alarm,
     AlarmResponse.alarms]
  alarms_without_a_type_are_not_raised: [AlarmRequest.action, AlarmRequest.memberID, AlarmRequest.alarm]
  status_reports_version_leader_and_sizes:
    [StatusResponse.version, StatusResponse.storageVersion, StatusResponse.leader, StatusResponse.isLearner,
     StatusResponse.raftIndex, StatusResponse.raftTerm, StatusResponse.raftAppliedIndex,
     StatusResponse.dbSize, StatusResponse.dbSizeInUse, StatusResponse.dbSizeQuota,
     StatusResponse.downgradeInfo, DowngradeInfo.enabled, DowngradeInfo.targetVersion]
  every_applied_command_changes_the_hash: [HashResponse.hash]
  all_members_return_the_same_hash_after_compactions:
    [HashKVRequest.revision, HashKVResponse.hash, HashKVResponse.compact_revision,
     HashKVResponse.hash_revision]
  snapshots_end_with_their_sha256_digest:
    [SnapshotResponse.remaining_bytes, SnapshotResponse.blob, SnapshotResponse.version]
  only_the_leader_transfers_leadership_to_a_voter: [MoveLeaderRequest.targetID]
  downgrades_accept_only_the_previous_minor_version:
    [DowngradeRequest.action, DowngradeRequest.version, DowngradeResponse.version]
  password_role_and_user_changes_revoke_access: [AuthenticateRequest.name, AuthenticateRequest.password]
  locking_again_with_the_same_lease_returns_the_same_key: [LockRequest.name, LockRequest.lease]
  locks_are_granted_in_request_order: [LockResponse.key, UnlockRequest.key]
  a_resigning_leader_is_followed_by_the_next_candidate:
    [LeaderKey.name, LeaderKey.key, LeaderKey.rev, LeaderKey.lease, CampaignRequest.name,
     CampaignRequest.lease, CampaignRequest.value, CampaignResponse.leader]
  proclaiming_requires_the_current_leader_key:
    [ProclaimRequest.leader, ProclaimRequest.value, ResignRequest.leader]
  observers_of_an_election_see_every_leader: [LeaderRequest.name, LeaderResponse.kv]
  health_checks_reject_unknown_services:
    [HealthCheckRequest.service, HealthCheckResponse.status, HealthListResponse.statuses]

# Reasons of the HTTP/2 frame GOAWAY.
goaway:
  idle_clients_that_ping_too_often_are_disconnected: [too_many_pings]
  clients_with_open_streams_ping_at_the_minimum_interval: [too_many_pings]
  clients_with_frequent_responses_may_ping: [too_many_pings]

paths:
  json_uses_field_names_and_omits_default_values:
    [/v3/kv/range, /v3/cluster/member/list, /v3/maintenance/hashkv]
  json_keeps_field_names_and_omits_default_values: [/v3/kv/put]
  requests_may_use_all_forms_of_proto3_json: [/v3/kv/deleterange]
  unknown_json_fields_leave_txn_operations_empty: [/v3/kv/txn]
  maintenance_and_members_work_in_json: [/v3/kv/compaction, /v3/maintenance/status, /v3/maintenance/hash]
  json_watches_return_one_object_per_line: [/v3/watch]
  websocket_watches_send_events_and_accept_requests: [/v3/watch]
  websocket_messages_may_be_split_around_a_ping: [/v3/watch]
  websockets_accept_the_bearer_subprotocol: [/v3/watch]
  json_lease_paths_have_their_older_names_too:
    [/v3/lease/grant, /v3/kv/lease/revoke, /v3/lease/keepalive, /v3/lease/timetolive, /v3/kv/lease/timetolive,
     /v3/lease/leases, /v3/kv/lease/leases]
  json_errors_have_code_message_and_http_status:
    [/v3/lease/revoke, /v3/election/proclaim, /v3/auth/authenticate]
  each_websocket_keepalive_has_one_response: [/v3/lease/keepalive]
  members_can_be_changed_in_json:
    [/v3/cluster/member/add, /v3/cluster/member/remove, /v3/cluster/member/update, /v3/cluster/member/promote]
  alarms_without_a_type_change_nothing: [/v3/maintenance/alarm]
  empty_responses_are_empty_json_objects: [/v3/maintenance/defragment, /v3/maintenance/transfer-leadership]
  locks_elections_and_snapshots_work_in_json:
    [/v3/maintenance/snapshot, /v3/lock/lock, /v3/lock/unlock, /v3/election/campaign, /v3/election/leader,
     /v3/election/observe, /v3/election/resign]
  downgrades_are_validated_and_never_started: [/v3/maintenance/downgrade]
  the_json_gateway_manages_users_and_roles:
    [/v3/auth/enable, /v3/auth/disable, /v3/auth/status, /v3/auth/user/add, /v3/auth/user/get,
     /v3/auth/user/list, /v3/auth/user/delete, /v3/auth/user/changepw, /v3/auth/user/grant,
     /v3/auth/user/revoke, /v3/auth/role/add, /v3/auth/role/get, /v3/auth/role/list, /v3/auth/role/delete,
     /v3/auth/role/grant, /v3/auth/role/revoke]

endpoints:
  health_checks_report_alarms_unless_excluded: [/health, /readyz/data_corruption]
  verbose_probes_list_their_checks:
    [/livez, /livez/serializable_read, /readyz, /readyz/serializable_read, /readyz/linearizable_read]
  learners_serve_only_status_and_serializable_ranges: [/readyz/non_learner]
  version_returns_server_cluster_and_storage_versions: [/version]
  metrics_have_the_names_that_dashboards_use: [/metrics]
  the_log_level_changes_while_a_member_runs: [/config/local/log]
  process_variables_are_json: [/debug/vars]

metrics:
  metrics_have_the_names_that_dashboards_use:
    [etcd_server_has_leader, etcd_server_is_leader, etcd_server_is_learner,
     etcd_server_leader_changes_seen_total, etcd_server_id, etcd_server_version, etcd_cluster_version,
     etcd_server_proposals_committed_total, etcd_server_proposals_applied_total,
     etcd_server_proposals_pending, etcd_server_proposals_failed_total, etcd_server_quota_backend_bytes,
     etcd_server_health_success, etcd_server_health_failures, etcd_debugging_server_alarms,
     etcd_disk_wal_fsync_duration_seconds, etcd_disk_wal_write_bytes_total,
     etcd_disk_backend_commit_duration_seconds, etcd_mvcc_db_total_size_in_bytes,
     etcd_mvcc_db_total_size_in_use_in_bytes, etcd_debugging_mvcc_keys_total,
     etcd_debugging_mvcc_current_revision, etcd_debugging_mvcc_compact_revision,
     etcd_debugging_lease_granted_total, etcd_debugging_lease_revoked_total,
     etcd_network_peer_sent_bytes_total, etcd_network_peer_round_trip_time_seconds,
     etcd_network_peer_received_bytes_total, etcd_network_snapshot_send_success,
     etcd_network_snapshot_send_failures, etcd_network_snapshot_send_inflights_total,
     etcd_network_snapshot_receive_success, etcd_network_snapshot_receive_failures,
     etcd_network_snapshot_receive_inflights_total, etcd_mvcc_put_total, etcd_mvcc_delete_total,
     etcd_mvcc_range_total, etcd_mvcc_txn_total, etcd_debugging_mvcc_watcher_total,
     etcd_debugging_mvcc_watch_stream_total, etcd_server_client_requests_total,
     etcd_network_client_grpc_sent_bytes_total, etcd_network_client_grpc_received_bytes_total,
     grpc_server_started_total, grpc_server_handled_total, grpc_server_msg_received_total,
     grpc_server_msg_sent_total, os_fd_used, os_fd_limit, process_open_fds, process_max_fds,
     process_resident_memory_bytes, process_virtual_memory_bytes, process_virtual_memory_max_bytes,
     process_cpu_seconds_total, process_start_time_seconds, quorate_wal_kept_bytes,
     quorate_snapshot_sent_bytes_total, quorate_snapshot_received_bytes_total,
     quorate_snapshot_installed_total, quorate_state_differed_total, quorate_feature_level,
     quorate_replaced_timestamp_seconds, quorate_restored_timestamp_seconds,
     quorate_state_undecided_total]
  metrics_have_etcd_types_labels_and_buckets:
    [etcd_server_apply_duration_seconds, etcd_server_range_duration_seconds,
     etcd_server_request_duration_seconds, etcd_server_slow_apply_total, etcd_server_slow_read_indexes_total,
     etcd_server_read_indexes_failed_total, etcd_server_healthcheck, etcd_server_healthchecks_total,
     etcd_disk_wal_write_duration_seconds, etcd_network_peer_sent_failures_total,
     etcd_network_peer_received_failures_total, etcd_network_active_peers, etcd_network_known_peers,
     etcd_network_disconnected_peers_total, etcd_disk_defrag_inflight, etcd_snap_fsync_duration_seconds,
     etcd_debugging_snap_save_total_duration_seconds, etcd_snap_db_fsync_duration_seconds,
     etcd_snap_db_save_total_duration_seconds, etcd_mvcc_db_open_read_transactions,
     etcd_server_feature_enabled, process_network_receive_bytes_total, process_network_transmit_bytes_total,
     etcd_debugging_store_watchers, etcd_debugging_store_watch_requests_total,
     etcd_debugging_store_expires_total]
  metrics_count_leases_puts_watches_and_hashes:
    [etcd_debugging_auth_revision, etcd_debugging_mvcc_total_put_size_in_bytes,
     etcd_debugging_mvcc_events_total, etcd_debugging_mvcc_pending_events_total,
     etcd_debugging_mvcc_slow_watcher_total, etcd_debugging_lease_renewed_total,
     etcd_debugging_lease_ttl_total, etcd_debugging_server_lease_expired_total,
     etcd_mvcc_hash_duration_seconds, etcd_mvcc_hash_rev_duration_seconds]
  metrics_count_compactions_snapshots_and_defragmentations:
    [etcd_debugging_mvcc_db_compaction_keys_total, etcd_debugging_mvcc_db_compaction_last,
     etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds,
     etcd_debugging_mvcc_db_compaction_total_duration_milliseconds,
     etcd_disk_backend_snapshot_duration_seconds, etcd_disk_backend_defrag_duration_seconds]
  metrics_count_reads_and_writes:
    [etcd_debugging_store_reads_total, etcd_debugging_store_reads_failed_total,
     etcd_debugging_store_writes_total]
  extensive_metrics_include_rpc_durations: [grpc_server_handling_seconds]
  late_heartbeats_are_counted: [etcd_server_heartbeat_send_failures_total]
  a_learner_catches_up_and_is_promoted:
    [etcd_server_learner_promote_successes, etcd_server_learner_promote_failures]
  snapshot_metrics_report_progress_and_duration:
    [etcd_server_snapshot_apply_in_progress_total, etcd_network_snapshot_send_total_duration_seconds,
     etcd_network_snapshot_receive_total_duration_seconds]
  prometheus_answers_each_query_of_the_dashboard_and_of_the_alerts:
    [quorate_verdict_level, quorate_verdict_finding, quorate_verdict_upgrade_open]
  metrics_count_refused_requests_by_limit: [quorate_requests_refused_total]
  only_root_sets_quotas_and_users_see_their_own: [quorate_prefix_quota_used, quorate_prefix_quota_limit]
  a_client_that_floods_a_member_does_not_block_small_puts_of_others: [quorate_requests_delayed_total]
  the_metrics_file_shows_times_and_failures:
    [quorate_backup_changes_saved_until_timestamp_seconds, quorate_backup_snapshot_timestamp_seconds,
     quorate_backup_verified_timestamp_seconds, quorate_backup_errors_total, quorate_backup_failing,
     quorate_backup_refused]
  an_unreachable_collector_delays_no_request: [quorate_spans_total, quorate_spans_dropped_total]
  a_full_queue_drops_lines_and_the_next_one_counts_them:
    [quorate_audit_lines_total, quorate_audit_lines_lost_total]
  a_blocked_output_drops_and_counts_lines: [quorate_log_lines_lost_total]

# By their subjects.
omitted metrics:
  etcd's storage engine:
    [etcd_debugging_disk_backend_commit_*, etcd_debugging_mvcc_index_compaction_*,
     etcd_debugging_snap_save_marshalling_duration_seconds]
  the Go runtime and the proxy: [etcd_server_go_version, go_*, promhttp_*, etcd_grpc_proxy_*]
  etcd's loop that sends to a watch stream: [etcd_debugging_server_watch_send_loop_*]
  streams that ended with an error: [etcd_network_server_stream_failures_total]

# The behaviour, etcd's own test of it, and the tests here.
behaviours:
  - ['overwriting a key keeps its create revision and increments its version',
     TestV3PutOverwrite, [overwriting_keeps_create_revision_and_increments_version]]
  - ['the header of a write has the revision after the write, that of a range the newest revision',
     TestV3TxnCmpHeaderRev, [headers_contain_the_revision_after_the_request]]
  - ['a transaction creates a revision only if it changes something',
     TestV3TxnRevision, [only_key_changes_create_revisions]]
  - ['at most 128 compares and operations, also in the branch that is not taken',
     TestV3TxnTooManyOps, [txns_allow_128_compares_and_128_operations_per_branch]]
  - ['a transaction may not put a key twice, or put and delete it',
     TestV3TxnDuplicateKeys, [txns_reject_duplicate_keys_except_in_separate_branches]]
  - ['a compare over a range must hold for all its keys; for an empty range it compares with zeros',
     TestV3TxnRangeCompare, [range_compares_must_hold_for_every_key]]
  - ['nested transactions decide all branches before anything is written',
     TestV3TxnNestedPath, [nested_txns_are_compared_before_anything_is_written]]
  - ['a range at an invalid revision undoes its transaction',
     TestV3TxnInvalidRange, [an_invalid_revision_in_a_txn_rolls_it_back]]
  - ['errors in the branch that is not taken are ignored',
     TestCheckTxn, [errors_in_the_branch_not_taken_are_ignored]]
  - ['`ignore_value` needs an existing key and no value, and increments the version',
     TestV3PutIgnoreValue, [puts_can_keep_the_current_value]]
  - ['`ignore_lease` needs an existing key and no lease, also in a transaction',
     TestV3PutIgnoreLease, [puts_can_keep_the_current_lease]]
  - ['deleting an empty or inverted range deletes nothing; `\0` to `\0` deletes everything',
     TestV3DeleteRange, [zero_range_ends_are_open_and_inverted_ranges_are_empty]]
  - ['limits, filters and sort targets of a range; the count includes all keys',
     TestV3RangeRequest, [limits_truncate_ranges_but_not_counts,
      revision_filters_are_inclusive_and_keep_the_count, limits_apply_before_sorting_without_an_order]]
  - ['a negative limit means no limit',
     TestKVRangeLimit, [limits_truncate_ranges_but_not_counts]]
  - ['the compacted revision can be read; older and future revisions cannot',
     TestKVRangeBadRev, [reads_below_the_compacted_revision_fail]]
  - ['the newest revision can be compacted',
     TestV3CompactCurrentRev, [the_newest_revision_can_be_compacted]]
  - ['compacting a compacted or a future revision is rejected',
     TestKVCompactError, [compacting_a_compacted_revision_fails]]
  - ['a compaction keeps the last version of each key',
     TestKVCompactReserveLastValue, [compaction_keeps_the_latest_version_of_each_key]]
  - ['an interrupted compaction continues after a restart',
     TestRestoreContinueUnfinishedCompaction, [killing_a_member_during_compaction_loses_no_revision]]
  - ['a crash during a compaction loses no revision',
     TestReproduce17780, [killing_a_member_during_compaction_loses_no_revision,
      a_cluster_without_faults_has_one_leader_and_no_violation]]
  - ['operations of a transaction see the effects of earlier ones',
     TestKVTxnOperationInSequence, [txn_operations_see_the_effects_of_earlier_ones]]
  - ['deleting nothing creates no revision',
     TestKVDeleteMultipleTimes, [only_key_changes_create_revisions]]
  - ['a transaction that reads a past revision returns the same on every member',
     TestTxnRangeRequestConsistency, [txns_with_ranges_return_the_same_on_every_member,
      all_members_return_the_same_hash_after_compactions]]
  - ['the response to a transaction has the right revision at every member',
     TestSkippedRangeExecutionResponseHeaderRevision, [txns_with_ranges_return_the_same_on_every_member]]
  - ['a request that is too large for the log, and one that is too large to be received, get different
      errors',
     TestV3LargeRequests, [each_request_size_limit_returns_its_own_error]]
  - ['`count_only` takes precedence over `keys_only`',
     TestKVGetKeysOnlyWithCountOnly, [count_only_ranges_return_no_keys]]
  - ['without a quorum, only serializable ranges are served',
     TestKVGetNoQuorum, [members_without_a_quorum_serve_only_local_reads]]
  - ['ranges can be sorted by every field in both orders',
     TestKVGet, [ranges_are_sorted_by_any_field_in_both_orders]]
  - ['a prefix can be deleted, and all keys from a key on',
     TestKVDelete, [zero_range_ends_are_open_and_inverted_ranges_are_empty]]
  - ['the client does not repeat a put whose connection broke',
     TestKVPutAtMostOnce, [the_go_client_keeps_its_guarantees_while_leaders_are_killed]]
  - ['a learner serves serializable ranges and no other KV request',
     TestKVForLearner, [learners_serve_only_status_and_serializable_ranges]]
  - ['the chunks of a streamed range add up to the range',
     TestV3RangeStreamCount, [range_streams_add_up_to_the_range]]
  - ['a streamed range does not contain later writes',
     TestV3RangeStreamWriteBetweenChunks, [range_streams_read_a_single_revision]]
  - ['a streamed range at a compacted revision returns an error',
     TestV3RangeStreamPartialThenCompacted, [range_streams_fail_when_their_revision_is_compacted]]
  - ['above the quota, puts are rejected; deletes and compactions are not',
     TestV3StorageQuotaAPI, [exceeding_the_quota_raises_the_nospace_alarm,
      full_clusters_still_read_delete_and_compact]]
  - ['an alarm survives a restart and is removed only by an operator',
     TestV3AlarmDeactivate, [alarms_and_hashes_survive_a_restart]]
  - ['a member continues to serve during and after a defragmentation',
     TestDefragNoSpace, [defragmentation_does_not_block_requests]]
  - ['a corrupt cluster can be read and not written',
     TestV3CorruptAlarm, [corrupt_clusters_reject_writes_and_serve_reads,
      without_an_agreeing_quorum_the_alarm_corrupt_is_raised]]
  - ['all members have the same hash after compactions',
     TestHashKVWhenCompacting, [all_members_return_the_same_hash_after_compactions]]
  - ['the hash of given keys never changes',
     TestHashByRevValue, [the_hash_never_changes]]
  - ['a watch from the next revision misses nothing',
     TestV3WatchFromCurrentRevision, [watches_from_the_next_revision_miss_nothing]]
  - ['a watch from a future revision gets no earlier event',
     TestV3WatchFutureRevision, [watches_from_a_future_revision_skip_earlier_events]]
  - ['a watch with an invalid range is rejected, and other watches continue',
     TestV3WatchWrongRange, [invalid_watches_leave_their_stream_open]]
  - ['a cancelled watch gets no further event',
     TestV3WatchCancelSynced, [canceled_watches_receive_no_events]]
  - ['overlapping watches get each event once, in order',
     TestV3WatchCurrentPutOverlap, [overlapping_watches_each_receive_every_event_once]]
  - ['watching the empty key watches the smallest key',
     TestV3WatchEmptyKey, [watching_the_empty_key_watches_the_smallest_key]]
  - ['the events of a transaction arrive in one response, in their order',
     TestV3WatchMultipleEventsTxnSynced, [events_of_a_txn_arrive_together_and_in_order]]
  - ['each stream numbers its watches from 0',
     TestV3WatchMultipleStreamsSynced, [streams_number_watches_from_0_and_skip_used_ids]]
  - ['a watch id chosen by the client can be used once, and the server skips it',
     TestWatcherRequestsCustomID, [streams_number_watches_from_0_and_skip_used_ids,
      invalid_watches_leave_their_stream_open]]
  - ['previous values are sent only on request',
     TestV3WatchWithPrevKV, [only_watches_with_prev_kv_receive_previous_values]]
  - ['filters cause no empty responses',
     TestV3WatchWithFilter, [filtered_events_cause_no_empty_responses]]
  - ['idle watches get progress notifications at intervals',
     TestWatchWithProgressNotify, [idle_watches_receive_progress_at_each_interval]]
  - ['a requested progress notification waits for all watches and never overtakes an event',
     TestV3WatchProgressWaitsForSync, [progress_responses_follow_all_events_of_their_stream]]
  - ['a requested progress notification is sent once per stream',
     TestWatchRequestProgress, [progress_responses_follow_all_events_of_their_stream]]
  - ['a compaction never skips events of a watch silently',
     TestV3NoEventsLostOnCompact, [compaction_cancels_only_watches_that_are_behind,
      watches_receive_every_change_once_despite_compaction]]
  - ['a watch below the compacted revision is created, then cancelled with that revision',
     TestWatchCompactRevision, [watches_below_the_compacted_revision_are_canceled]]
  - ['a watch that resumes below the compacted revision is cancelled as well',
     TestWatchResumeCompacted, [compaction_cancels_only_watches_that_are_behind]]
  - ['the deletion at the compacted revision is still sent',
     TestDeleteEventDrop_Issue18089, [watches_from_the_compacted_revision_receive_its_events]]
  - ['a watch may start at the compacted revision',
     TestStartWatcherFromCompactedRevision, [watches_from_the_compacted_revision_receive_its_events]]
  - ['watches at a member that receives a snapshot have no gap',
     TestV3WatchRestoreSnapshotUnsync, [watches_miss_no_event_during_kills_compactions_and_a_snapshot, a_view_far_ahead_causes_no_gaps_or_duplicates]]
  - ['a slow watch gets all events in the end',
     TestWatchVictims, [unread_watches_receive_every_event_later]]
  - ['a watch that catches up gets each revision in one piece',
     TestWatchBatchUnsynced, [watches_far_behind_receive_whole_revisions]]
  - ['fragments add up to the response, and the last one is marked',
     TestSendFragment, [large_watch_responses_are_fragmented_on_request]]
  - ['creation, change, deletion and expiry of a key can be told apart',
     TestWatchEventType, [events_distinguish_creation_change_and_deletion]]
  - ['with `hasleader`, a stream ends when there is no leader',
     TestWatchWithRequireLeader, [members_without_a_quorum_serve_only_local_reads]]
  - ['a watch is confirmed when it is created, also when it resumes',
     TestWatchWithCreatedNotificationDropConn, [watches_resume_on_a_new_connection]]
  - ['a watch without permission gets no id, and its stream continues',
     TestV3AuthWatchErrorAndWatchId0, [requests_require_permission_for_every_key_they_name]]
  - ['watching an open range needs permission for an open range',
     TestWatchWithLowPermissionUser, [requests_require_permission_for_every_key_they_name]]
  - ['over HTTP, events are sent as lines of JSON',
     TestCurlV3Watch, [json_watches_return_one_object_per_line]]
  - ['the interval of progress notifications is a flag',
     TestConfigurableWatchProgressNotifyInterval, [idle_watches_receive_progress_at_each_interval]]
  - ['leases get the requested id, also a negative one, and only once',
     TestV3LeaseGrantByID, [leases_get_the_requested_id_or_a_positive_one,
      leases_keep_their_keys_after_a_restart]]
  - ['a lease may last 9,000,000,000 seconds; an unknown lease returns "not found"',
     TestLeaseGrant, [lease_ttls_are_between_2_and_9_billion_seconds,
      requests_for_unknown_leases_have_specific_results]]
  - ['a TTL below the minimum is raised to the minimum',
     TestLessorGrant, [lease_ttls_are_between_2_and_9_billion_seconds]]
  - ['a lease can be kept alive through any member',
     TestV3LeaseKeepAlive, [every_member_accepts_lease_keepalives]]
  - ['without a leader, a keepalive returns an error',
     TestV3LeaseKeepAliveForwardingCatchError, [members_without_a_quorum_serve_only_local_reads]]
  - ['a lease lists its keys; an expired lease has -1 seconds left',
     TestLeaseTimeToLive, [revoking_a_lease_deletes_its_keys_in_one_revision,
      requests_for_unknown_leases_have_specific_results]]
  - ['a put with an unknown lease is rejected',
     TestV3PutOnNonExistLease, [requests_for_unknown_leases_have_specific_results]]
  - ['a key that was moved to another lease survives the first',
     TestV3LeaseSwitch, [keys_are_attached_to_the_lease_of_their_last_put]]
  - ['leases survive a change of the leader, and expire later',
     TestV3LeaseFailover, [leases_survive_a_leader_change_and_expire_later]]
  - ['an expiring lease deletes its keys in one revision',
     TestV3LeaseExpire, [expired_leases_delete_their_keys_in_one_revision]]
  - ['a keepalive is never confirmed for a lease that has expired, also while leaders change',
     TestV3LeaseRenewStress, [leases_expire_neither_early_nor_late_while_leaders_are_killed]]
  - ['after a restart, a key belongs to the lease of its last put',
     TestV3LeaseRecoverKeyWithMultipleLease, [leases_keep_their_keys_after_a_restart]]
  - ['the next leader knows the remaining time of a lease',
     TestV3LeaseCheckpoint, [a_new_leader_restarts_leases_at_their_ttl_or_checkpoint]]
  - ['a leader without a quorum expires no lease',
     TestLeaseRevoke_IgnoreOldLeader, [an_expiry_is_valid_only_for_its_term_and_grant]]
  - ['a keepalive of an expiring lease returns 0 seconds',
     TestLeaseRevokeDuringRenew, [a_keepalive_waits_for_a_pending_expiry]]
  - ['a keepalive of an unknown lease returns 0 seconds and no error',
     TestLeaseKeepAliveNotFound, [keepalive_streams_continue_after_an_unknown_lease]]
  - ['members are added only at valid addresses that no other member has',
     TestMemberAddWithExistingURLs, [invalid_and_duplicate_peer_urls_are_rejected]]
  - ['only learners that have caught up can be promoted',
     TestMemberPromote, [unstarted_learners_can_be_updated_but_not_promoted,
      learners_serve_only_status_and_serializable_ranges]]
  - ['a learner whose address is updated remains a learner',
     TestMemberUpdateLearner, [unstarted_learners_can_be_updated_but_not_promoted]]
  - ['the number of learners is limited',
     TestMaxLearnerInCluster, [unstarted_learners_can_be_updated_but_not_promoted]]
  - ['a change that would cost the quorum is rejected',
     TestRejectUnhealthyRemove, [only_a_stopped_member_of_three_can_be_removed,
      strict_reconfig_check_rejects_changes_that_lose_the_quorum]]
  - ['a removed member cannot return',
     TestRestartRemoved, [removed_members_cannot_rejoin]]
  - ['members agree on the list after one is removed while others start',
     TestConcurrentRemoveMember, [membership_changes_cause_no_violation]]
  - ['only the leader transfers leadership, and only to a voter',
     TestMoveLeaderToLearnerError, [only_the_leader_transfers_leadership_to_a_voter,
      learners_serve_only_status_and_serializable_ranges]]
  - ['a snapshot has a version, and ends with its SHA-256',
     TestMaintenanceSnapshotContentDigest, [snapshots_end_with_their_sha256_digest]]
  - ['without a quorum, members are listed only by a serializable request',
     TestMemberListSerializable, [members_without_a_quorum_serve_only_local_reads]]
  - ['any name of the endpoint is accepted',
     TestAuthority, [requests_with_any_authority_are_accepted]]
  - ['a status has all its fields',
     TestMaintenanceStatus, [status_reports_version_leader_and_sizes]]
  - ["metrics have etcd's names",
     TestNoMetricsMissing, [metrics_have_the_names_that_dashboards_use]]
  - ['gRPC and HTTP share a port',
     TestConnectionMultiplexing, [a_preface_in_pieces_is_detected_as_http2,
      http1_is_detected_even_if_it_begins_like_the_preface]]
  - ['a transaction needs the permissions of both branches',
     TestAuthTxn, [requests_require_permission_for_every_key_they_name]]
  - ['returning previous values needs read permission',
     TestReadWithPrevKvInTXN, [previous_values_need_read_permission]]
  - ['a put with a lease needs permission for all keys of the lease',
     TestPutWithLeaseInTXN, [lease_requests_require_permission_for_attached_keys]]
  - ['revoking a lease, or keeping it alive, needs permission for all its keys',
     TestV3AuthWithLeaseRevoke, [lease_requests_require_permission_for_attached_keys]]
  - ['listing the keys of a lease needs permission for them',
     TestAuthLeaseLeases, [lease_requests_require_permission_for_attached_keys]]
  - ['user names and permission ranges must not be empty',
     TestV3AuthEmptyUserGet, [invalid_user_and_role_changes_return_specific_errors]]
  - ['users and roles have their own revision',
     TestV3AuthRevision, [enabling_auth_requires_a_root_user_with_the_root_role]]
  - ['`root` cannot be deleted while authentication is enabled',
     TestAuthTestInvalidMgmt, [only_root_manages_users_and_root_cannot_be_deleted]]
  - ['permissions end with their user or role',
     TestAuthRevokeWithDelete, [password_role_and_user_changes_revoke_access]]
  - ['signed tokens are verified, and expire',
     TestAuthJWTOnly, [members_with_only_a_public_key_accept_external_tokens, signed_tokens_expire]]
  - ['while authentication is disabled, no token is issued',
     TestGetTokenWithoutAuth, [enabling_auth_requires_a_root_user_with_the_root_role]]
  - ['passwords are never logged',
     TestAuth_CVE_2021_28235, [users_survive_restarts_without_plain_passwords_on_disk]]
  - ['clients with a password continue when authentication is disabled',
     TestAuthGracefulDisable, [requests_with_tokens_succeed_after_auth_is_disabled]]
  - ['every user may read the status; only `root` may defragment',
     TestStatusWithUserAuth, [only_root_manages_users_and_root_cannot_be_deleted]]
  - ['every user may list members and alarms',
     TestAuthMemberList, [only_root_manages_users_and_root_cannot_be_deleted]]
  - ['an operation with an unknown name is rejected as missing',
     TestCurlV3KVTxn, [unknown_json_fields_leave_txn_operations_empty]]
  - ['`Defragment` returns an empty object',
     TestCurlV3MaintenanceDefragment, [empty_responses_are_empty_json_objects]]
  - ['an alarm request without a type means no alarm',
     TestCurlV3MaintenanceAlarmMissiongAlarm, [alarms_without_a_type_change_nothing]]
  - ['only a client that names the current leader can proclaim',
     TestCurlV3ProclaimMissiongLeaderKeyNoTLS, [proclaiming_requires_the_current_leader_key,
      json_errors_have_code_message_and_http_status]]
  - ['the number of streams of a connection is limited',
     TestCurlV3_MaxStreams_ReachLimit_NoTLS_Small, [a_stream_above_the_limit_is_rejected]]
  - ['`/health` reports alarms, and can exclude some; probes list their checks',
     TestHTTPHealthHandler, [health_checks_report_alarms_unless_excluded, verbose_probes_list_their_checks]]
  - ['a member reports its status during a defragmentation',
     TestFailoverOnDefrag, [defragmentation_does_not_block_requests]]
  - ['locks are granted in request order, and observers see every leader',
     TestV3LockLockWaiter, [locks_are_granted_in_request_order, observers_of_an_election_see_every_leader]]
  - ['certificates are read again while a member runs',
     TestTLSReloadAtomicReplace, [a_replaced_certificate_is_used_for_new_connections_only, changed_certificates_apply_to_new_connections]]
  - ['with `hasleader`, a request fails at once when there is no leader',
     TestGRPCRequireLeader, [members_without_a_quorum_serve_only_local_reads]]
  - ['the cluster version is that of the oldest member',
     TestDowngradeUpgradeClusterOf3, [version_returns_server_cluster_and_storage_versions,
      downgrades_accept_only_the_previous_minor_version]]
  - ['a compaction does not block other requests',
     TestReproduce19406, [compaction_does_not_block_writes]]
  - ['a delete returns the deleted keys in order, on request',
     TestV3DeleteRange, [deletes_return_previous_values_on_request]]
  - ['of concurrent grants with one lease id, one succeeds',
     TestV3LeaseGrantByID, [one_of_several_concurrent_grants_with_one_id_succeeds]]
  - ['the hash is the same after a restart',
     TestV3HashRestart, [alarms_and_hashes_survive_a_restart]]
