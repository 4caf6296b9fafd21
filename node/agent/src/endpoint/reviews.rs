//! Asks the API server who a token belongs to, and what a user may do, and remembers the answers for a while.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::Client;
use node_client::raw_object::RawApi;
use parking_lot::Mutex;
use seam::{Moment, Seam};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

/// Times for which answers are remembered, as in a kubelet (`authentication.webhook.cacheTTL`,
/// `authorization.webhook.cacheAuthorizedTTL` and `cacheUnauthorizedTTL`).
pub(super) const TOKEN_AGE_MAX: Duration = Duration::from_mins(2);
pub(super) const ALLOWED_AGE_MAX: Duration = Duration::from_mins(5);
pub(super) const REFUSED_AGE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of remembered answers of each kind.
const ANSWERS_MAX: usize = 1024;
/// Maximum number of questions to the API server at a time; further ones wait.
const REVIEWS_MAX: usize = 8;
/// Timeout of a question, with the time that it waits.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest token that is reviewed, in bytes.
const TOKEN_MAX: usize = 16 * 1024;

/// A question that the API server did not answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    /// The request failed.
    #[error("{attempt}: {cause}")]
    Failed {
        /// The question.
        attempt: &'static str,
        /// Cause.
        #[source]
        cause: Box<kube::Error>,
    },
    /// There was no answer in time.
    #[error("{attempt}: no response within {} s", REVIEW_TIMEOUT.as_secs())]
    Timeout {
        /// The question.
        attempt: &'static str,
    },
}

/// Questions to the API server, and its answers.
pub(super) struct Reviews {
    client: Client,
    seam: Seam,
    users: Answers<Option<UserInfo>>,
    decisions: Answers<bool>,
    slots: Semaphore,
}

impl Reviews {
    pub(super) fn new(client: Client, seam: Seam) -> Self {
        let slots = Semaphore::new(REVIEWS_MAX);
        Self { client, seam, users: Answers::default(), decisions: Answers::default(), slots }
    }

    /// The owner of a token; `None` if it is not valid.
    pub(super) async fn user(&self, token: &str) -> Result<Option<UserInfo>, ReviewError> {
        if token.len() > TOKEN_MAX {
            return Ok(None);
        }
        // Tokens are secrets, so only their digests are kept.
        let key = Sha256::digest(token).into();
        if let Some(user) = self.users.get(&key, self.seam.moment()) {
            return Ok(user);
        }
        let spec = TokenReviewSpec { token: token.to_owned(), audiences: None };
        let review = TokenReview { spec, ..TokenReview::default() };
        let review = self.ask("review a token", review).await?;
        let status = review.status.unwrap_or_default();
        let user = status.user.filter(|_| status.authenticated == Some(true));
        self.users.insert(key, user.clone(), self.seam.moment(), TOKEN_AGE_MAX);
        Ok(user)
    }

    /// Forgets the owners of all tokens, whose key may no longer be trusted.
    pub(super) fn forget_users(&self) {
        self.users.0.lock().clear();
    }

    /// Whether a user may access a resource.
    pub(super) async fn allows(&self, user: &UserInfo, attributes: ResourceAttributes) -> Result<bool, ReviewError> {
        let spec = SubjectAccessReviewSpec {
            user: user.username.clone(),
            uid: user.uid.clone(),
            groups: user.groups.clone(),
            extra: user.extra.clone(),
            resource_attributes: Some(attributes),
            non_resource_attributes: None,
        };
        let key = Sha256::digest(serde_json::to_vec(&spec).unwrap_or_default()).into();
        if let Some(is_allowed) = self.decisions.get(&key, self.seam.moment()) {
            return Ok(is_allowed);
        }
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let review = self.ask("review the access of a user", review).await?;
        let is_allowed = review.status.is_some_and(|status| status.allowed);
        let age = if is_allowed { ALLOWED_AGE_MAX } else { REFUSED_AGE_MAX };
        self.decisions.insert(key, is_allowed, self.seam.moment(), age);
        Ok(is_allowed)
    }

    async fn ask<K>(&self, attempt: &'static str, review: K) -> Result<K, ReviewError>
    where
        K: kube::Resource<DynamicType = ()> + serde::Serialize + serde::de::DeserializeOwned,
    {
        let (api, review) = (RawApi::all::<K>(&self.client), serde_json::json!(review));
        let ask = async {
            let _slot = self.slots.acquire().await;
            api.create(review).await?.parse()
        };
        match self.seam.timeout(REVIEW_TIMEOUT, ask).await {
            Ok(answer) => answer.map_err(|cause| ReviewError::Failed { attempt, cause: Box::new(cause) }),
            Err(_) => Err(ReviewError::Timeout { attempt }),
        }
    }
}

/// Digest of a question.
type Question = [u8; 32];

/// Answers that hold for a while.
#[derive(Debug)]
struct Answers<A>(Mutex<HashMap<Question, (A, Moment, Duration)>>);

impl<A> Default for Answers<A> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<A: Clone> Answers<A> {
    fn get(&self, question: &Question, now: Moment) -> Option<A> {
        let answers = self.0.lock();
        let (answer, since, age_max) = answers.get(question)?;
        (now.since(*since) < *age_max).then(|| answer.clone())
    }

    fn insert(&self, question: Question, answer: A, now: Moment, age_max: Duration) {
        let mut answers = self.0.lock();
        if answers.len() >= ANSWERS_MAX {
            answers.retain(|_, (_, since, age_max)| now.since(*since) < *age_max);
        }
        if answers.len() >= ANSWERS_MAX
            && let Some(oldest) = answers.iter().max_by_key(|(_, (_, since, _))| now.since(*since)).map(|(key, _)| *key)
        {
            answers.remove(&oldest);
        }
        answers.insert(question, (answer, now, age_max));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_expire_and_old_ones_make_room() {
        let answers = Answers::default();
        let at = |seconds: u64| Moment::new(Duration::from_secs(seconds));
        let question = |number: usize| {
            let mut question = Question::default();
            question[..8].copy_from_slice(&number.to_be_bytes());
            question
        };
        for number in 0..=ANSWERS_MAX {
            answers.insert(question(number), number, at(number as u64), Duration::from_secs(5000));
        }
        assert_eq!(
            [0, 1, ANSWERS_MAX].map(|number| answers.get(&question(number), at(5000))),
            [None, Some(1), Some(ANSWERS_MAX)]
        );
        assert_eq!(answers.get(&question(1), at(5001)), None);
    }
}
