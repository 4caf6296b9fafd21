//! The client's side of the protocol.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use crate::protocol::SPARE_COPY;
use crate::walk::ENTRIES_MAX;
use crate::{
    CaptureReport, Chunk, Connection, CopyRequest, DockerVolume, Entry, Item, Reply, Request, Result, SpareCopy,
    Staging, TransferError, TransferProgress, VolumeId, VolumeState,
};

const UNEXPECTED: TransferError = TransferError::Protocol("the node's reply does not match the request");

/// A session with a node. Its clones share the connection, which is unusable after an error.
///
/// Each method fails if the connection breaks, or if the node reports an error. [`Request`] describes what they do.
#[derive(Clone, Debug)]
pub struct Session(Arc<Mutex<Connection>>);

#[allow(clippy::missing_errors_doc, reason = "the type describes the errors of all methods")]
impl Session {
    /// Starts a session.
    #[must_use]
    pub fn new(connection: Connection) -> Self {
        Self(Arc::new(Mutex::new(connection)))
    }

    /// Makes all calls fail from this time on, including one that is waiting for the node then. `None` removes the limit.
    pub fn set_deadline(&self, deadline: Option<Instant>) -> Result<()> {
        self.connection().set_deadline(deadline).map_err(TransferError::Connection)
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.0.lock()
    }

    fn reply(&self) -> Result<Reply> {
        match self.connection().receive()? {
            Reply::Failed(message) => Err(TransferError::Node(message)),
            reply => Ok(reply),
        }
    }

    fn call(&self, request: &Request) -> Result<Reply> {
        self.connection().send(request)?;
        self.reply()
    }

    fn command(&self, request: &Request) -> Result<()> {
        if self.call(request)? == Reply::Done { Ok(()) } else { Err(UNEXPECTED) }
    }

    /// Lists the Docker volumes.
    pub fn docker_volumes(&self) -> Result<Vec<DockerVolume>> {
        let Reply::DockerVolumes(volumes) = self.call(&Request::ListDockerVolumes)? else { return Err(UNEXPECTED) };
        Ok(volumes)
    }

    /// Returns the state of a PersistentVolume.
    pub fn inspect(&self, name: &str) -> Result<VolumeState> {
        let Reply::State(state) = self.call(&Request::Inspect(name.to_owned()))? else { return Err(UNEXPECTED) };
        Ok(state)
    }

    /// Opens volumes for reading.
    pub fn open(&self, volumes: Vec<VolumeId>) -> Result<()> {
        self.command(&Request::Open(volumes))
    }

    /// Lists an open volume as it is now.
    pub fn scan(&self, volume: usize) -> Result<Vec<Entry>> {
        self.listing(&Request::Scan(volume))
    }

    /// Fixes the state of all open volumes.
    pub fn capture(&self) -> Result<CaptureReport> {
        let Reply::Captured(report) = self.call(&Request::Capture)? else { return Err(UNEXPECTED) };
        Ok(report)
    }

    /// Lists an open volume as it was captured.
    pub fn list(&self, volume: usize) -> Result<Vec<Entry>> {
        self.listing(&Request::List(volume))
    }

    fn listing(&self, request: &Request) -> Result<Vec<Entry>> {
        self.connection().send(request)?;

        let mut entries: Vec<Entry> = Vec::new();
        loop {
            match self.reply()? {
                Reply::Entry(entry) if entries.len() < ENTRIES_MAX => entries.push(entry),
                Reply::Done => return crate::receive::check_listing(&entries).map(|()| entries),
                _ => return Err(UNEXPECTED),
            }
        }
    }

    /// Asks for files. The caller then reads each to its end with [`Session::next_chunk`].
    pub fn request_files(&self, volume: usize, files: Vec<u32>) -> Result<()> {
        self.connection().send(&Request::Read(volume, files))
    }

    /// Returns the next part of the requested files.
    pub fn next_chunk(&self) -> Result<Chunk> {
        let Reply::Chunk(chunk) = self.reply()? else { return Err(UNEXPECTED) };
        Ok(chunk)
    }

    /// Starts to send a volume. The caller continues with [`Session::upload`].
    pub fn begin_upload(&self, staging: Staging) -> Result<()> {
        self.command(&Request::Receive(SPARE_COPY, staging))
    }

    /// Sends part of a volume.
    pub fn upload(&self, item: &Item) -> Result<()> {
        // A node that has failed, for example with a full disk, says so at once.
        if self.connection().is_readable()? {
            return Err(self.reply().err().unwrap_or(UNEXPECTED));
        }
        self.connection().send(item)
    }

    /// Waits until the volume is durable, and returns the record that identifies its directory.
    pub fn finish_upload(&self) -> Result<String> {
        self.upload(&Item::End)?;
        let Reply::Received(record) = self.reply()? else { return Err(UNEXPECTED) };
        Ok(record)
    }

    /// Deletes the obsolete copy of a PersistentVolume.
    pub fn discard(&self, name: &str) -> Result<()> {
        self.command(&Request::Discard(name.to_owned()))
    }

    /// Returns the state of a Docker volume.
    pub fn inspect_docker_volume(&self, name: &str) -> Result<VolumeState> {
        let request = Request::Copies(CopyRequest::InspectDocker(name.to_owned()));
        let Reply::State(state) = self.call(&request)? else { return Err(UNEXPECTED) };
        Ok(state)
    }

    /// Lists the spare copies.
    pub fn copies(&self) -> Result<Vec<SpareCopy>> {
        let Reply::Copies(copies) = self.call(&Request::Copies(CopyRequest::List))? else { return Err(UNEXPECTED) };
        Ok(copies)
    }

    /// Returns the progress of a PersistentVolume's transfer.
    pub fn progress(&self, volume: &str, copy: &str) -> Result<TransferProgress> {
        let request = Request::Copies(CopyRequest::Inspect { volume: volume.to_owned(), copy: copy.to_owned() });
        let Reply::Progress(progress) = self.call(&request)? else { return Err(UNEXPECTED) };
        Ok(progress)
    }

    /// Gives a copy its final path, and returns the record that identifies its directory.
    pub fn activate(&self, volume: &str, copy: &str) -> Result<String> {
        let request = Request::Copies(CopyRequest::Activate { volume: volume.to_owned(), copy: copy.to_owned() });
        let Reply::Received(record) = self.call(&request)? else { return Err(UNEXPECTED) };
        Ok(record)
    }

    /// Sends one of the other requests about spare copies.
    pub fn change_copies(&self, request: CopyRequest) -> Result<()> {
        self.command(&Request::Copies(request))
    }
}
