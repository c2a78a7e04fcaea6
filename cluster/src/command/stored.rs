//! How a command is encoded.

use super::Command;
use crate::codec::format_1::shapes;
use crate::codec::{Shape, Stored};

impl Stored for Command {
    const WHAT: &'static str = "command";
    const SHAPE: &'static Shape = &shapes::COMMAND;
}
