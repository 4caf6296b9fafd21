//! Answers the requests of one connection.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use file_io::file_tree::remove_tree;
use volume_transfer::{
    CaptureReport, Connection, Destination, DockerVolume, Reply, Request, Source, Time, TransferError, VolumeId,
};

use super::persistent::{self, VolumeFiles};
use super::users::{self, VolumeReference};
use super::{Result, SessionError, docker, freeze};
use crate::context::Context;
use crate::pods::Pods;
use crate::steps::blocking;

/// Maximum number of volumes that are captured together.
const OPEN_VOLUMES_MAX: usize = 1024;

/// The state that threads use in turn.
struct Resources {
    connection: Connection,
    /// Each source closes before its files are unmounted.
    volumes: Vec<(Source, VolumeFiles)>,
}

impl Resources {
    fn source(&mut self, position: usize) -> volume_transfer::Result<(&mut Source, &mut Connection)> {
        let (source, _) = self.volumes.get_mut(position).ok_or(TransferError::Protocol("the volume is not open"))?;
        Ok((source, &mut self.connection))
    }
}

fn lock(resources: &Mutex<Resources>) -> MutexGuard<'_, Resources> {
    resources.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Session<'a> {
    context: &'a Context,
    pods: &'a Pods,
    resources: Arc<Mutex<Resources>>,
    /// The open volumes, in the same order.
    references: Vec<VolumeReference>,
}

/// Serves a client until it disconnects, or until a request fails.
pub(crate) async fn serve(pods: &Pods, connection: Connection) {
    let resources = Arc::new(Mutex::new(Resources { connection, volumes: Vec::new() }));
    let mut session = Session { context: pods.context(), pods, resources, references: Vec::new() };

    let error = loop {
        let Ok(request) = session.run(|resources| resources.connection.receive()).await else { break None };
        if let Err(error) = Box::pin(session.answer(request)).await {
            break Some(error.describe());
        }
    };

    // Unmounting blocks, and so does the wait for the client to read the error.
    let closed = session.run(|resources| {
        resources.volumes.clear();
        error.map_or(Ok(()), |message| resources.connection.fail(message))
    });
    if let Err(error) = closed.await {
        tracing::debug!(%error, "cannot report the failure of a volume transfer");
    }
}

