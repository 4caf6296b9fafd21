//! The setting `denyServiceExternalIPs`.

use crate::support::control_plane::{ControlPlane, Member};

fn service(name: &str, addresses: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{ports: [{{port: 80}}], externalIPs: [{addresses}]}}"
    )
}

#[test]
fn services_can_keep_and_drop_external_ips_but_not_add_any() {
    let apply = |member: &Member, name: &str, addresses: &str| {
        member.kubectl().run_with(&["apply", "--server-side", "--validate=false", "-f", "-"], &service(name, addresses))
    };
    let mut control_plane = ControlPlane::single();
    let mut member = control_plane.members.remove(0);
    apply(&member, "old", "192.0.2.1, 192.0.2.2").ok();

    member.stop();
    let mut member = member.with_settings("denyServiceExternalIPs: true");
    member.start(&[]);

    apply(&member, "old", "192.0.2.2").ok();
    for name in ["old", "new"] {
        let refusal = apply(&member, name, "192.0.2.1").expect_failure(1);
        assert!(refusal.contains("Use of external IPs is denied by admission control"), "{refusal}");
    }
    apply(&member, "new", "").ok();
}
