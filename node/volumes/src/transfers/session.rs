//! Answers the requests of one connection.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use seam::blocking;
use std_ext::error_chain;
use volume_transfer::{
    CaptureReport, Connection, CopyRequest, CopyState, Reply, Request, Source, Staging, Time, TransferError, VolumeId,
    VolumeState,
};

use super::copies::{self, CopyRecord, CopyRecords};
use super::persistent::{self, VolumeFiles};
use super::users::{self, VolumeReference};
use super::{PodList, Result, SessionError, docker, docker_copies, freeze, lock_volumes};
use crate::context::Context;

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
    resources.lock()
}

struct Session<'a> {
    context: &'a Context,
    pods: &'a dyn PodList,
    resources: Arc<Mutex<Resources>>,
    /// The open volumes, in the same order.
    references: Vec<VolumeReference>,
    /// Guards of the copies that the client has staged.
    held: Vec<Box<dyn Send + Sync>>,
}

/// Serves a client until it disconnects, or until a request fails.
pub fn serve<'a>(context: &'a Context, pods: &'a dyn PodList, connection: Connection) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let resources = Arc::new(Mutex::new(Resources { connection, volumes: Vec::new() }));
        let mut session = Session { context, pods, resources, references: Vec::new(), held: Vec::new() };

        let error = loop {
            let Ok(request) = session.run(|resources| resources.connection.receive()).await else { break None };
            if let Err(error) = Box::pin(session.answer(request)).await {
                break Some(error_chain(&error));
            }
        };

        session.held.clear();
        // Unmounting blocks, and so does the wait for the client to read the error.
        let closed = session.run(|resources| {
            resources.volumes.clear();
            error.map_or(Ok(()), |message| resources.connection.fail(message))
        });
        if let Err(error) = closed.await {
            tracing::debug!(%error, "cannot report the failure of a volume transfer");
        }
    })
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
            Request::Receive(_, staging) => {
                let guard = copies::hold(context, &staging.id).await;
                self.stage(staging).await?;
                self.held.push(guard);
                Reply::Received(String::new())
            }
            Request::Discard(name) => {
                let _lock = lock_volumes(context, &[VolumeId::Persistent(name.clone())]).await?;
                persistent::discard(context, &name).await?;
                Reply::Done
            }
            Request::Copies(request) => Box::pin(self.answer_about_copies(request)).await?,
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

    async fn answer_about_copies(&self, request: CopyRequest) -> Result<Reply> {
        let (context, records) = (self.context, CopyRecords::of(self.context));
        let lock = async |name: &str| lock_volumes(context, &[VolumeId::Persistent(name.to_owned())]).await;
        match request {
            CopyRequest::List => return Ok(Reply::Copies(records.list_existing().await?)),
            CopyRequest::Inspect { volume, copy } => {
                let _lock = lock(&volume).await?;
                return Ok(Reply::Progress(persistent::progress(context, &volume, &copy).await?));
            }
            CopyRequest::InspectDocker(name) => return self.inspect_docker_volume(&name).await.map(Reply::State),
            CopyRequest::Activate { volume, copy } => {
                let _lock = lock(&volume).await?;
                return Ok(Reply::Received(persistent::activate(context, &volume, &copy).await?.to_string()));
            }
            CopyRequest::Retain(volume, retention) => {
                let _lock = lock(&volume).await?;
                persistent::retain(context, &volume, retention).await?;
            }
            CopyRequest::Install { volumes, retention } => {
                for (volume, _) in &volumes {
                    self.check_docker_volume_is_unused(&volume.name).await?;
                }
                docker_copies::install(context, volumes, retention).await?;
            }
            CopyRequest::DeleteStaged(volume) => records.delete_staged(&volume).await?,
            CopyRequest::DeleteReplaced(id) => records.delete_replaced(&id).await?,
        }
        Ok(Reply::Done)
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

        persistent::check_same_generation(self.context, &volumes).await?;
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

    /// Receives a spare copy. An incomplete one is deleted.
    async fn stage(&self, Staging { id, volume, is_restore }: Staging) -> Result<()> {
        let (context, records) = (self.context, CopyRecords::of(self.context));
        let _lock = lock_volumes(context, std::slice::from_ref(&volume)).await?;
        if records.find(&id).await?.is_some() {
            return Err(SessionError::Refused(format!("the copy {id} exists already")));
        }

        let path = match &volume {
            VolumeId::Persistent(name) => context.volume_root.0.join(format!("{name}_{id}.staged")),
            VolumeId::Docker(name) => {
                self.check_docker_volume_is_unused(name).await?;
                docker::store(context)?.stage(name).await?
            }
        };
        let record = CopyRecord::new(context, id.clone(), volume.clone(), &path, CopyState::Incomplete);
        records.save(&record).await?;

        let filled = async {
            let files = match &volume {
                VolumeId::Persistent(name) => {
                    let object = persistent::provisioned(context, name).await?;
                    persistent::create(context, &object, path.clone(), is_restore).await?.0
                }
                VolumeId::Docker(_) => VolumeFiles::plain(path.clone()),
            };
            self.receive(files).await?;
            records.save(&CopyRecord::new(context, id, volume.clone(), &path, CopyState::Staged)).await
        };
        let filled = filled.await;
        if filled.is_err()
            && let Err(error) = records.delete(&record).await
        {
            tracing::warn!(error = error_chain(&error), "cannot delete an incomplete copy of a volume; retrying later");
        }
        filled
    }

    async fn inspect_docker_volume(&self, name: &str) -> Result<VolumeState> {
        let Some((path, user)) = self.find_docker_volume(name).await? else { return Ok(VolumeState::default()) };
        let has_data = blocking(move || std::fs::read_dir(path).map(|mut entries| entries.next().is_some())).await?;
        Ok(VolumeState { exists: true, has_data, loss: None, is_in_use: user.is_some() })
    }

    async fn check_docker_volume_is_unused(&self, name: &str) -> Result<()> {
        match self.find_docker_volume(name).await? {
            Some((_, Some(user))) => Err(SessionError::Refused(format!("{user} uses the volume: stop it first"))),
            _ => Ok(()),
        }
    }

    /// Returns the directory of a volume, and one of its users. Unlike the engine, this also sees the pods of services.
    async fn find_docker_volume(&self, name: &str) -> Result<Option<(PathBuf, Option<String>)>> {
        // The engine reports a damaged volume when it is asked to replace it.
        let Ok(Some(path)) = docker::store(self.context)?.directory(name).await else { return Ok(None) };
        let reference = VolumeReference { path: path.clone(), claim: None, docker_name: Some(name.to_owned()) };
        let users = users::find(self.context, self.pods, &[reference]).await?;
        Ok(Some((path, users.into_iter().next().map(|user| user.owner))))
    }
}