impl Session<'_> {
    /// Runs blocking work with the connection and the open volumes.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Resources) -> volume_transfer::Result<T> + Send + 'static,
    ) -> Result<T> {
        let resources = Arc::clone(&self.resources);
        Ok(blocking(move || work(&mut lock(&resources))).await?)
    }

    async fn answer(&mut self, request: Request) -> Result<()> {
        let context = self.context;
        let reply = match request {
            Request::ListDockerVolumes => Reply::DockerVolumes(docker::store(context)?.list().await?),
            Request::Inspect(name) => self.inspect(&name).await?,
            Request::Open(volumes) => self.open(volumes).await?,
            Request::Capture => Reply::Captured(self.capture().await?),
            Request::Receive(Destination::Persistent { name, path }) => {
                persistent::exclusively(context, &name, self.receive_persistent(&name, &path)).await?
            }
            Request::Receive(Destination::Docker { volume, overwrite }) => {
                self.receive_docker(&volume, overwrite).await?
            }
            Request::Discard(name) => {
                persistent::exclusively(context, &name, persistent::discard(context, &name)).await?;
                Reply::Done
            }
            Request::Scan(volume) => return self.scan(volume).await,
            Request::List(volume) => {
                return self.with_source(volume, |source, connection| source.send_listing(connection)).await;
            }
            Request::Read(volume, files) => {
                return self.with_source(volume, move |source, connection| source.send_files(&files, connection)).await;
            }
        };
        self.run(move |resources| resources.connection.send(&reply)).await
    }

    async fn with_source(
        &self,
        position: usize,
        work: impl FnOnce(&mut Source, &mut Connection) -> volume_transfer::Result<()> + Send + 'static,
    ) -> Result<()> {
        self.run(move |resources| resources.source(position).and_then(|(source, connection)| work(source, connection)))
            .await
    }

    async fn inspect(&self, name: &str) -> Result<Reply> {
        let (backing, reference) = persistent::find(self.context, name).await?;
        let mut state = persistent::inspect(self.context, &backing).await?;
        state.is_in_use = !users::find(self.context, self.pods, &[reference]).await?.is_empty();
        Ok(Reply::State(state))
    }

    async fn open(&mut self, volumes: Vec<VolumeId>) -> Result<Reply> {
        if self.references.len() + volumes.len() > OPEN_VOLUMES_MAX {
            return Err(SessionError::Refused(format!("more than {OPEN_VOLUMES_MAX} volumes share their users")));
        }

        for volume in volumes {
            let (files, reference) = match volume {
                VolumeId::Persistent(name) => {
                    let (backing, reference) = persistent::find(self.context, &name).await?;
                    (persistent::open(self.context, backing).await?, reference)
                }
                VolumeId::Docker(name) => {
                    let path = docker::store(self.context)?.directory(&name).await?;
                    let path = path.ok_or_else(|| SessionError::Refused(format!("volume {name} has been removed")))?;
                    (VolumeFiles::plain(path.clone()), VolumeReference { path, claim: None, docker_name: Some(name) })
                }
            };

            let spool_directory: PathBuf = reference.path.parent().unwrap_or(&reference.path).to_owned();
            self.references.push(reference);
            self.run(move |resources| {
                resources.volumes.push((Source::open(&files.path, &spool_directory)?, files));
                Ok(())
            })
            .await?;
        }
        Ok(Reply::Done)
    }

    async fn scan(&self, position: usize) -> Result<()> {
        let now = Time { seconds: self.context.seam.now().as_second(), nanoseconds: 0 };
        self.with_source(position, move |source, connection| {
            source.scan(now).and_then(|()| source.send_listing(connection))
        })
        .await
    }

    async fn capture(&self) -> Result<CaptureReport> {
        let resources = Arc::clone(&self.resources);
        let capture_all = move |writers, is_cancelled: &_| {
            let resources = lock(&resources);
            let captures = resources.volumes.iter().map(|(source, _)| source.capture(writers, is_cancelled));
            captures.collect::<volume_transfer::Result<Vec<_>>>()
        };
        let (captures, frozen) =
            freeze::with_users_stopped(self.context, self.pods, &self.references, capture_all).await?;

        let has_changes = self.run(move |resources| {
            Ok(resources.volumes.iter_mut().zip(captures).map(|((source, _), capture)| source.adopt(capture)).collect())
        });
        let frozen_ms = frozen.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        Ok(CaptureReport { has_changes: has_changes.await?, frozen_ms })
    }

    async fn receive(&self, files: VolumeFiles) -> Result<()> {
        self.run(move |resources| {
            let files = files;
            resources.connection.send(&Reply::Done)?;
            volume_transfer::receive(&mut resources.connection, &files.path)
        })
        .await
    }

    /// After a failure, the command deletes the directory as an obsolete copy.
    async fn receive_persistent(&self, name: &str, path: &str) -> Result<Reply> {
        let (files, record) = persistent::create(self.context, name, path).await?;
        self.receive(files).await?;
        Ok(Reply::Received(record.to_string()))
    }

    async fn receive_docker(&self, volume: &DockerVolume, overwrite: bool) -> Result<Reply> {
        let store = docker::store(self.context)?;
        self.check_docker_volume_is_unused(&volume.name).await?;
        let staged = store.stage(&volume.name, overwrite).await?;

        let installed = async {
            self.receive(VolumeFiles::plain(staged.clone())).await?;
            self.check_docker_volume_is_unused(&volume.name).await?;
            Ok::<_, SessionError>(store.install(volume, &staged, overwrite).await?)
        };
        let installed = installed.await;

        // The directory now has either the former files, or an incomplete copy.
        let removed = blocking(move || remove_tree(staged)).await;
        installed.and(removed.map_err(Into::into)).map(|()| Reply::Received(String::new()))
    }

    /// Unlike the engine, this also sees the pods of services.
    async fn check_docker_volume_is_unused(&self, name: &str) -> Result<()> {
        // The engine reports a damaged volume when it is asked to replace it.
        let Ok(Some(path)) = docker::store(self.context)?.directory(name).await else { return Ok(()) };
        let reference = VolumeReference { path, claim: None, docker_name: Some(name.to_owned()) };

        match users::find(self.context, self.pods, &[reference]).await?.first() {
            Some(user) => Err(SessionError::Refused(format!("{} uses the volume: stop it first", user.owner))),
            None => Ok(()),
        }
    }
}
