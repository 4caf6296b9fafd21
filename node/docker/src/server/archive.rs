//! Handlers for the files of containers: `docker cp`, `export` and `diff`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Method, StatusCode};
use registry_client::unpack::ExtractOptions;
use runtime::linux::{ChangeKind, FileStatus};
use serde_json::{Value, json};

use super::request::Request;
use super::response::{self, Response};
use crate::containers::Container;
use crate::engine::Engine;
use crate::error::{Error, Result, blocking};
use crate::time;

/// The bits of Go's `FileMode` for each type of file, and for the special permissions.
const GO_TYPES: [(u32, u32); 6] = [
    (libc::S_IFDIR, 1 << 31),
    (libc::S_IFLNK, 1 << 27),
    (libc::S_IFBLK, 1 << 26),
    (libc::S_IFCHR, 1 << 26 | 1 << 21),
    (libc::S_IFIFO, 1 << 25),
    (libc::S_IFSOCK, 1 << 24),
];
const GO_PERMISSIONS: [(u32, u32); 3] = [(libc::S_ISUID, 1 << 23), (libc::S_ISGID, 1 << 22), (libc::S_ISVTX, 1 << 20)];

pub(super) async fn download(engine: &Arc<Engine>, container: &Container, request: &Request) -> Result<Response> {
    let (path, id) = (requested_path(request)?, container.id.clone());
    let open = engine.open_files(container).await?;
    let (open, path, status) = blocking(move || {
        let status = open.files.status(&path).map_err(|error| file_error(error, &path, &id))?;
        Ok((open, path, status))
    })
    .await?;

    // With `directory/.`, a client asks for the content without the directory.
    let name =
        path.file_name().filter(|_| !request.text("path").ends_with("/.")).map_or_else(|| ".".into(), PathBuf::from);
    let header = HeaderValue::try_from(STANDARD.encode(describe(&name, &status).to_string()));
    let mut response = if request.head.method == Method::HEAD {
        response::empty(StatusCode::OK)
    } else {
        engine.publish(container, "archive-path", &[]);
        response::archive(move |out| {
            // All of it moves here, so that its lock is held until the archive is written.
            let open = open;
            open.files.write_archive(&path, &name, out)
        })
    };
    response.headers_mut().insert("x-docker-container-path-stat", header.map_err(Error::system("describe the file"))?);
    Ok(response)
}

fn describe(name: &Path, FileStatus { stat, link_target }: &FileStatus) -> Value {
    let of_type = GO_TYPES.iter().filter(|(kind, _)| stat.st_mode & libc::S_IFMT == *kind);
    let special = GO_PERMISSIONS.iter().filter(|(bit, _)| stat.st_mode & bit != 0);
    json!({
        "name": name.to_string_lossy(),
        "size": stat.st_size,
        "mode": of_type.chain(special).fold(stat.st_mode & 0o777, |mode, (_, bits)| mode | bits),
        "mtime": time::format(stat.st_mtime.saturating_mul(time::SECOND).saturating_add(stat.st_mtime_nsec)),
        "linkTarget": link_target.as_ref().map(|target| target.to_string_lossy()).unwrap_or_default(),
    })
}

pub(super) async fn upload(engine: &Arc<Engine>, container: &Container, mut request: Request) -> Result<Response> {
    let (path, id, mut archive) = (requested_path(&request)?, container.id.clone(), request.reader());
    let user = container.read(|record| record.config.user.clone());
    let user = Some(user).filter(|user| request.flag("copyUIDGID") && !user.is_empty());
    let keeps_directories = request.flag("noOverwriteDirNonDir");

    let open = engine.open_files(container).await?;
    blocking(move || {
        let extracted = user.map(|user| open.files.owner(&user)).transpose();
        let extracted = extracted
            .and_then(|owner| open.files.extract(&path, &mut archive, ExtractOptions { owner, keeps_directories }));
        drop(open);
        extracted.map_err(|error| file_error(error, &path, &id))
    })
    .await?;

    engine.publish(container, "extract-to-dir", &[]);
    Ok(response::empty(StatusCode::OK))
}

fn requested_path(request: &Request) -> Result<PathBuf> {
    match request.text("path") {
        "" => Err(Error::Invalid("bad parameter: path cannot be empty".to_owned())),
        path => Ok(path.into()),
    }
}

fn file_error(error: io::Error, path: &Path, container: &str) -> Error {
    let path = path.display();
    match error.kind() {
        io::ErrorKind::NotFound => Error::NotFound(format!("Could not find the file {path} in container {container}")),
        io::ErrorKind::ReadOnlyFilesystem => Error::Invalid(format!("cannot write to {path}: it is marked read-only")),
        io::ErrorKind::NotADirectory
        | io::ErrorKind::InvalidData
        | io::ErrorKind::InvalidInput
        | io::ErrorKind::UnexpectedEof => Error::Invalid(format!("cannot copy {path}: {error}")),
        _ => Error::system(format!("copy {path}"))(error),
    }
}

pub(super) async fn export(engine: &Arc<Engine>, container: &Container) -> Result<Response> {
    let files = engine.open_root(container).await?;
    engine.publish(container, "export", &[]);
    Ok(response::archive(move |out| files.write_archive(Path::new("/"), Path::new(""), out)))
}

pub(super) async fn changes(engine: &Arc<Engine>, container: &Container) -> Result<Response> {
    let (_, changes) = engine.changes(container).await?;
    let number = |kind| match kind {
        ChangeKind::Modified => 0,
        ChangeKind::Added => 1,
        ChangeKind::Deleted => 2,
    };
    let describe =
        |path: &Path, kind| json!({"Path": Path::new("/").join(path).to_string_lossy(), "Kind": number(kind)});
    Ok(response::ok(&changes.iter().map(|change| describe(&change.path, change.kind)).collect()))
}
