//! Flags, variables and files that are accepted or refused.

use super::*;

fn flags(config: Option<PathBuf>) -> Up {
    Up { node_name: Some("n".into()), config, ..Up::default() }
}

#[test]
fn flags_win_over_the_file_which_wins_over_defaults() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    std::fs::write(&file, "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\ndataDir: /a\nlisten: 127.0.0.1:1\n")
        .unwrap();
    let mut flags = flags(Some(file));
    flags.data_dir = Some("/b".into());
    let settings = resolve(&flags, Privileges::Root).unwrap();
    assert_eq!(settings.data_dir, Path::new("/b"));
    assert_eq!(settings.listen, "127.0.0.1:1".parse().unwrap());
}

#[test]
fn an_invalid_node_setting_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    let text = "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\nnode: {maxPods: 0}\n";
    std::fs::write(&file, text).unwrap();
    let error = format!("{:#}", resolve(&flags(Some(file)), Privileges::Root).unwrap_err());
    assert_eq!(error, "node: maxPods: the node must allow at least one pod: use a number greater than 0");
}

#[test]
fn an_error_names_the_setting_and_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    let check = |settings: &str, expected: &str| {
        let text = format!("apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n{settings}\n");
        std::fs::write(&file, text).unwrap();
        let error = format!("{:#}", resolve(&flags(Some(file.clone())), Privileges::Root).unwrap_err());
        assert!(error.contains(expected), "{error}");
    };
    check(
        "node: {imageGCHighThresholdPercent: 101}",
        "node: imageGCHighThresholdPercent: 101 is not a valid percentage",
    );
    check("node: {imageGCHighThresholdPercent: -3}", "node.imageGCHighThresholdPercent: invalid value");
    check("node: {imageGCHighTreshold: 1}", "unknown field `imageGCHighTreshold`");
    check("encryption: {keyFile: missing}", "encryption: keyFile: cannot read missing");
    check("acme:", "acme: read the terms of service of the CA at https://acme-v02.api.letsencrypt.org/");
    check("acme: {acceptTermsOfService: true, directory: 'http://ca'}", "acme: directory: ");
    check("acme: {acceptTermsOfService: true, email: 'a@b, c@d'}", "is not one email address");
    check("acme: {acceptTermsOfService: true, caFile: /dev/null}", "acme: caFile: /dev/null has no certificate");
    check("audit: {policyFile: missing}", "audit: policyFile: cannot read missing");
    let policy = dir.path().join("policy.yaml");
    std::fs::write(&policy, "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: All\n").unwrap();
    let expected = format!("audit: policyFile: {}: line 4: ", policy.display());
    check(&format!("audit: {{policyFile: {}}}", policy.display()), &expected);
    check(
        &format!("encryption: {{keyFile: {}}}", file.display()),
        "line 1 is not a valid key: expected 32 bytes in base64",
    );
    check("docker: {group: root}", "also set socket");
    check("docker: {tcp: {listen: '0.0.0.0:2375'}}", "missing field `certificate`");
    check("registries: {docker.io: {mirrors: [m.example.com]}}", "use a value such as https://mirror.example.com");
    check("ingress: {httpPort: 443}", "ingress: httpPort and httpsPort are both 443: use different ports");
    check("logging: {maxSize: big}", "logging: maxSize: \"big\" is not a valid size");
    check("ingress: {httpPort: 0}", "expected a nonzero u16");
    check("ingress: {trustedProxies: [cdn.example]}", "\"cdn.example\" is not an IP address or a CIDR");
    check("ingress: {proxyProtocolSources: [10.0.0.0/33]}", "ingress.proxyProtocolSources");
    check("runtime: {endpoint: /run/x.sock}", "use a value such as unix:///run/containerd/containerd.sock");
    let key = dir.path().join("cosign.pub");
    std::fs::write(&key, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().public_key_pem())
        .unwrap();
    let signatures = format!("signatures: {{images: {{'*': {{keyFiles: [{}]}}}}}}", key.display());
    check(&format!("{signatures}\nruntime: {{endpoint: 'unix:///run/x.sock'}}"), "cannot be enforced with `runtime`");
    check("signatures: {image: {}}", "unknown field `image`");
    check("authentication: {anonymus: {}}", "unknown field `anonymus`");
    let issuer = "issuer: {url: http://a, audiences: [b]}, claimMappings: {username: {claim: sub, prefix: x}}";
    check(
        &format!("authentication: {{jwt: [{{{issuer}}}]}}"),
        "authentication.jwt[0].issuer.url: the URL must begin with https://",
    );
    check("registries: {r.example.com: {caFile: missing.pem}}", "registries[r.example.com]: caFile: cannot read");
    check("registriesFile: missing.yaml", "registriesFile: missing.yaml");
}

#[test]
fn a_file_has_the_yaml_of_kubernetes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    let text = "\u{feff}apiVersion: bireme.dev/v1alpha1\r\nkind: UpConfiguration\r\ncheckWasmImports: no\r\nwatchHistoryEvents: 1_000\r\n";
    std::fs::write(&file, text).unwrap();
    let settings = resolve(&flags(Some(file)), Privileges::Root).unwrap();
    assert!(!settings.check_wasm_imports);
    assert_eq!(settings.watch_history_events, NonZeroU64::new(1000));
}

#[test]
fn a_sysctl_of_the_whole_node_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    let text = "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\nallowedUnsafeSysctls: [vm.swappiness]\n";
    std::fs::write(&file, text).unwrap();
    let error = format!("{:#}", resolve(&flags(Some(file)), Privileges::Root).unwrap_err());
    assert!(error.contains("\"vm.swappiness\" is not known to be namespaced"), "{error}");
}

#[test]
fn an_unknown_key_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("up.yaml");
    std::fs::write(&file, "apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\ndatadir: /a\n").unwrap();
    let error = format!("{:#}", resolve(&flags(Some(file)), Privileges::Root).unwrap_err());
    assert!(error.contains("datadir"), "{error}");
}
