//! One attempt to get a certificate (RFC 8555, section 7.4). Every step can be repeated, also by another leader.

use std::sync::Arc;
use std::time::Duration;

use api::acme::Challenge;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PublicKeyData};

use crate::account::AccountCache;
use crate::certificate::{Certificate, Content, tls_secret};
use crate::challenges::ChallengePublisher;
use crate::cluster::Cluster;
use crate::error::{OrderError, describe};
use crate::plan::OrderRequest;
use crate::settings::AcmeConfig;
use crate::state::{Attempts, CertificateHistory, Failure, NamespaceState, OpenOrder};
use crate::{DAY, Seconds};

/// Maximum time for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(600);
/// The polling of an order, unless the CA names a time.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// Maximum number of times that an attempt goes on at once after the library has given up on bad nonces.
const NONCE_ROUNDS_MAX: usize = 20;
/// Maximum age of an order that is continued.
const ORDER_AGE_MAX: Seconds = DAY;

/// The account, the challenges and the settings that the orders of one term share.
pub(crate) struct Issuer {
    pub cluster: Cluster,
    pub config: Arc<AcmeConfig>,
    pub account: AccountCache,
    pub challenges: ChallengePublisher,
}

impl Issuer {
    /// Runs an attempt and stores its result. Returns whether the Secret has a new certificate.
    ///
    /// # Errors
    /// If the result cannot be stored.
    pub(crate) async fn order(&self, request: &OrderRequest) -> Result<bool, OrderError> {
        let attempts = request.attempts.clone();
        let mut attempt = Attempt { issuer: self, request, attempts, counted_at: None, has_ordered: false };
        let result = self.cluster.seam.timeout(ATTEMPT_TIMEOUT, Box::pin(attempt.run())).await;
        let result = result.unwrap_or(Err(OrderError::Timeout));
        if let Err(error) = self.challenges.withdraw(&self.cluster, &request.hosts).await {
            tracing::warn!(error = error.message(), "cannot withdraw ACME challenges");
        }

        let ((namespace, secret), now) = (&request.secret, self.cluster.now());
        match result {
            Ok(digest) => {
                tracing::info!(namespace, secret, "stored a new certificate");
                let history = CertificateHistory { issued: Some((digest, now)), attempts: None };
                let record = |state: &mut NamespaceState| {
                    state.certificates.insert(secret.clone(), history);
                    if !request.is_renewal {
                        state.count_certificate(&request.hosts, now);
                    }
                };
                self.update_state(namespace, record).await.map(|()| true)
            }
            Err(error) => {
                tracing::warn!(namespace, secret, error = error.message(), "cannot get a certificate");
                self.account.forget().await;
                attempt.attempts.fail(error.failure(), error.message(), error.retry_after(), now);
                // An outage must not use up the namespace's orders.
                let refund = attempt.counted_at.filter(|_| !attempt.has_ordered && error.failure() == Failure::Outage);
                let give_back = |state: &mut NamespaceState| {
                    state.orders.pop_if(|time| Some(*time) == refund);
                };
                attempt.save(attempt.attempts.clone(), give_back).await.map(|()| false)
            }
        }
    }

    async fn update_state(&self, namespace: &str, change: impl FnOnce(&mut NamespaceState)) -> Result<(), OrderError> {
        let view = self.cluster.view();
        let record = NamespaceState::record(&view, namespace).map(Arc::as_ref);
        let mut state = record.map(NamespaceState::decode).transpose()?.unwrap_or_default();
        state.prune(&view, namespace, self.cluster.now());
        state.count_for(&self.config.directory);
        change(&mut state);
        self.cluster.write("the state of orders", state.write(namespace, record)).await
    }
}

struct Attempt<'a> {
    issuer: &'a Issuer,
    request: &'a OrderRequest,
    attempts: Attempts,
    /// The time at which it was counted against the namespace's limit.
    counted_at: Option<Seconds>,
    /// Whether the CA has created an order for it.
    has_ordered: bool,
}

