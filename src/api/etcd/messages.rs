//! Declares the messages of etcd's API. Their tags and field names are fixed by etcd's protocol.
//! Responses that contain an unbounded number of records or keys are encoded in `answers.rs`.

use super::encoding::{self, messages};
use bytes::Bytes;
use serde_json::Value;

messages! {
    Empty {}
    Header { 1 cluster_id: uint64, 2 member_id: uint64, 3 revision: int64, 4 raft_term: uint64 }
    HeaderResponse { 1 header: Header }
    KeyValue {
        1 key: bytes, 2 create_revision: int64, 3 mod_revision: int64, 4 version: int64, 5 value: bytes, 6 lease: int64,
    }

    RangeRequest {
        1 key: bytes, 2 range_end: bytes, 3 limit: int64, 4 revision: int64,
        5 sort_order: one_of(NONE ASCEND DESCEND), 6 sort_target: one_of(KEY VERSION CREATE MOD VALUE),
        7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
        10 min_mod_revision: int64, 11 max_mod_revision: int64,
        12 min_create_revision: int64, 13 max_create_revision: int64,
    }
    PutRequest {
        1 key: bytes, 2 value: bytes, 3 lease: int64, 4 prev_kv: bool, 5 ignore_value: bool, 6 ignore_lease: bool,
    }
    DeleteRangeRequest { 1 key: bytes, 2 range_end: bytes, 3 prev_kv: bool }
    Compare {
        1 result: one_of(EQUAL GREATER LESS NOT_EQUAL), 2 target: one_of(VERSION CREATE MOD VALUE LEASE), 3 key: bytes,
        4 version: int64, 5 create_revision: int64, 6 mod_revision: int64, 7 value: bytes, 8 lease: int64,
        64 range_end: bytes,
    }
    RequestOp {
        1 request_range: boxed(RangeRequest), 2 request_put: boxed(PutRequest),
        3 request_delete_range: boxed(DeleteRangeRequest), 4 request_txn: boxed(TxnRequest),
    }
    TxnRequest { 1 compare: list(Compare), 2 success: list(RequestOp), 3 failure: list(RequestOp) }
    RevisionRequest { 1 revision: int64 }

    WatchRequest {
        1 create_request: WatchCreateRequest, 2 cancel_request: WatchCancelRequest, 3 progress_request: Empty,
    }
    WatchCreateRequest {
        1 key: bytes, 2 range_end: bytes, 3 start_revision: int64, 4 progress_notify: bool,
        5 filters: any_of(NOPUT NODELETE), 6 prev_kv: bool, 7 watch_id: int64, 8 fragment: bool,
    }
    WatchCancelRequest { 1 watch_id: int64 }
    WatchResponse {
        1 header: Header, 2 watch_id: int64, 3 created: bool, 4 canceled: bool, 5 compact_revision: int64,
        6 cancel_reason: string, 7 fragment: bool,
    }

    LeaseGrantRequest { 1 ttl "TTL": int64, 2 id "ID": int64 }
    LeaseId { 1 id "ID": int64 }
    LeaseResponse { 1 header: Header, 2 id "ID": int64, 3 ttl "TTL": int64 }
    LeaseTimeToLiveRequest { 1 id "ID": int64, 2 keys: bool }
    LeaseTimeToLiveResponse {
        1 header: Header, 2 id "ID": int64, 3 ttl "TTL": int64, 4 granted_ttl "grantedTTL": int64,
    }
    LeaseLeasesResponse { 1 header: Header, 2 leases: list(LeaseId) }

    CampaignRequest { 1 name: bytes, 2 lease: int64, 3 value: bytes }
    CampaignResponse { 1 header: Header, 2 leader: LeaderKey }
    LeaderKey { 1 name: bytes, 2 key: bytes, 3 rev: int64, 4 lease: int64 }
    LeaderRequest { 1 name: bytes }
    LeaderResponse { 1 header: Header, 2 kv: KeyValue }
    ProclaimRequest { 1 leader: LeaderKey, 2 value: bytes }
    LockResponse { 1 header: Header, 2 key: bytes }
    UnlockRequest { 1 key: bytes }

    Member {
        1 id "ID": uint64, 2 name: string, 3 peer_urls "peerURLs": list(string),
        4 client_urls "clientURLs": list(string), 5 is_learner "isLearner": bool,
    }
    MemberListRequest { 1 linearizable: bool }
    MemberListResponse { 1 header: Header, 2 members: list(Member) }
    MemberAddRequest { 1 peer_urls "peerURLs": list(string), 2 is_learner "isLearner": bool }
    MemberAddResponse { 1 header: Header, 2 member: Member, 3 members: list(Member) }
    MemberRequest { 1 id "ID": uint64, 2 peer_urls "peerURLs": list(string) }

    StatusResponse {
        1 header: Header, 2 version: string, 3 db_size "dbSize": int64, 4 leader: uint64,
        5 raft_index "raftIndex": uint64, 6 raft_term "raftTerm": uint64,
        7 raft_applied_index "raftAppliedIndex": uint64, 8 errors: list(string),
        9 db_size_in_use "dbSizeInUse": int64, 10 is_learner "isLearner": bool,
        11 storage_version "storageVersion": string, 12 db_size_quota "dbSizeQuota": int64,
        13 downgrade_info "downgradeInfo": Empty,
    }
    AlarmRequest { 1 action: one_of(GET ACTIVATE DEACTIVATE), 2 member_id "memberID": uint64, 3 alarm: one_of(NONE NOSPACE CORRUPT) }
    AlarmMember { 1 member_id "memberID": uint64, 2 alarm: one_of(NONE NOSPACE CORRUPT) }
    AlarmResponse { 1 header: Header, 2 alarms: list(AlarmMember) }
    HashResponse { 1 header: Header, 2 hash: uint32, 3 compact_revision: int64, 4 hash_revision: int64 }
    MoveLeaderRequest { 1 target_id "targetID": uint64 }
    HealthRequest { 1 service: string }
    HealthResponse { 1 status: one_of(UNKNOWN SERVING) }
    SnapshotResponse { 2 remaining_bytes: uint64, 3 blob: bytes, 4 version: string }

    AuthenticateRequest { 1 name: string, 2 password: string }
    AuthenticateResponse { 1 header: Header, 2 token: string }
    AuthStatusResponse { 1 header: Header, 2 enabled: bool, 3 auth_revision "authRevision": uint64 }
    AuthNameRequest { 1 name: string }
    AuthUserOptions { 1 no_password: bool }
    AuthUserAddRequest {
        1 name: string, 2 password: string, 3 options: AuthUserOptions, 4 hashed_password "hashedPassword": string,
    }
    AuthUserPasswordRequest { 1 name: string, 2 password: string, 3 hashed_password "hashedPassword": string }
    AuthUserGrantRequest { 1 user: string, 2 role: string }
    AuthUserRevokeRequest { 1 name: string, 2 role: string }
    AuthUserListResponse { 1 header: Header, 2 users: list(string) }
    AuthRoleListResponse { 1 header: Header, 2 roles: list(string) }
    AuthPermission { 1 kind "permType": one_of(READ WRITE READWRITE), 2 key: bytes, 3 range_end: bytes }
    AuthRoleRequest { 1 role: string }
    AuthRoleGrantRequest { 1 name: string, 2 perm: AuthPermission }
    AuthRoleRevokeRequest { 1 role: string, 2 key: bytes, 3 range_end: bytes }
    AuthRoleGetResponse { 1 header: Header, 2 perm: list(AuthPermission) }
}
