//! The agent's end of the socket to an inspector. All functions block.

use std::collections::HashSet;
use std::fs::File;
use std::io::BufReader;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use registry_client::{BlobStore, Digest};
use spin::{FileSink, FileWriter, LockedApp, MAX_COMPONENTS};

use super::InspectorError;
use super::protocol::{self, ContentReader, Message, Request};

/// Maximum number of new blobs: each component with its dependencies and two results, and the application's description.
const MAX_NEW_BLOBS: usize = MAX_COMPONENTS * (wasm::MAX_DEPENDENCIES + 3) + 2;

/// The agent's end of the socket to an inspector.
#[derive(Debug)]
pub(in crate::images) struct Session {
    socket: BufReader<UnixStream>,
    blobs: Arc<BlobStore>,
    /// The blobs of the job, and those whose content the inspector or a server has sent. Any other blob may belong to
    /// another tenant's private image.
    readable: HashSet<Digest>,
    /// Maximum size of the components among the new blobs.
    max_size: u64,
    new_bytes: u64,
    new_blobs: usize,
}

/// The reason why [`Session::serve`] has returned.
#[derive(Debug)]
pub(super) enum SessionEvent {
    /// The inspector waits for [`Session::send_download`].
    Download { url: String, digest: Digest },
    /// The result, as JSON.
    Answer(Vec<u8>),
}

impl Session {
    pub(super) fn new(socket: UnixStream, blobs: Arc<BlobStore>, readable: HashSet<Digest>, max_size: u64) -> Self {
        Self { socket: BufReader::new(socket), blobs, readable, max_size, new_bytes: 0, new_blobs: 0 }
    }

    pub(super) fn begin(&mut self, request: &Request) -> Result<(), InspectorError> {
        Ok(protocol::send(self.socket.get_ref(), request)?)
    }

    /// Serves requests for blobs, until the inspector answers or needs a download.
    pub(super) fn serve(&mut self) -> Result<SessionEvent, InspectorError> {
        loop {
            match self.receive()? {
                Message::Download { url, digest } if !self.readable.contains(&digest) => {
                    return Ok(SessionEvent::Download { url, digest });
                }
                Message::Open(digest) | Message::Download { digest, .. } => self.send_blob(&digest)?,
                Message::Blob(digest) => self.receive_blob(&digest)?,
                Message::Answer => return Ok(SessionEvent::Answer(protocol::read_frame(&mut self.socket)?)),
                _ => return Err(InspectorError::Protocol("files come before the application")),
            }
        }
    }

    /// Passes on a download that is now in the store.
    pub(super) fn send_download(&mut self, digest: &Digest, size: u64) -> Result<(), InspectorError> {
        self.count_bytes(size)?;
        self.add_blob(digest)?;
        self.send_blob(digest)
    }

    /// Writes the static files of an application to an empty directory.
    pub(in crate::images) fn receive_files(&mut self, dir: &Path) -> Result<(), InspectorError> {
        let mut writer = FileWriter::new(dir)?;
        loop {
            match self.receive()? {
                Message::Open(digest) => self.send_blob(&digest)?,
                Message::Stage => writer.stage(&mut ContentReader::new(&mut self.socket))?,
                Message::Place(path) => writer.place(&path)?,
                Message::Answer => return Ok(writer.finish()?),
                _ => return Err(InspectorError::Protocol("components come after the application")),
            }
        }
    }

    /// Checks that the inspector has a right to a blob that it names.
    pub(in crate::images) fn check_readable(&self, digest: &Digest) -> Result<(), InspectorError> {
        if self.readable.contains(digest) {
            Ok(())
        } else {
            Err(InspectorError::Protocol("it names a blob of another image"))
        }
    }

    fn receive(&mut self) -> Result<Message, InspectorError> {
        match protocol::receive(&mut self.socket)? {
            Message::Failed(reason) => Err(InspectorError::Refused(protocol::shortened(&reason))),
            message => Ok(message),
        }
    }

    fn send_blob(&self, digest: &Digest) -> Result<(), InspectorError> {
        self.check_readable(digest)?;
        let file = File::open(self.blobs.path(digest))?;
        wasm::send_with_fds(self.socket.get_ref().as_fd(), &[0], &[file.as_fd()])?;
        Ok(())
    }

    fn receive_blob(&mut self, digest: &Digest) -> Result<(), InspectorError> {
        let mut writer = self.blobs.writer()?;
        loop {
            let frame = protocol::read_frame(&mut self.socket)?;
            if frame.is_empty() {
                break;
            }
            self.count_bytes(frame.len() as u64)?;
            writer.write(&frame)?;
        }

        if writer.finish(digest)? != *digest {
            return Err(InspectorError::Protocol("a blob does not have its digest"));
        }
        self.add_blob(digest)
    }

    fn count_bytes(&mut self, size: u64) -> Result<(), InspectorError> {
        self.new_bytes = self.new_bytes.saturating_add(size);
        if self.new_bytes > self.max_size.saturating_add(LockedApp::MAX_SIZE) {
            return Err(InspectorError::TooLarge(self.max_size));
        }
        Ok(())
    }

    fn add_blob(&mut self, digest: &Digest) -> Result<(), InspectorError> {
        self.new_blobs += 1;
        if self.new_blobs > MAX_NEW_BLOBS {
            return Err(InspectorError::Protocol("it has too many blobs"));
        }
        self.readable.insert(digest.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result of serving these messages, with a store that has the blob `private`.
    fn serve(messages: &[(Message, Option<&[u8]>)]) -> Result<SessionEvent, String> {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(dir.path()).unwrap());
        blobs.put(b"private").unwrap();
        let (ours, theirs) = UnixStream::pair().unwrap();
        for (message, content) in messages {
            protocol::send(&theirs, message).unwrap();
            if let Some(mut content) = *content {
                protocol::send_content(&theirs, &mut content).unwrap();
            }
        }
        protocol::send_answer(&theirs, &()).unwrap();
        Session::new(ours, blobs, HashSet::new(), 0).serve().map_err(|error| error.to_string())
    }

    #[test]
    fn a_stored_blob_is_opened_only_for_an_inspector_that_has_its_content() {
        let digest = || Digest::of(b"private");
        let open = || (Message::Open(digest()), None);
        assert!(serve(&[open()]).unwrap_err().contains("another image"));
        assert!(serve(&[(Message::Blob(digest()), Some(b"guess")), open()]).unwrap_err().contains("its digest"));
        assert!(matches!(serve(&[(Message::Blob(digest()), Some(b"private")), open()]), Ok(SessionEvent::Answer(_))));

        let download = Message::Download { url: "http://example.invalid".to_owned(), digest: digest() };
        assert!(matches!(serve(&[(download, None)]), Ok(SessionEvent::Download { .. })));
    }

    #[test]
    fn a_long_reason_keeps_its_start_and_its_end() {
        let error = serve(&[(Message::Failed(format!("start{}end", "é".repeat(5000))), None)]).unwrap_err();
        assert!(error.starts_with("start") && error.ends_with("end") && error.chars().count() < 2000, "{error}");
    }
}
