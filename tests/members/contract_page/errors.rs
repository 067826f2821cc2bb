//! The errors that clients receive, with the tests that check them.

use quorate_core::{
    command::{RequestError, limit::Limit},
    kv::{
        auth::AuthError,
        quota::{Exceeded, ExceededLimit},
    },
};
use quorate_web::api_error::ApiError;
use std::{sync::Arc, time::Duration};

/// A value of each variant of an enum, with the names of its tests. The match does not compile if a variant
/// is missing. Variants in brackets are listed elsewhere.
macro_rules! errors {
    ($kind:ident [$($outer:ident)*]
     $($variant:ident $(($value:expr))? $({$($field:tt)*})?: $($test:ident)+,)+) => {{
        let _ = |error: $kind| match error {
            $($kind::$outer { .. } => {})*
            $($kind::$variant { .. } => {})+
        };
        [$(($kind::$variant $(($value))? $({$($field)*})?, vec![$(stringify!($test)),+])),+]
            .map(|(error, tests)| (ApiError::from(error), tests))
    }};
}

pub(super) fn all() -> Vec<(ApiError, Vec<&'static str>)> {
    let quota = Arc::new(Exceeded { prefix: "team/".into(), limit: ExceededLimit::Keys(100) });
    let of_requests = errors! { RequestError [Auth TimedOut OutcomeUnknown]
        EmptyKey: requests_with_empty_keys_are_rejected,
        KeyNotFound: puts_can_keep_the_current_value,
        ValueProvided: puts_can_keep_the_current_value,
        LeaseProvided: puts_can_keep_the_current_lease,
        TooManyOps: txns_allow_128_compares_and_128_operations_per_branch,
        TooManyKeys: a_txn_that_visits_too_many_keys_is_rejected,
        DuplicateKey: txns_reject_duplicate_keys_except_in_separate_branches,
        InvalidSortOption: unknown_sort_options_are_rejected,
        Compacted: reads_below_the_compacted_revision_fail,
        FutureRevision: reads_below_the_compacted_revision_fail,
        LeaseNotFound: requests_for_unknown_leases_have_specific_results,
        LeaseExists: leases_get_the_requested_id_or_a_positive_one,
        LeaseTtlTooLarge: lease_ttls_are_between_2_and_9_billion_seconds,
        TooLarge(&quorate_core::command::SizeLimit::NAME): no_accepted_input_ends_a_member,
        RequestTooLarge: each_request_size_limit_returns_its_own_error,
        MemberNotFound: unstarted_learners_can_be_updated_but_not_promoted,
        MemberExists: every_request_error_has_its_code_and_text,
        PeerUrlExists: invalid_and_duplicate_peer_urls_are_rejected,
        NotLearner: unstarted_learners_can_be_updated_but_not_promoted,
        LearnerNotReady: unstarted_learners_can_be_updated_but_not_promoted,
        TooManyLearners: unstarted_learners_can_be_updated_but_not_promoted,
        BadLeaderTransferee: only_the_leader_transfers_leadership_to_a_voter,
        UpgradeNotFinalized: members_upgrade_and_roll_back_without_a_failed_request,
        NoSpace: full_clusters_still_read_delete_and_compact,
        QuotaExceeded(quota): one_team_floods_its_prefix_in_each_way_while_another_works,
        Corrupt: corrupt_clusters_reject_writes_and_serve_reads,
        NoLeader: members_without_a_quorum_serve_only_local_reads,
        NotLeader: only_the_leader_transfers_leadership_to_a_voter,
        LeaderChanged: reads_pending_at_a_leader_change_fail every_request_error_has_its_code_and_text,
        TooManyRequests(Limit::Snapshots): concurrent_snapshots_are_limited_and_learners_serve_them,
        NotEnoughStarted: invalid_membership_changes_return_etcds_errors,
        Unhealthy: only_a_stopped_member_of_three_can_be_removed,
        Stopped: stopping_a_member_ends_its_watches_with_an_error,
        StorageFailed: every_request_error_has_its_code_and_text,
        ReadTooSlowly: a_member_that_is_short_of_room_ends_a_slow_read_of_a_compacted_state every_request_error_has_its_code_and_text,
        Diverged: a_diverged_state_is_replaced every_request_error_has_its_code_and_text,
    };
    // Only `core` can name these two variants as values.
    let of_outcomes = [
        (RequestError::timed_out(), "without_a_leader_proposals_wait_five_election_timeouts"),
        (RequestError::outcome_unknown(true), "a_proposal_pending_at_step_down_ends_as_unknown"),
    ]
    .map(|(error, test)| (error.into(), vec![test, "every_request_error_has_its_code_and_text"]));
    let of_users = errors! { AuthError []
        RootUserMissing: enabling_auth_requires_a_root_user_with_the_root_role,
        RootRoleMissing: enabling_auth_requires_a_root_user_with_the_root_role,
        UserNameEmpty: invalid_user_and_role_changes_return_specific_errors,
        UserExists: invalid_user_and_role_changes_return_specific_errors,
        UserNotFound: invalid_user_and_role_changes_return_specific_errors,
        RoleNameEmpty: invalid_user_and_role_changes_return_specific_errors,
        RoleExists: invalid_user_and_role_changes_return_specific_errors,
        RoleNotFound: invalid_user_and_role_changes_return_specific_errors,
        RoleNotGranted: invalid_user_and_role_changes_return_specific_errors,
        PermissionNotGiven: invalid_user_and_role_changes_return_specific_errors,
        PermissionNotGranted: invalid_user_and_role_changes_return_specific_errors,
        PermissionDenied: requests_require_permission_for_every_key_they_name,
        InvalidToken: requests_require_permission_for_every_key_they_name,
        OldRevision: auth_changes_invalidate_signed_tokens_for_key_requests,
        InvalidManagement: only_root_manages_users_and_root_cannot_be_deleted,
    };
    let of_the_api = errors! { ApiError [Request Relayed]
        NotSupportedForLearner: learners_serve_only_status_and_serializable_ranges,
        InvalidClientApiVersion: client_versions_must_be_utf8,
        UnknownCompare: txn_errors_have_etcds_precedence,
        UnknownAlarm: every_api_error_has_its_code_and_text,
        UnknownMethod: downgrades_are_validated_and_never_started,
        WrongDowngradeVersion: downgrades_accept_only_the_previous_minor_version,
        InvalidDowngradeTarget: downgrades_accept_only_the_previous_minor_version,
        BadMemberUrls: invalid_and_duplicate_peer_urls_are_rejected,
        UnixPeerUrl: unix_peer_urls_are_rejected_with_advice,
        StreamSorted: range_streams_reject_sorting_and_filters,
        StreamFiltered: range_streams_reject_sorting_and_filters,
        WatchCanceled: every_api_error_has_its_code_and_text,
        AuthNotEnabled: json_errors_have_code_message_and_http_status,
        LoginFailed: password_role_and_user_changes_revoke_access,
        PasswordForNoPasswordUser: wrong_passwords_and_unknown_users_have_one_error,
        CertificateAtGateway: grpc_clients_without_a_token_are_the_user_in_their_certificate,
        VerifyOnly: members_with_only_a_public_key_accept_external_tokens,
        PasswordTooLong: wrong_passwords_and_unknown_users_have_one_error,
        UnknownHealthService: health_checks_reject_unknown_services,
        CrossOrigin: pages_of_other_sites_need_a_listed_origin,
        NotFound: unknown_paths_and_wrong_methods_return_errors,
        MethodNotAllowed: unknown_paths_and_wrong_methods_return_errors,
        SessionExpired: an_expired_lease_ends_waiting_for_a_lock_at_once,
        NotElected: proclaiming_requires_the_current_leader_key,
        NoLeaderElected: a_resigning_leader_is_followed_by_the_next_candidate,
        LeaderMissing: proclaiming_requires_the_current_leader_key,
        ClientDisconnected: every_api_error_has_its_code_and_text,
        DeadlineExceeded: the_callers_deadline_has_its_own_error,
        UnexpectedCompression: malformed_messages_return_the_errors_of_etcd,
        MessageCut: malformed_messages_return_the_errors_of_etcd,
        MessageMissing: malformed_messages_return_the_errors_of_etcd,
        NotTransferred("…".into()): invalid_requests_name_their_mistake,
        UnknownEncoding("…".into()): malformed_messages_return_the_errors_of_etcd,
        UnknownMessageFlag(0): malformed_messages_return_the_errors_of_etcd,
        BadProtobuf("…".into()): malformed_messages_return_the_errors_of_etcd,
        ResponseTooLarge { bytes: 0, limit: 0 }: grpc_statuses_contain_code_and_text,
        ReceivedTooLarge { bytes: 0, limit: 0 }: each_request_size_limit_returns_its_own_error,
        DecompressedTooLarge { limit: 0 }: compressed_requests_are_served_and_size_limited,
        DecompressionFailed("…".into()): invalid_gzip_data_is_rejected,
        BodyStalled(Duration::ZERO): stalled_requests_are_rejected_after_a_timeout,
        MetadataTooLarge(0): metadata_above_the_limit_is_rejected_with_a_status,
        UnknownMethodOf("/…/…".into()): errors_explain_invalid_paths_and_content_types,
        UnknownService("…".into()): errors_explain_invalid_paths_and_content_types,
        NotGrpc("…".into()): errors_explain_invalid_paths_and_content_types,
        MalformedTimeout("…".into()): invalid_and_expired_grpc_timeouts_are_rejected,
        InvalidTimeout("…".into()): invalid_and_expired_grpc_timeouts_are_rejected,
        BadJson("(the error of the JSON parser)".into()): json_errors_have_code_message_and_http_status,
        BadQuotaPeriod: only_root_sets_quotas_and_users_see_their_own,
        NotFinalized("…".into()): members_upgrade_and_roll_back_without_a_failed_request,
        MemberStaysOpen("…".into()): authentication_is_not_enabled_while_a_member_is_silent,
        MayHaveNewerData: a_majority_on_old_disks_stops_writing_when_the_newest_disk_returns,
        NotServed("…"): unavailable_features_return_an_error,
    };
    [&of_requests[..], &of_outcomes, &of_users, &of_the_api].concat()
}
