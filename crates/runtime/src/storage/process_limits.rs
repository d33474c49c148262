//! The resource limits of this process (`ulimit`) that restrict the size of a store.

use super::lmdb::map::MAP_TO_STORE_SIZE_RATIO;
use crate::platform;
use rlimit::Resource;
use std::os::fd::AsRawFd;

/// The largest store size that a resource limit of this process allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SmallerStore {
    /// The largest possible size, in MiB.
    pub mib: usize,
    /// The name of the limited resource and the command that changes its limit, for use in
    /// messages.
    pub limit: &'static str,
}

/// The address space that a node needs besides the store's map: thread stacks, allocator arenas and
/// the heap. With less, any allocation could abort the process.
const NON_STORE_ADDRESS_SPACE_BYTES: u64 = 512 << 20;

/// The largest store size that the resource limits of this process allow, if it runs `stores`
/// stores. `None` if neither the address space nor the file size is limited.
///
/// Each store needs a memory map of `MAP_TO_STORE_SIZE_RATIO` times its size. The data file can
/// grow as large as the map, so the map must be within the file size limit. The unused address
/// space is divided equally among the stores. A store's map may take at most half of that store's
/// share, and must leave at least `NON_STORE_ADDRESS_SPACE_BYTES` of the share free.
pub fn store_mib_max(stores: usize) -> Option<SmallerStore> {
    let limit_of = |resource: Resource| resource.get().map_or(rlimit::INFINITY, |(soft, _)| soft);
    let in_use = platform::process_memory().map_or(0, |memory| memory.address_space);
    largest_store_within_limits(limit_of(Resource::AS), in_use, limit_of(Resource::FSIZE), stores as u64)
}

/// Tests whether the system can memory-map `stores` stores of `mib` MiB each. If it cannot, returns
/// a smaller size that works. This is needed because some Arm kernels have only 39-bit addresses,
/// and emulators have their own limits.
#[allow(unsafe_code, clippy::disallowed_types, reason = "no safe function maps a file")]
pub(crate) fn largest_mappable_store(mib: usize, stores: usize) -> Option<SmallerStore> {
    let file = std::fs::File::open(std::env::current_exe().ok()?).ok()?;
    let fits = |mib: &usize| {
        let bytes = mib.saturating_mul((stores * MAP_TO_STORE_SIZE_RATIO) << 20);
        // SAFETY: the kernel places the test mappings at unused addresses, and nothing accesses
        // them.
        unsafe {
            let map = libc::mmap(std::ptr::null_mut(), bytes, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0);
            map != libc::MAP_FAILED && libc::munmap(map, bytes) == 0
        }
    };
    let mib = (0..10).map(|halvings| mib >> halvings).find(fits).filter(|found| *found < mib)?;
    Some(SmallerStore { mib, limit: "the size of memory maps" })
}

/// Computes the result of [`store_mib_max`]. `address_space` is the limit of the address space,
/// `in_use` is the part of it that is already used, and `file` is the limit of a file's size, all
/// in bytes.
fn largest_store_within_limits(address_space: u64, in_use: u64, file: u64, stores: u64) -> Option<SmallerStore> {
    let mib = |bytes: u64| ((bytes / MAP_TO_STORE_SIZE_RATIO as u64) >> 20) as usize;
    let stores = stores.max(1);
    let free = address_space.saturating_sub(in_use) / stores;
    let by_space = (address_space != rlimit::INFINITY).then(|| SmallerStore {
        mib: mib((free / 2).min(free.saturating_sub(NON_STORE_ADDRESS_SPACE_BYTES))),
        limit: "the address space (`ulimit -v`)",
    });
    let by_file =
        (file != rlimit::INFINITY).then(|| SmallerStore { mib: mib(file), limit: "the size of files (`ulimit -f`)" });
    by_space.into_iter().chain(by_file).min_by_key(|smaller| smaller.mib)
}

/// Ignores SIGXFSZ, so that a write beyond the file size limit fails with an error. By default that
/// signal kills the process, and nothing in the log says why.
#[allow(unsafe_code, reason = "no safe function ignores a signal")]
pub fn ignore_size_signal() {
    // SAFETY: an ignored signal runs no code.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_size_respects_the_limits_on_address_space_and_file_size() {
        const GIB: u64 = 1 << 30;
        assert_eq!(largest_store_within_limits(rlimit::INFINITY, GIB, rlimit::INFINITY, 1), None);
        let by_space = largest_store_within_limits(9 * GIB, GIB, rlimit::INFINITY, 1).unwrap();
        assert!(by_space.mib == 1024 && by_space.limit.contains("ulimit -v"), "{by_space:?}");
        assert_eq!(largest_store_within_limits(9 * GIB, GIB, rlimit::INFINITY, 4).unwrap().mib, 256);
        let by_file = largest_store_within_limits(9 * GIB, GIB, GIB, 1).unwrap();
        assert!(by_file.mib == 256 && by_file.limit.contains("ulimit -f"), "{by_file:?}");
        assert_eq!(largest_store_within_limits(GIB, 2 * GIB, GIB, 1).unwrap().mib, 0);
        assert_eq!(largest_store_within_limits(GIB, GIB / 4, rlimit::INFINITY, 1).unwrap().mib, 64);
        assert_eq!(largest_store_within_limits(GIB, GIB / 4, rlimit::INFINITY, 2).unwrap().mib, 0);
    }
}
