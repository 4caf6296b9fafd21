//! The image of a service: the facts that its pods need, and copies for the nodes that cannot pull it.

use docker::error::{Error, Result};
use docker::orchestrator::{ImageResolver, ResolvedImage};
use std_ext::error_chain;

use super::Manager;
use crate::model::{ContainerSpec, ServiceSpec};
use crate::object::NODES;
use crate::record::{Definition, Identity, Node};

impl Manager<'_> {
    /// Looks up the image and the user of a specification. `earlier` is the definition that it replaces.
    pub(super) async fn define(
        &self,
        spec: ServiceSpec,
        earlier: Option<&Definition>,
        images: &ImageResolver,
        warnings: &mut Vec<String>,
    ) -> Result<Definition> {
        let (container, name) = (spec.container(), &spec.container().image);
        images.check_wasm_labels(&container.labels)?;

        // Scaling must not replace the tasks, even if the tag has moved to another image.
        let only_scales =
            |earlier: &&Definition| earlier.spec.task_template == spec.task_template && earlier.spec.mode != spec.mode;
        if let Some(earlier) = earlier.filter(only_scales) {
            return Ok(Definition { spec, ..earlier.clone() });
        }

        let image =
            match (images.resolve(name).await, earlier.filter(|earlier| earlier.spec.container().image == *name)) {
                (Ok(image), _) => image,
                (Err(error @ Error::Invalid(_)), _) => return Err(error),
                (Err(_), Some(earlier)) => earlier.image.clone(),
                // Other nodes may have the image, or be able to pull it.
                (Err(error), None) => {
                    warnings.push(format!(
                        "the health check and the ports of the image are unknown: {}",
                        error_chain(&error)
                    ));
                    ResolvedImage { reference: name.clone(), ..ResolvedImage::default() }
                }
            };
        let identity = identity(container, &image.reference, images, warnings).await?;

        if image.is_local {
            for node in self.nodes().await?.iter().filter(|node| node.name != self.config.node_name) {
                if let Err(error) = Box::pin(self.copy_image(name, &image, node, images)).await {
                    warnings.push(format!(
                        "tasks cannot start on {}, which lacks {name}: {}",
                        node.name,
                        error_chain(&error)
                    ));
                }
            }
        }
        Ok(Definition { spec, image, identity })
    }

    /// Copies a local image to a node, unless that has it.
    async fn copy_image(&self, name: &str, image: &ResolvedImage, node: &Node, images: &ImageResolver) -> Result<()> {
        if !node.is_ready() {
            return Err(Error::Unavailable("the node is down".to_owned()));
        }
        let store = format!("{}/{}/proxy/images", NODES.path(""), node.name);
        match self.client.get(&format!("{store}/details?name={}", image.reference)).await {
            Err(Error::NotFound(_)) => self.client.upload(&format!("{store}/archive"), images.export(name)?).await,
            found => found.map(drop),
        }
    }
}

/// Converts the user and the groups into the numbers that a pod needs. Only names require the files of the image.
async fn identity(
    spec: &ContainerSpec,
    image: &str,
    images: &ImageResolver,
    warnings: &mut Vec<String>,
) -> Result<Identity> {
    let numbers = match spec.user.split_once(':') {
        None if spec.user.is_empty() => Some((None, None)),
        None => spec.user.parse().ok().map(|user| (Some(user), None)),
        Some((user, group)) => user.parse().ok().zip(group.parse().ok()).map(|(user, group)| (Some(user), Some(group))),
    };
    let (user, group) = match numbers {
        Some(numbers) => numbers,
        None => Some(images.owner(image, &spec.user).await?).unzip(),
    };

    let mut supplemental_groups = Vec::new();
    for name in &spec.groups {
        let id = match name.parse() {
            Ok(id) => Ok(id),
            Err(_) => images.owner(image, &format!("0:{name}")).await.map(|(_, id)| id),
        };
        match id {
            Ok(id) => supplemental_groups.push(id),
            Err(error) => warnings.push(format!("tasks are not in the group {name}: {}", error_chain(&error))),
        }
    }
    Ok(Identity { user, group, supplemental_groups })
}
