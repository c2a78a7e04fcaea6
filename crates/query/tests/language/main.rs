//! What no server can confirm: the reader of text, refusals, limits, and that no input causes a panic.
//! `tests/tests/filters/` compares the answers with those of a mongod.
#![cfg(test)]

mod any_input;
mod ranges;
mod refusals;
mod shell;
