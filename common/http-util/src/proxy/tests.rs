//! `NO_PROXY` in all its forms, with the answers of Go.

use super::*;

/// `NO_PROXY`, a URL, and whether Go's `httpproxy` sends its requests directly.
const ANSWERS_OF_GO: [(&str, &str, bool); 70] = [
    ("", "https://registry.example", false),
    ("", "http://registry.example", false),
    ("", "https://localhost:5000", true),
    ("", "https://127.0.0.1:5000", true),
    ("", "https://127.9.8.7", true),
    ("", "https://[::1]:5000", true),
    ("", "https://[::ffff:127.0.0.1]", true),
    ("", "https://sub.localhost", false),
    ("*", "https://registry.example", true),
    ("a.example,*", "https://registry.example", true),
    ("registry.example", "https://registry.example", true),
    ("registry.example", "https://registry.example:5000", true),
    ("registry.example", "https://eu.registry.example", true),
    ("registry.example", "https://myregistry.example", false),
    ("registry.example", "https://registry.example.org", false),
    ("REGISTRY.Example", "https://registry.example", true),
    ("registry.example", "https://REGISTRY.EXAMPLE", true),
    (".registry.example", "https://registry.example", false),
    (".registry.example", "https://eu.registry.example", true),
    ("*.registry.example", "https://registry.example", false),
    ("*.registry.example", "https://a.eu.registry.example", true),
    ("*registry.example", "https://myregistry.example", false),
    ("reg*.example", "https://registry.example", false),
    ("example", "https://registry.example", true),
    ("registry.example:443", "https://registry.example", true),
    ("registry.example:80", "http://registry.example", true),
    ("registry.example:443", "http://registry.example", false),
    ("registry.example:5000", "https://registry.example:5000", true),
    ("registry.example:5000", "https://registry.example", false),
    ("registry.example:5000", "https://eu.registry.example:5000", true),
    (".registry.example:5000", "https://eu.registry.example:5000", true),
    ("*.registry.example:5000", "https://eu.registry.example:5001", false),
    ("10.1.2.3", "https://10.1.2.3", true),
    ("10.1.2.3", "https://10.1.2.30", false),
    ("10.1.2.3:5000", "https://10.1.2.3:5000", true),
    ("10.1.2.3:5000", "https://10.1.2.3", false),
    ("10.0.0.0/8", "https://10.1.2.3:5000", true),
    ("10.9.9.9/8", "https://10.1.2.3", true),
    ("10.0.0.0/8", "https://11.1.2.3", false),
    ("10.0.0.0/33", "https://10.1.2.3", false),
    ("10.0.0.0/8:443", "https://10.1.2.3", false),
    ("10.0.0", "https://10.0.0.1", false),
    ("10.", "https://10.0.0.1", false),
    (".1.2.3", "https://10.1.2.3", false),
    ("0.0.0.0/0", "https://10.1.2.3", true),
    ("0.0.0.0/0", "https://[fd00::1]", false),
    ("0.0.0.0/0", "https://registry.example", false),
    ("10.1.2.3", "https://[::ffff:10.1.2.3]", true),
    ("::ffff:10.1.2.3", "https://10.1.2.3", true),
    ("10.0.0.0/8", "https://[::ffff:10.1.2.3]", true),
    ("fd00::1", "https://[fd00::1]", true),
    ("fd00:0:0::1", "https://[fd00::1]:5000", true),
    ("[fd00::1]:5000", "https://[fd00::1]:5000", true),
    ("[fd00::1]:5000", "https://[fd00::1]", false),
    ("fd00::/8", "https://[fd12::1]", true),
    ("fd00::/8", "https://[fe80::1]", false),
    ("[fd00::]/8", "https://[fd12::1]", false),
    (" other.example , registry.example ", "https://registry.example", true),
    ("other.example;registry.example", "https://registry.example", false),
    (",,registry.example,", "https://registry.example", true),
    (":443,.,registry.example", "https://registry.example", true),
    (".", "https://registry.example", false),
    (":443", "https://registry.example", false),
    ("https://registry.example", "https://registry.example", false),
    ("registry.example/v2", "https://registry.example", false),
    ("münchen.example", "https://xn--mnchen-3ya.example", true),
    (".münchen.example", "https://eu.xn--mnchen-3ya.example", true),
    ("MÜNCHEN.example", "https://xn--mnchen-3ya.example", true),
    ("localhost", "https://registry.example", false),
    ("registry.example:http", "http://registry.example", false),
];

fn settings(variables: &[(&str, &str)]) -> ProxySettings {
    ProxySettings::new(|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
}

fn is_direct(no_proxy: &str, target: &str) -> bool {
    let settings = settings(&[("ALL_PROXY", "proxy.example:3128"), ("NO_PROXY", no_proxy)]);
    settings.proxy_for(&target.parse().unwrap()).is_none()
}

#[test]
fn exceptions_are_those_of_go() {
    for (no_proxy, target, expected) in ANSWERS_OF_GO {
        assert_eq!(is_direct(no_proxy, target), expected, "NO_PROXY={no_proxy:?} and {target}");
    }
}

#[test]
fn exceptions_may_have_forms_that_only_curl_knows() {
    for (no_proxy, target) in [
        ("other.example registry.example", "https://registry.example"),
        ("registry.example.", "https://registry.example"),
        ("registry.example", "https://registry.example."),
        ("[fd00::1]", "https://[fd00::1]"),
        ("", "https://LOCALHOST"),
    ] {
        assert!(is_direct(no_proxy, target), "NO_PROXY={no_proxy:?} and {target}");
    }
}

#[test]
fn the_variable_of_the_scheme_wins_then_capitals() {
    let proxy = |variables: &[(&str, &str)], target: &str| {
        settings(variables).proxy_for(&target.parse().unwrap()).map(ToString::to_string).unwrap_or_default()
    };
    let (plain, tls) = ("http://registry.example", "https://registry.example");
    let all = [("HTTP_PROXY", "a:1"), ("http_proxy", "b:1"), ("https_proxy", "c:1"), ("ALL_PROXY", "d:1")];
    assert_eq!((proxy(&all, plain), proxy(&all, tls)), ("http://a:1/".into(), "http://c:1/".into()));
    let rest = [("HTTP_PROXY", ""), ("http_proxy", "https://b:1"), ("all_proxy", "socks5://u:p@d:1")];
    assert_eq!((proxy(&rest, plain), proxy(&rest, tls)), ("https://b:1/".into(), "socks5://u:p@d:1/".into()));
    for nothing in [&[][..], &[("HTTPS_PROXY", "ftp://a")], &[("HTTPS_PROXY", "a b")], &[("HTTP_PROXY", "a:1")]] {
        assert_eq!(proxy(nothing, tls), "", "{nothing:?}");
    }
    assert_eq!(proxy(&[("HTTP_PROXY", "a:1"), ("REQUEST_METHOD", "GET")], plain), "", "set by a request");
}

#[test]
fn passwords_are_not_printed() {
    let settings = settings(&[("HTTPS_PROXY", "http://me:secret@proxy.example"), ("NO_PROXY", "a.example")]);
    assert!(!format!("{settings:?}").contains("secret"));
}
