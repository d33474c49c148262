//! The limits of the store. They affect how a log entry is applied, so they are the same on every
//! node and are fixed for each feature level. From level 3 on, the limits on requests are only
//! defaults for a node, which checks its own limits before it proposes a request.

use super::{REQUEST_OVERHEAD_BYTES_MAX, RequestLimits};

/// The maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 128 << 10;
/// The maximum size of a request in bytes, as measured by [`Request::size`](super::Request::size).
pub const REQUEST_BYTES_MAX: usize = 3 << 19;
/// The maximum size of a command beyond the keys and values of its request, in bytes. This covers
/// the encoding overhead and the credentials of the client that sent the request.
pub const COMMAND_OVERHEAD_BYTES: usize = REQUEST_OVERHEAD_BYTES_MAX + (16 << 10);
/// The size of the largest command, in bytes. It also bounds the items of a snapshot.
pub const COMMAND_BYTES_MAX: usize = RequestLimits::HARD_LIMITS.bytes + COMMAND_OVERHEAD_BYTES;
/// The maximum length of each of a transaction's three lists: its compares, its `success`
/// operations and its `failure` operations. A nested transaction has a lower limit: each enclosing
/// transaction reduces it by the length of its own longest list.
pub const OPERATIONS_MAX: usize = 128;
/// The maximum total number of compares and operations in a transaction, including nested ones.
pub const OPERATIONS_IN_ALL_MAX: usize = 2048;
/// The maximum nesting depth of transactions. The outermost one has depth 1.
pub const DEPTH_MAX: usize = 16;
/// The maximum number of keys that one write request may visit. This bounds the time for which the
/// replica is blocked while it applies the request. If the request reads an old revision, each
/// newer version of a key counts as one more visit. From feature level 3 on, a request may
/// additionally make four visits for each key in the store.
///
/// Below feature level 3, this is also the maximum number of keys attached to one lease.
pub const KEYS_MAX: usize = 125_000;
/// The maximum size of the records in the reply to a write, in bytes. The limit exists because
/// sessions cache these replies. From level 3 on, a larger reply omits the records, and the node
/// reads them from the history for its client.
pub const REPLY_BYTES_MAX: usize = 4 << 20;
/// The maximum size of the records in the answer to a read, in bytes.
pub const ANSWER_BYTES_MAX: usize = 2 << 30;
/// The maximum number of leases below feature level 5. From then on, only memory limits them.
pub const LEASES_MAX: usize = 100_000;
/// The maximum number of leases that one command renews, expires or restores.
pub const LEASE_BATCH_MAX: usize = 1024;
/// The shortest time to live of a lease, in seconds. A lease that is requested with a shorter time
/// gets this one.
pub const TTL_MIN: i64 = 2;
/// The longest time to live of a lease, in seconds.
pub const TTL_MAX: i64 = 9_000_000_000;
/// The longest time to live of a lease that may be renewed in memory, in seconds. A restart of the
/// voters gives such a lease its whole TTL again, and longer leases need few renewals anyway.
pub const MARKED_TTL_MAX: i64 = 60;
/// The maximum number of entries or records in one restore request. A larger backup is restored by
/// several requests.
pub const RESTORE_BATCH_MAX: usize = 4096;
/// The default size threshold for compacting the history of old revisions, in bytes. At feature
/// level 2, the store compacts as soon as the history is larger. From feature level 3 on, a
/// revision is dropped only if it is old enough and the history is larger than this.
pub const HISTORY_BYTES: u64 = 64 << 20;
/// The maximum number of idempotency keys that are remembered.
pub const REMEMBERED_MAX: usize = 1 << 16;
/// The largest response that is remembered in full for an idempotency key, in bytes.
pub const REMEMBERED_BYTES_MAX: usize = 1024;
/// The maximum number of users, not counting those managed through etcd's API.
pub const USERS_MAX: usize = 1000;
/// The maximum number of permissions of one user.
pub const PERMISSIONS_MAX: usize = 64;
/// The maximum total size of all users with their permissions, roles and passwords, in bytes.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// The highest value to which a restore or a recovery may raise the store's revision, or the
/// counter from which lease IDs are derived. It is half of 2^53, the limit up to which JSON parsers
/// that use floating-point numbers represent integers exactly.
pub const JUMP_MAX: i64 = 1 << 52;
