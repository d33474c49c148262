//! Finds files where earlier releases have left them.

pub mod image_paths;
