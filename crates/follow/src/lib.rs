//! Keeps a target at a recent point in time of a backup.
