//! An authorization server of Docker's token authentication, which exchanges credentials for a registry's tokens.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{HeaderMap, StatusCode};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use super::debian_registry::{ISSUER, PASSWORD, SERVICE, USER};

/// Identity token, which is accepted in place of a password.
pub(crate) const IDENTITY: &str = "identity of the tester";
/// Validity of a token.
const LIFE: Duration = Duration::from_secs(300);

/// A running server, which stops with its runtime.
#[derive(Debug)]
pub(crate) struct TokenServer {
    pub(crate) realm: String,
    /// Certificate that a registry checks tokens with, in PEM.
    pub(crate) certificate: String,
    _tasks: tokio::runtime::Runtime,
}

/// Key that signs tokens, and its certificate in DER.
struct Signer {
    key: EcdsaKeyPair,
    certificate: Vec<u8>,
}

impl TokenServer {
    pub(crate) fn start() -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::new([ISSUER.to_owned()]).unwrap().self_signed(&pair).unwrap();
        let pkcs8 = pair.serialize_der();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8, &SystemRandom::new()).unwrap();
        let signer = Signer { key, certificate: certificate.der().to_vec() };
        let router = Router::new()
            .route("/token", get(exchange_password).post(exchange_identity))
            .with_state(std::sync::Arc::new(signer));
        let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = tasks.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let realm = format!("http://{}/token", listener.local_addr().unwrap());
        drop(tasks.spawn(async { axum::serve(listener, router).await }));
        Self { realm, certificate: certificate.pem(), _tasks: tasks }
    }
}

type SharedSigner = State<std::sync::Arc<Signer>>;
type Parameters = BTreeMap<String, String>;

async fn exchange_password(
    State(signer): SharedSigner,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
) -> Response {
    let expected = format!("Basic {}", STANDARD.encode(format!("{USER}:{PASSWORD}")));
    grant(&signer, &parameters, headers.get("authorization").is_some_and(|value| value == &expected))
}

async fn exchange_identity(State(signer): SharedSigner, body: String) -> Response {
    let form = format!("http://form/?{body}").parse::<http::Uri>().unwrap();
    let Query(parameters) = Query::<Parameters>::try_from_uri(&form).unwrap();
    let is_known = parameters.get("refresh_token").is_some_and(|token| token == IDENTITY);
    grant(&signer, &parameters, is_known && parameters.get("grant_type").is_some_and(|kind| kind == "refresh_token"))
}

/// Responds with a token for the requested scope, which must be to pull from one repository.
fn grant(signer: &Signer, parameters: &Parameters, is_known: bool) -> Response {
    if !is_known {
        return (StatusCode::UNAUTHORIZED, "wrong credentials").into_response();
    }
    assert_eq!(parameters["service"], SERVICE);
    let Some(name) = parameters["scope"].strip_prefix("repository:").and_then(|scope| scope.strip_suffix(":pull"))
    else {
        return (StatusCode::BAD_REQUEST, "the scope must be one repository with action pull").into_response();
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let claims = json!({
        "iss": ISSUER, "sub": USER, "aud": SERVICE, "jti": "1",
        "iat": now.as_secs(), "nbf": now.as_secs() - 10, "exp": (now + LIFE).as_secs(),
        "access": [{"type": "repository", "name": name, "actions": ["pull"]}],
    });
    axum::Json(json!({ "token": signer.sign(&claims), "expires_in": LIFE.as_secs() })).into_response()
}

impl Signer {
    /// Returns a JSON Web Token that contains the certificate (RFC 7515, `x5c`).
    fn sign(&self, claims: &Value) -> String {
        let head = json!({"typ": "JWT", "alg": "ES256", "x5c": [STANDARD.encode(&self.certificate)]});
        let text = [&head, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}
