//! The members and the settings of a cluster: how it begins, changes and is recovered.

pub mod configuration;
pub mod founding;
pub(super) mod joining;
pub mod level;
pub mod members;
pub mod recovery;
pub mod registration;
pub mod settings;
