//! Authentication of the callers of HTTP filters.

use crate::docker;

#[test]
fn a_filter_serves_only_the_proxy_and_pods_cannot_read_its_key() {
    docker::run(&mut docker::start(|_| String::new()), ". $SCENARIOS/../plugins/filter_callers.sh", &[]);
}
