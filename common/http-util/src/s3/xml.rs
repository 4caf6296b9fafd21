//! The XML of responses.

use std::borrow::Cow;

/// The only XML namespace that the parser of responses accepts.
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Moves a response with the element `root` into Amazon's XML namespace. Google Cloud Storage uses another one.
pub(super) fn in_amazon_namespace<'a>(root: &str, xml: &'a str) -> Cow<'a, str> {
    let Some((prolog, rest)) = xml.split_once(&format!("<{root}")) else { return xml.into() };
    match rest.split_once('>') {
        Some((attributes, content)) if !attributes.contains(AMAZON_NAMESPACE) => {
            format!("{prolog}<{root} xmlns=\"{AMAZON_NAMESPACE}\">{content}").into()
        }
        _ => xml.into(),
    }
}

/// Returns the text of the first element with this name.
pub(super) fn element<'a>(name: &str, xml: &'a str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
