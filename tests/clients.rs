//! Unmodified clients against the real binary: runs the transcripts in `tests/clients`. What all commands of kubectl rest
//! on is tried with every version of it, and the rest with the oldest and the newest. Some of these are in [`extended`].

mod controller;
mod expectation;
mod expired;
mod play;
mod fixture;
mod transcript;

use fixture::Fixture;
use play::{Client, INTERMEDIATE, NEWEST, NEWEST_HELM, OLDEST, OLDEST_HELM, PYTHON};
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

/// Defines the tests of the transcripts, besides `discovery`, that every version of kubectl plays.
macro_rules! basic_transcripts {
    ($clients:expr) => {
        transcripts! { $clients; get watch create create_more apply server_side change rollout delete describe }
    };
}

/// Defines the tests of the other transcripts of kubectl.
macro_rules! further_transcripts {
    ($clients:expr) => {
        transcripts! { $clients; kinds older kustomize node component_status autoscale print wait events mistakes }
        transcripts! { $clients; generators change_more rollout_more apply_more top ranges jobs rollout_sets }
    };
}

/// Defines the tests of the transcripts about permissions, eviction, streams and proxies.
macro_rules! access_transcripts {
    ($clients:expr) => {
        transcripts! { $clients; access namespace_rules certificates drain sessions ports debug tools }
    };
}

// The oldest kubectl reads older forms of discovery and OpenAPI than the newest.
transcripts! { &[OLDEST, NEWEST]; discovery explain }
basic_transcripts!(&[NEWEST]);
access_transcripts!(&[NEWEST]);
transcripts! { &[NEWEST_HELM]; helm charts hooks }
transcripts! { &PYTHON; python }

/// The remaining transcripts and versions, which `cargo xtask test-extended` runs.
mod extended {
    use super::{INTERMEDIATE, NEWEST, OLDEST, OLDEST_HELM, play};

    transcripts! { &INTERMEDIATE; discovery }
    basic_transcripts!(&[[OLDEST].as_slice(), &INTERMEDIATE].concat());
    access_transcripts!(&[OLDEST]);
    further_transcripts!(&[OLDEST, NEWEST]);
    transcripts! { &[OLDEST_HELM]; helm charts hooks }
}