impl Attempt<'_> {
    async fn save(&self, attempts: Attempts, also: impl FnOnce(&mut NamespaceState)) -> Result<(), OrderError> {
        let (namespace, secret) = &self.request.secret;
        let change = |state: &mut NamespaceState| {
            state.certificates.entry(secret.clone()).or_default().attempts = Some(attempts);
            also(state);
        };
        self.issuer.update_state(namespace, change).await
    }

    /// Returns the digest of the stored certificate.
    async fn run(&mut self) -> Result<String, OrderError> {
        let (mut rounds, mut has_reopened) = (0, false);
        loop {
            match Box::pin(self.advance()).await {
                Err(error) if error.is_problem("badNonce") && rounds < NONCE_ROUNDS_MAX => rounds += 1,
                Err(error) if error.is_problem("accountDoesNotExist") && !has_reopened => {
                    self.issuer.account.forget().await;
                    has_reopened = true;
                }
                result => return result,
            }
        }
    }

    async fn advance(&mut self) -> Result<String, OrderError> {
        let account = self.issuer.account.get(&self.issuer.cluster, &self.issuer.config).await?;
        let (mut order, key) = match self.resume(&account).await? {
            Some(resumed) => resumed,
            None => Box::pin(self.place(&account)).await?,
        };

        if order.state().status == OrderStatus::Pending {
            Box::pin(self.validate(&mut order)).await?;
        }
        if order.state().status == OrderStatus::Ready {
            let mut parameters = CertificateParams::new(Vec::from_iter(self.request.hosts.iter().cloned()))?;
            parameters.distinguished_name = DistinguishedName::new();
            let request = parameters.serialize_request(&key)?;
            order.finalize_csr(request.der()).await?;
        }
        if order.state().status == OrderStatus::Invalid {
            return Err(cause_of_invalid(&mut order).await);
        }
        let chain = order.poll_certificate(&POLLING).await?;
        self.store(&chain, &key).await
    }

    /// The order of an earlier attempt, if the CA still has it.
    async fn resume(&mut self, account: &Account) -> Result<Option<(Order, KeyPair)>, OrderError> {
        let now = self.issuer.cluster.now();
        let Some(open) = self.attempts.order.as_ref().filter(|open| now - open.created < ORDER_AGE_MAX) else {
            return Ok(None);
        };
        match account.order(open.url.clone()).await.map_err(OrderError::from) {
            Ok(order) => Ok(Some((order, KeyPair::from_pem(&open.key)?))),
            Err(error) if error.failure() == Failure::Rejection => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn place(&mut self, account: &Account) -> Result<(Order, KeyPair), OrderError> {
        // Recorded as a failure first, so that a leader that keeps crashing here still backs off.
        let now = self.issuer.cluster.now();
        self.attempts.order = None;
        let mut interrupted = self.attempts.clone();
        interrupted.fail(Failure::Outage, "the order was interrupted".to_owned(), 0, now);
        let count = (self.request.is_counted && self.counted_at.is_none()).then_some(now);
        self.save(interrupted, |state| state.orders.extend(count)).await?;
        self.counted_at = self.counted_at.or(count);

        let order = self.new_order(account).await?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        self.has_ordered = true;
        self.attempts.order = Some(OpenOrder { url: order.url().to_owned(), key: key.serialize_pem(), created: now });
        (self.attempts.last, self.attempts.next) = (now, now);
        self.save(self.attempts.clone(), |_| {}).await?;
        Ok((order, key))
    }

    async fn new_order(&self, account: &Account) -> Result<Order, OrderError> {
        let names: Vec<Identifier> = self.request.hosts.iter().cloned().map(Identifier::Dns).collect();
        let replaced = self.request.replaces.as_ref().map(|issued| &issued.certificate);
        let replaced = replaced.filter(|certificate| !certificate.names.is_disjoint(&self.request.hosts));
        if let Some(id) = replaced.and_then(|certificate| CertificateIdentifier::try_from(&certificate.der).ok()) {
            match account.new_order(&NewOrder::new(&names).replaces(id)).await.map_err(OrderError::from) {
                Err(error) if error.is_problem("badNonce") => return Err(error),
                // The CA may lack RFC 9773, or the certificate may be of another account or replaced already.
                Err(OrderError::Problem(_) | OrderError::Protocol(_)) => {}
                result => return result,
            }
        }
        Ok(account.new_order(&NewOrder::new(&names)).await?)
    }

    /// Has the CA validate the names, and waits for the result.
    async fn validate(&self, order: &mut Order) -> Result<(), OrderError> {
        let mut challenges = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let host = authorization.identifier().to_string();
                let challenge = authorization.challenge(ChallengeType::Http01);
                let challenge = challenge.ok_or_else(|| OrderError::NoChallenge(host.clone()))?;
                let key_authorization = challenge.key_authorization().as_str().to_owned();
                challenges.push(Challenge { host, token: challenge.token.clone(), key_authorization });
            }
        }
        if !challenges.is_empty() {
            self.issuer.challenges.publish(&self.issuer.cluster, &self.request.hosts, challenges).await?;
        }

        let refusal = start_challenges(order).await?;
        match order.poll_ready(&POLLING).await.map_err(OrderError::from) {
            Ok(_) => Ok(()),
            // The authorization of an invalid order has a better explanation than the order.
            Err(_) if order.state().status == OrderStatus::Invalid => Ok(()),
            Err(OrderError::Timeout) => Err(refusal.unwrap_or(OrderError::Timeout)),
            Err(error) => Err(error),
        }
    }

    async fn store(&self, chain: &str, key: &KeyPair) -> Result<String, OrderError> {
        let is_right = |certificate: Certificate| {
            certificate.names.is_superset(&self.request.hosts) && certificate.public_key == key.der_bytes()
        };
        if !Certificate::parse(chain.as_bytes()).is_some_and(is_right) {
            return Err(OrderError::WrongCertificate);
        }

        let (Issuer { cluster, config, .. }, (namespace, name)) = (self.issuer, &self.request.secret);
        let view = cluster.view();
        let current = view.find("", "secrets", namespace, name).map(Arc::as_ref);
        if matches!(Content::of(current), Content::Foreign) {
            return Err(OrderError::SecretTaken);
        }
        let (secret, digest) = tls_secret(chain, &key.serialize_pem(), &config.directory);
        cluster.write("the Secret", secret.write((namespace, name), "kubernetes.io/tls", current)).await?;
        Ok(digest)
    }
}

/// Tells the CA that the challenges are ready. It may refuse that for one that an earlier attempt has started, so a refusal
/// is returned as a value, and the state of the order decides.
async fn start_challenges(order: &mut Order) -> Result<Option<OrderError>, OrderError> {
    let (mut authorizations, mut refusal) = (order.authorizations(), None);
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let is_pending = authorization.status == AuthorizationStatus::Pending;
        let challenge = authorization.challenge(ChallengeType::Http01);
        if let Some(mut challenge) = challenge.filter(|it| is_pending && it.status == ChallengeStatus::Pending) {
            match challenge.set_ready().await.map_err(OrderError::from) {
                Err(error) if error.failure() == Failure::Rejection => refusal = Some(error),
                result => result?,
            }
        }
    }
    Ok(refusal)
}

async fn cause_of_invalid(order: &mut Order) -> OrderError {
    let problem = order.state().error.clone();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let authorization = match authorization.map_err(OrderError::from) {
            Ok(authorization) => authorization,
            Err(error) if error.is_problem("badNonce") => return error,
            Err(_) => break,
        };
        if let Some(cause) = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return OrderError::Validation { host: authorization.identifier().to_string(), cause: describe(cause) };
        }
    }
    OrderError::Invalid(problem)
}
