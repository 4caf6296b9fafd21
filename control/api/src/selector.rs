//! Label selectors and field selectors.

mod field;
mod label;
mod lexer;
mod parser;
pub mod required_label;

pub use field::{FieldSelector, InvalidFieldSelector};
pub use label::{InvalidLabelSelector, LabelSelector, Operator, Requirement};
