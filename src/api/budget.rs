//! The memory for answers that clients have not read yet, of all APIs together.

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Memory that all large answers may take together, in bytes.
pub(super) const BYTES_MAX: usize = 256 << 20;

/// The part of [`BYTES_MAX`] that is free.
static FREE_BYTES: Semaphore = Semaphore::const_new(BYTES_MAX);

/// An answer with its share of [`FREE_BYTES`], which is given back when the answer is dropped.
struct Reserved {
    bytes: Vec<u8>,
    _share: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Makes an answer of `length` bytes, or returns `None` if too little memory is free. Up to `small`
/// bytes are not counted. An answer larger than [`BYTES_MAX`] reserves the whole budget, so it is
/// made only while no other holds a share.
pub(super) fn within(length: usize, small: usize, make: impl FnOnce() -> Vec<u8>) -> Option<Bytes> {
    if length <= small {
        return Some(make().into());
    }
    let count = u32::try_from(length.min(BYTES_MAX)).expect("it is less than 4 GiB");
    let share = FREE_BYTES.try_acquire_many(count).ok()?;
    Some(Bytes::from_owner(Reserved { bytes: make(), _share: share }))
}
