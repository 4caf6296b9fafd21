//! Unmodified clients against the real binary: runs the transcripts in `tests/clients`. What all commands of kubectl rest
//! on is tried with every version of it, and the rest with the oldest and the newest.

mod controller;
mod expectation;
mod expired;
mod play;
mod fixture;
mod transcript;

use fixture::Fixture;
use play::{Client, HELMS, KUBECTLS, OLDEST_AND_NEWEST, PYTHON};
pub(crate) use play::{Playground, SCENARIO_KUBECTL, play_on};

/// Plays a transcript on the cluster that all of them share.
#[track_caller]
fn play(name: &str, clients: &[Client]) {
    let fixture = Fixture::shared();
    let variables = vec![("IMAGE", fixture.image.clone()), ("WEB", fixture.web.clone())];
    let playground =
        Playground { kubectl: fixture.cluster.kubectl(), homes: fixture.cluster.folder().into(), variables };
    play_on(&playground, "clients", name, clients);
}

/// Defines a test for each transcript.
macro_rules! transcripts {
    ($clients:expr; $($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                play(stringify!($name), $clients);
            }
        )*
    };
}

transcripts! { &KUBECTLS; discovery get watch create create_more apply server_side change rollout delete describe }
transcripts! { &OLDEST_AND_NEWEST; kinds older kustomize node explain component_status drain autoscale certificates print }
transcripts! { &OLDEST_AND_NEWEST; debug tools wait events mistakes generators change_more rollout_more apply_more top ranges }
transcripts! { &OLDEST_AND_NEWEST; sessions ports namespace_rules jobs access rollout_sets }
transcripts! { &HELMS; helm charts hooks }
transcripts! { &PYTHON; python }
