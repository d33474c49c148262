//! The limits of the store. They decide how an entry of the log is applied, so they are the same at
//! every node, and belong to the feature level. From level 3 on, those of a request are the
//! defaults of a node, which checks them before it proposes the request.

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 128 << 10;
/// The largest request, by [`Request::size`](super::Request::size).
pub const REQUEST_BYTES_MAX: usize = 3 << 19;
/// The most entries in each list of a transaction. A nested one has what its parents leave.
pub const OPERATIONS_MAX: usize = 128;
/// The most compares and operations of a transaction and all that are nested in it.
pub const OPERATIONS_IN_ALL_MAX: usize = 2048;
/// How deep transactions nest. The outermost one has depth 1.
pub const DEPTH_MAX: usize = 16;
/// The most keys that one writing request visits, and the most keys of a lease. In a read of an old
/// revision, the later records of a key count, too. The replica does nothing else while it applies
/// a command. From level 3 on, a lease has any number of keys, and a request may also visit each
/// key of the store four times.
pub const KEYS_MAX: usize = 125_000;
/// The most bytes of records in the reply to a write, which its session keeps. From level 3 on, a
/// larger reply leaves them in the history.
pub const REPLY_BYTES_MAX: usize = 4 << 20;
/// The most bytes of records in the answer to a read.
pub const ANSWER_BYTES_MAX: usize = 2 << 30;
/// The most leases.
pub const LEASES_MAX: usize = 100_000;
/// The most leases that one command renews, expires or restores.
pub const LEASE_BATCH_MAX: usize = 1024;
/// The shortest time to live, in seconds. A shorter one is raised to it.
pub const TTL_MIN: i64 = 2;
/// The longest time to live, in seconds.
pub const TTL_MAX: i64 = 9_000_000_000;
/// The most entries or records in one part of a restore.
pub const RESTORE_BATCH_MAX: usize = 4096;
/// The history that a new store keeps, in bytes: at most, and from level 3 on whatever its age.
pub const HISTORY_BYTES: u64 = 64 << 20;
/// The most writes whose idempotency keys are remembered.
pub const REMEMBERED_MAX: usize = 1 << 16;
/// The largest response that is remembered whole for an idempotency key, in bytes.
pub const REMEMBERED_BYTES_MAX: usize = 1024;
/// The most users, beside those of etcd's API.
pub const USERS_MAX: usize = 1000;
/// The most permissions of a user.
pub const PERMISSIONS_MAX: usize = 64;
/// The most bytes of all users with their permissions, roles and passwords.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// The highest number to which a revision or a serial number jumps. JSON readers that use
/// floating-point numbers are exact up to twice as much.
pub const JUMP_MAX: i64 = 1 << 52;
