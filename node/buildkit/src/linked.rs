//! Linked targets of `buildx bake`, in which the result of one build is a context of another.
//!
//! The client takes the LLB definition of the first result, and passes it to the second build. It only checks the
//! graph's shape, so the definition is a token: one source operation whose identifier contains the id of the result.

use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::proto::frontend::Ref;
use crate::proto::{Definition, Empty, Op, OpInput, SourceOp};

const SCHEME: &str = "bireme-result://";

/// Returns the reference to a result, with its token.
pub(crate) fn reference(id: String) -> Ref {
    let source = Op { source: Some(SourceOp { identifier: format!("{SCHEME}{id}") }), inputs: Vec::new() };
    let source = Bytes::from(source.encode_to_vec());
    let digest = format!("sha256:{}", hex::encode(Sha256::digest(&source)));

    // The last operation of a definition only points to its output.
    let terminal = Op { source: None, inputs: vec![OpInput { digest: digest.clone() }] };
    let ops = vec![source, terminal.encode_to_vec().into()];
    Ref { id, definition: Some(Definition { ops, metadata: [(digest, Empty {})].into() }) }
}

/// Returns the id of the result that a token stands for, or nothing for any other definition.
pub(crate) fn result_id(definition: &Definition) -> Option<String> {
    let [source, _terminal] = definition.ops.as_slice() else { return None };
    let source = Op::decode(source.clone()).ok()?.source?;
    source.identifier.strip_prefix(SCHEME).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_token_names_a_result() {
        let mut token = reference("abc".into()).definition.unwrap();
        assert_eq!(result_id(&token).as_deref(), Some("abc"));

        token.ops.push(Bytes::new());
        assert_eq!(result_id(&token), None);
        assert_eq!(result_id(&Definition::default()), None);
    }
}
