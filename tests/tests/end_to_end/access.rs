//! Who may do what, and what the service does with requests that it must reject.

mod keys;
mod malformed_requests;
mod renewal;
