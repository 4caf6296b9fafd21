//! The algorithms of ServiceAccount tokens.

use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};

use super::issuer::start;
use super::*;

#[tokio::test]
async fn tokens_stay_valid_when_the_algorithm_changes() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap();
    let mut tokens: Vec<String> = Vec::new();

    for algorithms in [json!(["ES256"]), json!(["RS256", "ES256"]), json!(["ES256"])] {
        let (running, store) = start(dir.path(), json!({"serviceAccountAlgorithms": algorithms})).await;
        let kubeconfig = running.admin_kubeconfig().unwrap();
        let (admin, anonymous) = (Client::of(&kubeconfig), Client::anonymous(&kubeconfig));
        admin.post(PODS, &pod("a")).await;
        let token = request_token(&admin, "default", json!({})).await;

        let discovery = admin.get("/.well-known/openid-configuration").await.1;
        let keys = admin.get("/openid/v1/jwks").await.1["keys"].take();
        let published: Value = keys.as_array().unwrap().iter().map(|key| key["alg"].clone()).collect();
        assert_eq!((&discovery["id_token_signing_alg_values_supported"], &published), (&algorithms, &algorithms));
        let header: Value = serde_json::from_slice(&bytes(token.split('.').next().unwrap())).unwrap();
        assert_eq!(header, json!({"alg": algorithms[0], "kid": keys[0]["kid"]}));
        if algorithms[0] == "RS256" {
            let [n, e] = ["n", "e"].map(|name| bytes(keys[0][name].as_str().unwrap()));
            let (text, signature) = token.rsplit_once('.').unwrap();
            RsaPublicKeyComponents { n, e }
                .verify(&RSA_PKCS1_2048_8192_SHA256, text.as_bytes(), &bytes(signature))
                .unwrap();
        }

        tokens.push(token);
        for token in &tokens {
            assert_eq!(code_with(&anonymous, token).await, 200, "{algorithms}: {token}");
        }
        running.shutdown().await;
        store.close().await.unwrap();
    }
}

#[test]
fn each_algorithm_is_listed_at_most_once() {
    for algorithms in [json!([]), json!(["RS256", "RS256"]), json!(["RS256", "ES256", "RS256"])] {
        let config =
            serde_json::from_value::<server::AuthenticationConfig>(json!({"serviceAccountAlgorithms": algorithms}));
        assert!(config.unwrap().validate().unwrap_err().to_string().starts_with("serviceAccountAlgorithms: "));
    }
}
