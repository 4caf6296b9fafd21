//! Secrets and configs, which differ only in the resource that stores them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use docker::error::{Error, Result};
use docker::model::decode;
use docker::orchestrator::{SwarmKind, Update};
use serde_json::{Value, json};

use super::{Manager, check_version, not_found, selector};
use crate::model::{DataSpec, ServiceSpec};
use crate::names::{self, CONTENT, KIND, RECORD};
use crate::object::{self, CONFIG_MAPS, Resource, SECRETS};
use crate::record::DataFile;

fn resource(kind: SwarmKind) -> Resource {
    if kind == SwarmKind::Secret { SECRETS } else { CONFIG_MAPS }
}

impl Manager<'_> {
    pub(super) async fn data_files(&self, kind: SwarmKind) -> Result<Vec<DataFile>> {
        self.client.list(resource(kind), &selector(kind)).await?.into_iter().map(DataFile::read).collect()
    }

    async fn data_file(&self, kind: SwarmKind, id: &str) -> Result<DataFile> {
        self.data_files(kind).await?.into_iter().find(|file| file.id == id).ok_or_else(|| not_found(kind, id))
    }

    pub(super) async fn create_data_file(&self, kind: SwarmKind, mut spec: DataSpec) -> Result<String> {
        names::check(&spec.name)?;
        if let Some(driver) = spec.driver.as_ref().filter(|driver| !driver.name.is_empty()) {
            return Err(Error::unsupported(format!("the secret driver {}", driver.name)));
        }
        let (field, content) = take_content(kind, &mut spec)?;

        let object = resource(kind).object(json!({
            "metadata": {
                "name": names::unique(&spec.name),
                "labels": {KIND: kind.to_string()},
                "annotations": {RECORD: json!(spec).to_string()},
            },
            "immutable": true,
            field: {CONTENT: content},
        }));
        match self.client.create(&object).await {
            Err(Error::Conflict(_)) => Err(Error::Conflict(format!("{kind} {} already exists", spec.name))),
            created => Ok(names::id_of(&created?)),
        }
    }

    /// Changes the labels. A stack sends the content again with each deployment, and it must be the same.
    pub(super) async fn update_data_file(&self, kind: SwarmKind, id: &str, update: Update) -> Result<()> {
        let mut spec: DataSpec = decode(update.spec)?;
        let _changes = self.changes.lock().await;
        let file = self.data_file(kind, id).await?;
        check_version(update.version, object::version(&file.object))?;

        let content = if spec.data.is_empty() { None } else { Some(take_content(kind, &mut spec)?) };
        if spec.name != file.spec.name || content.is_some_and(|(field, content)| file.object[field][CONTENT] != content)
        {
            return Err(Error::Invalid(format!(
                "only updates to Labels are allowed: give the changed {kind} another name"
            )));
        }

        let record = json!(DataSpec { labels: spec.labels, ..file.spec.clone() }).to_string();
        self.client
            .patch(resource(kind), file.object_name(), &json!({"metadata": {"annotations": {RECORD: record}}}))
            .await
    }

    pub(super) async fn remove_data_file(&self, kind: SwarmKind, id: &str) -> Result<()> {
        let _changes = self.changes.lock().await;
        let (file, services) = futures::try_join!(self.data_file(kind, id), self.services())?;

        match services.iter().find(|service| refers_to(service.spec(), id)) {
            Some(user) => Err(Error::Invalid(format!(
                "{kind} '{}' is in use by the service {}",
                file.spec.name,
                user.spec().name
            ))),
            None => self.client.delete(resource(kind), file.object_name()).await,
        }
    }
}

fn refers_to(service: &ServiceSpec, id: &str) -> bool {
    let container = service.container();
    container.secrets.iter().any(|secret| secret.secret_id == id)
        || container.configs.iter().any(|config| config.config_id == id)
}

/// Takes the content out of a specification, whose rest is no secret. Returns its field in the object, and its value.
fn take_content(kind: SwarmKind, spec: &mut DataSpec) -> Result<(&'static str, Value)> {
    let encoded = std::mem::take(&mut spec.data);
    let bytes = STANDARD.decode(&encoded).ok().filter(|bytes| !bytes.is_empty());
    let bytes =
        bytes.ok_or_else(|| Error::Invalid(format!("the data of a {kind} must be at least one byte in Base64")))?;

    Ok(match (kind, String::from_utf8(bytes)) {
        (SwarmKind::Secret, _) => ("data", encoded.into()),
        (_, Ok(text)) => ("data", text.into()),
        (_, Err(_)) => ("binaryData", encoded.into()),
    })
}
