//! Formats of requests and responses: bodies in JSON, YAML and protobuf, patches, `metadata.managedFields`, continue
//! tokens and OpenAPI documents. Its reader of YAML also serves files. Pure, like `api`.

pub mod continue_token;
pub mod conversion_review;
pub mod decode;
mod go_syntax_errors;
pub mod limits;
pub mod managed_fields;
pub mod openapi;
pub mod patch;
pub mod protobuf;
pub mod yaml;

pub use go_syntax_errors::describe as describe_syntax_error;
