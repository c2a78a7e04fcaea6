//! What no server can confirm: the reader of text, refusals, limits, and that no input causes a panic.
//! `tests/tests/end_to_end/query_language/` compares the answers with those of a mongod.
#![cfg(test)]

mod any_input;
mod ranges;
mod refusals;
mod shell;
mod versions;
