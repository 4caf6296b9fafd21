//! The first start of a Wasm image on a node, which includes its pull and its compilation.

use registry_client::image_builder::wasm_artifact;

use super::node::Node;
use super::{Build, turns};
use crate::common::pods::{Kind, State};
use crate::common::table::progress;
use crate::support::images::Images;
use crate::support::repository;

/// Number of pods that need a new image at the same time, and number of such turns.
const REPLICAS: usize = 8;
const TURNS: usize = 5;

pub(super) async fn measure(builds: &mut [Build], images: &Images) -> anyhow::Result<()> {
    progress("starting new Wasm images");
    let component = std::fs::read(repository("samples/fixtures/http-cases.wasm"))?;
    let mut nodes = Vec::new();
    for build in &*builds {
        nodes.push(Node::start(&build.binary, "").await?);
    }

    for (turn, at) in turns(TURNS, builds.len()) {
        // A custom section without a name gives the component a digest that the node has not compiled yet.
        let version = [&component[..], &[0, 2, 0, u8::try_from(turn)?]].concat();
        let name = format!("version-{turn}");
        let kind = Kind::wasm(&images.publish(&name, &wasm_artifact(&images.blobs, &version, None)?));

        let replicas: Vec<_> = (0..REPLICAS).map(|number| kind.pod(&format!("{name}-{number}"))).collect();
        let took = nodes[at].pods.create_all(&replicas, State::Running).await?;
        builds[at].figures.add_time(&format!("First start of a Wasm image with {REPLICAS} replicas"), took);
    }
    Ok(())
}
