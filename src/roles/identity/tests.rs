//! Tests of the identity of a node over several years.

use api::meta::Epoch;
use tokio::sync::watch;

use super::super::join::tests::{server, token};
use super::*;

#[tokio::test]
async fn an_identity_is_renewed_before_it_expires_or_if_it_lacks_something() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let (server_process, address) = server(dirs[0].path()).await;
    // A controller approves certificate requests.
    let leadership = watch::Sender::new(Some(Epoch(u64::MAX)));
    let manager = manager::run(
        std::sync::Arc::clone(&server_process.verbs),
        api_kinds::all(),
        leadership.subscribe(),
        Seam::real(),
        tokio::sync::watch::channel(manager::SchedulingPlugins::default()).1,
    );
    let manager = Seam::real().spawn("manager", manager);
    let data = dirs[1].path();
    let join_target =
        JoinTarget { addresses: vec![address], token: Some(token(&server_process, "abc123", None).await.to_string()) };
    let error_for = async |node: &str| format!("{:#}", Identity::load_or_join(data, node, None).await.unwrap_err());
    assert!(error_for("n1").await.contains("pass --join"));

    let first = Identity::load_or_join(data, "n1", Some(&join_target)).await.unwrap();
    let loaded = Identity::load_or_join(data, "n1", None).await.unwrap();
    assert!(loaded.client == first.client && loaded.serving == first.serving);
    assert!(error_for("n2").await.contains("belongs to node n1: pass --node-name n1"));

    let save_aged = |seconds: i64| Identity { since: first.since - seconds, ..first.clone() }.save(data).unwrap();
    save_aged(LIFE - RENEWED_BEFORE);
    let renewed = Identity::load_or_join(data, "n1", None).await.unwrap();
    assert!(renewed.client != first.client && renewed.serving != first.serving && renewed.since >= first.since);
    assert!(
        renewed.client == Identity::load_or_join(data, "n1", None).await.unwrap().client,
        "the renewed identity is saved"
    );

    let mut incomplete = renewed.clone();
    incomplete.about.users.clear();
    incomplete.save(data).unwrap();
    let completed = Identity::load_or_join(data, "n1", None).await.unwrap();
    assert_eq!(completed.credentials().user_authority, first.credentials().user_authority);
    assert!(completed.credentials().user_authority.contains("BEGIN CERTIFICATE"));

    save_aged(LIFE);
    assert!(error_for("n1").await.contains("pass --join"), "a node with expired certificates must join again");
    Identity::load_or_join(data, "n1", Some(&join_target)).await.unwrap();
    manager.abort();
    server_process.shutdown().await;
}

#[tokio::test]
async fn a_node_joins_again_with_a_token_of_another_cluster_and_never_trusts_it_without() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let leadership = watch::Sender::new(Some(Epoch(u64::MAX)));
    let mut clusters = Vec::new();
    for dir in &dirs[..2] {
        let (running, address) = server(dir.path()).await;
        let plugins = watch::channel(manager::SchedulingPlugins::default()).1;
        let verbs = std::sync::Arc::clone(&running.verbs);
        let manager = manager::run(verbs, api_kinds::all(), leadership.subscribe(), Seam::real(), plugins);
        let token = Some(token(&running, "abc123", None).await.to_string());
        clusters.push((
            JoinTarget { addresses: vec![address], token },
            running,
            Seam::real().spawn("manager", manager),
        ));
    }
    let (old, new, data) = (&clusters[0].0, &clusters[1].0, dirs[2].path());
    let first = Identity::load_or_join(data, "n1", Some(old)).await.unwrap();

    // Without a token, the new cluster is not trusted, and its address is not saved.
    let without_token = JoinTarget { token: None, ..new.clone() };
    let stranded = Identity::load_or_join(data, "n1", Some(&without_token)).await.unwrap();
    let error = stranded.wait_until_connected(data, &cli::progress::Progress::silent()).await.unwrap_err().to_string();
    for words in ["is not signed by the CA in", "identity.json", "--join and --token"] {
        assert!(error.contains(words), "{error}");
    }

    // A failed attempt keeps the identity.
    let wrong_address = JoinTarget { token: new.token.clone(), ..old.clone() };
    let error = format!("{:#}", Identity::load_or_join(data, "n1", Some(&wrong_address)).await.unwrap_err());
    assert!(error.contains("the token does not match the CA certificate in"), "{error}");
    let kept = Identity::load_or_join(data, "n1", None).await.unwrap();
    assert!(kept.client == first.client && kept.server == first.server);

    Identity::load_or_join(data, "n1", Some(new)).await.unwrap();
    let joined = Identity::load_or_join(data, "n1", None).await.unwrap();
    assert!(joined.about.servers != first.about.servers && joined.find_server(&new.addresses).await.is_some());

    // A control-plane node has data that joining again would abandon.
    let check = |target| super::super::join::check_member_token(dirs[0].path(), Some(target));
    check(old).unwrap();
    assert!(check(new).unwrap_err().to_string().contains("server-ca.crt"));

    for (_, running, manager) in clusters {
        manager.abort();
        running.shutdown().await;
    }
}
