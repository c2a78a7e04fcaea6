//! Who may do what, and what the service does with requests that it must reject.

mod audit_log;
mod keys;
mod malformed_requests;
mod renewal;
