//! Endpoints for the members of the control plane: list, remove, and the invitation for new ones.

use api::status::Status;
use http::{HeaderMap, Method};
use serde_json::{Value, json};
use store::{ChangeError, Latency, MemberStatus, Role};

use crate::errors;
use crate::invitation::{self, Invitation};
use crate::response::{self, Reply};
use crate::route::MembersEndpoint;
use crate::state::App;

/// Path of the list of members. `DELETE` of a member's ID below it removes that member.
pub const PATH: &str = crate::route::MEMBERS_PATH;

/// Handles a request to one of the endpoints.
pub(crate) async fn handle(app: &App, endpoint: MembersEndpoint, method: &Method, headers: &HeaderMap) -> Reply {
    let body = match (endpoint, method) {
        (MembersEndpoint::All, &Method::GET) => list_members(app).await,
        // Returns the remaining members.
        (MembersEndpoint::One(id), &Method::DELETE) => match app.core.store.remove_member(id).await {
            Ok(()) => list_members(app).await,
            Err(error) => return response::error(&change_error(&error)),
        },
        (MembersEndpoint::Invitation, &Method::GET) => match app.core.keyring.export() {
            Ok(keys) => {
                serde_json::to_vec(&Invitation { version: invitation::VERSION, keys, network: app.network.clone() })
            }
            Err(status) => return response::error(&status),
        },
        _ => return response::error(&errors::method_not_allowed()),
    };
    match body {
        Ok(text) => response::json(text, headers),
        Err(error) => response::error(&Status::internal(format!("cannot encode the response: {error}"))),
    }
}

async fn list_members(app: &App) -> serde_json::Result<Vec<u8>> {
    let members: Vec<Value> = app.core.store.members().await.into_iter().map(member_json).collect();
    serde_json::to_vec(&members)
}

/// A member as JSON. Times are in seconds; if `progress` is null, `problem` says why.
fn member_json(member: MemberStatus) -> Value {
    let MemberStatus { id, address, role, progress, problem, .. } = member;
    let role = match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
    };
    let progress = progress.map(|progress| {
        json!({
            "term": progress.term,
            "committed": progress.committed,
            "applied": progress.applied,
            "revision": progress.revision.0,
            "stateBytes": progress.state_bytes,
            "logBytes": progress.log_bytes,
            "sync": latency_json(progress.sync),
            "commit": latency_json(progress.commit),
            "apply": latency_json(progress.apply),
        })
    });
    let problem = problem.map(|problem| problem.to_string());
    json!({"id": id, "address": address, "role": role, "progress": progress, "problem": problem})
}

fn latency_json(latency: Latency) -> Value {
    json!({"p50": latency.p50.as_secs_f64(), "p99": latency.p99.as_secs_f64(), "slow": latency.slow})
}

fn change_error(error: &ChangeError) -> Status {
    let (code, reason) = match error {
        ChangeError::Unknown(_) => (404, "NotFound"),
        ChangeError::Last(_)
        | ChangeError::AddressTaken(_)
        | ChangeError::WouldLoseQuorum { .. }
        | ChangeError::NoQuorum { .. } => (409, "Conflict"),
        ChangeError::Undecided(_) => return Status::unavailable(error.to_string(), 1),
    };
    Status::new(code, reason, error.to_string())
}
