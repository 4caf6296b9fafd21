//! Answers reviews of users: who the requester is (`kubectl auth whoami`), and whose token something is.

use api::json;
use api::requester::Requester;
use api::status::Status;
use serde_json::{Value, json};

use crate::core::Core;

/// Adds the answer to a review. `requester` is who asks.
pub(crate) async fn answer(core: &Core, requester: &Requester, mut review: Value) -> Result<Value, Status> {
    if review["kind"] == "SelfSubjectReview" {
        let metadata = json!({"creationTimestamp": api::time::format(core.seam.now())});
        review["metadata"] = metadata;
        review["status"] = json!({"userInfo": requester.user_info()});
        return Ok(review);
    }
    let token = json::text(&review, "/spec/token");
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let named = json::items(&review, "/spec/audiences").iter().filter_map(|audience| audience.as_str());
    let mut audiences: Vec<String> = named.map(str::to_owned).collect();
    if audiences.is_empty() {
        audiences.clone_from(&core.own_issuer.api_audiences);
    }
    review["status"] = match core.authenticate_token(token, &audiences).await {
        Ok(user) => {
            json!({"authenticated": true, "user": user.requester.user_info(), "audiences": user.audiences})
        }
        Err(error) => json!({"user": {}, "error": error.to_string()}),
    };
    Ok(review)
}
