//! Spin's manifests and locked applications, with their routes, templates and outbound grants.

use spin::manifest::Manifest;
use spin::{Application, CronSchedule, LockedApp, OutboundHosts, Router, Variables};

/// A node reads the application of a manifest from its artifact as it was written.
pub(crate) fn manifest(data: &[u8]) {
    let Some(manifest) = std::str::from_utf8(data).ok().and_then(|text| Manifest::parse(text).ok()) else { return };
    for component in manifest.components.values() {
        drop(manifest.composition(component));
    }
    let locked = manifest.lock();
    let Ok(application) = Application::new(&locked) else { return };

    let read = LockedApp::parse(&serde_json::to_vec(&locked).unwrap()).unwrap();
    assert_eq!(Application::new(&read).unwrap(), application);
    check(&application);
}

pub(crate) fn locked(data: &[u8]) {
    let Ok(mut locked) = LockedApp::parse(data) else { return };
    let composed = locked.compose(|_, source, _| Ok::<_, spin::Error>(source.to_owned()));
    if let Ok(application) = composed.and_then(|()| Application::new(&locked)) {
        check(&application);
    }
}

/// The body of a WAGI response begins after a line of the output.
pub(crate) fn wagi_output(data: &[u8]) {
    if let Ok(head) = spin::wagi::ResponseHead::parse(data) {
        assert!(data[..head.length].ends_with(b"\n"));
    }
}

/// A valid application survives being stored, each of its routes and scheduled times matches itself, and its templates expand.
fn check(application: &Application) {
    let stored = serde_json::to_vec(application).unwrap();
    assert_eq!(serde_json::from_slice::<Application>(&stored).unwrap(), *application);

    let router = Router::new(&application.http).unwrap();
    for route in application.http.iter().filter_map(|trigger| trigger.route.as_deref()) {
        assert!(router.route(route).is_some(), "{route:?}");
    }

    for trigger in &application.cron {
        let schedule = CronSchedule::parse(&trigger.cron_expression).unwrap();
        assert!(schedule.next_after(0).is_none_or(|next| next > 0 && schedule.next_after(next - 1) == Some(next)));
    }

    let variables = Variables::resolve(&application.variables, |_| Some("x".to_owned())).unwrap();
    for component in &application.components {
        assert!(component.config.values().all(|template| variables.expand(template).is_ok()));
        let Ok(hosts) = OutboundHosts::parse(&component.outbound_hosts, &variables) else { continue };
        assert!(!hosts.allows("http", "a.spin.internal", 80) || hosts.allows_internal_requests());
        assert!(!hosts.allows("tcp", "10.0.0.1", 5) || hosts.allows_sockets());
    }
}
