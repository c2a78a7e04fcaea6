//! The one fact of the store's layout that the control state needs, because it records damage by the key of the object.

/// The directory of a replica set that has its images.
pub const IMAGES: &str = "images";

/// Whether a key is that of an image with another name than this one.
pub fn is_of_another_image(key: &str, name: &str) -> bool {
    key.contains(&format!("/{IMAGES}/")) && !key.ends_with(name)
}
