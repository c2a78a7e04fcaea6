//! The keys of the images of an incarnation.

pub(super) use headwater_model::image_key::IMAGES as NAME;
use headwater_model::{Epoch, Incarnation, Ts};

/// Their directory.
pub fn directory(prefix: &str, incarnation: Incarnation) -> String {
    format!("{prefix}{NAME}/{:016x}/", incarnation.0)
}

/// The image with this [`name`].
pub fn key(directory: &str, name: &str) -> String {
    format!("{directory}{name}")
}

/// A name that sorts before the images from this position on, and after all earlier ones.
pub fn names_from(at: Ts) -> String {
    format!("{:016x}", at.0)
}

/// A name for an image. A head can be written several times at one position, for example before and after a compaction
/// that corrects its counts, so the number makes each image distinct.
pub fn name(at: Ts, epoch: Epoch, number: u64) -> String {
    format!("{:016x}-{:016x}-{number:016x}", at.0, epoch.0)
}

/// The epoch under which an image was written, taken from its name.
pub fn epoch_of(name: &str) -> Option<Epoch> {
    super::number(name.split('-').nth(1)?).map(Epoch)
}

/// The position with which the name of an image begins.
pub fn position_of(name: &str) -> Option<Ts> {
    super::number(name.split('-').next()?).map(Ts)
}
