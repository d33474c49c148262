//! Aliases for public items that had another name in the first release, so that programs written
//! against it still compile.
//!
//! An alias and the present name stand for the same item, and a program may use both. Each alias is
//! re-exported by the module that used to define the old name.

/// The former name of the module [`crate::coverage`].
#[deprecated(note = "now `coverage`")]
pub mod mark {
    pub use crate::coverage::{CoveragePoint as Mark, unseen};
}

/// The former names of the submodules of [`crate::replica`].
pub(crate) mod replica {
    /// The former name of the module [`crate::replica::client_requests`].
    #[deprecated(note = "now `client_requests`")]
    pub mod gateway {
        pub use crate::replica::client_requests::{
            Client, ClientRequests as Gateway, NodeSession, PendingRead, PendingWrite, ReadStage,
        };
    }

    /// The former name of the module [`crate::replica::forwarding`].
    #[deprecated(note = "now `forwarding`")]
    pub mod handing {}

    /// The former name of the module [`crate::replica::snapshot_items`].
    #[deprecated(note = "now `snapshot_items`")]
    pub mod pieces {
        pub use crate::replica::snapshot_items::{
            SnapshotItem as Piece, SnapshotItemOf as PieceOf, SnapshotKey as Place, SnapshotKeyOf as PlaceOf,
        };
    }
}

/// Aliases for renamed types of [`crate::kv`]: `Place` is the former name of `StoreKey`.
pub(crate) mod kv {
    pub use crate::kv::StoreKey as Place;
}

/// Aliases for renamed types of [`crate::replica::snapshot`]: `Serving` is the former name of
/// `OutgoingTransfer`.
pub(crate) mod snapshot {
    pub use crate::replica::snapshot::OutgoingTransfer as Serving;
}
