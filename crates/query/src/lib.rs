//! MongoDB's filters, projections, sorts and pipelines over raw BSON, as pure functions.
//!
//! A query gets the answer of a real server, or a [`QueryError`] that names what is not supported. `docs/reference/query-language.md`
//! lists both; `tests/tests/end_to_end/query_language/` compares the answers with those of a mongod.
//! Begin with [`Filter`]; aggregations are in [`pipeline`].
//!
//! ```
//! use headwater_query::{Collation, Filter, parse_document};
//!
//! let filter = Filter::parse(&parse_document("{'items.price': {$gt: 5}}")?, &Collation::simple())?;
//! let order = parse_document("{items: [{price: 3}, {price: 7.5}]}")?;
//! assert!(filter.matches(order.as_bytes())?);
//! # Ok::<(), headwater_query::QueryError>(())
//! ```

mod collation;
mod context;
mod error;
mod expression;
mod filter;
mod interrupt;
mod owned;
mod path;
mod pattern;
pub mod pipeline;
mod projection;
mod shell;
mod sort;
mod sorted;
mod value;

pub use collation::Collation;
pub use context::{Context, unknown_rules_warning};
pub use error::{QueryError, REAL_SERVER};
pub use filter::{Filter, KeyRange};
pub use interrupt::Interrupt;
pub use projection::Projection;
pub use shell::{Functions, parse_document, parse_document_with, parse_value};
pub use sort::{Sort, SortKey};
pub use sorted::Sorted;
