//! The hours for which backups are kept: the store is damaged, hangs or denies a right, and the daemons are gone.

mod bank;
mod damage;
mod health;
mod lost_site;
mod rights;
mod shop;
mod stolen_api_key;
mod stolen_bucket_key;
mod without_daemon;
