//! Limits of waits, queues and tables.

use std::time::Duration;

/// Maximum wait for a call or a session that a client starts together with one that has already arrived.
pub(crate) const ARRIVAL_WAIT_MAX: Duration = Duration::from_secs(30);

/// Maximum wait for a client's next call after a result. `buildx bake` first waits for the targets that depend on it.
pub(crate) const RETURN_WAIT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Silence on a connection after which the client is pinged.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum wait for the answer to a ping, after which the connection and its builds end.
pub(crate) const PING_WAIT_MAX: Duration = Duration::from_secs(120);

/// Maximum number of builds in progress.
pub(crate) const BUILDS_MAX: usize = 1024;

/// Maximum number of sessions. Each build has one, and the targets of `buildx bake` share further ones.
pub(crate) const SESSIONS_MAX: usize = 2 * BUILDS_MAX;

/// Maximum number of results that builds in progress hold.
pub(crate) const RESULTS_MAX: usize = 2 * BUILDS_MAX;

/// Maximum number of concurrent calls on a connection. A build needs up to four at once, and would stall with fewer.
pub(crate) const CALLS_MAX: u32 = 4 * 1024;

/// Maximum number of bridge calls that are queued for a build.
pub(crate) const QUEUED_CALLS_MAX: usize = 4;

/// Maximum number of progress events that are queued for a client, or sent in one message.
pub(crate) const QUEUED_EVENTS_MAX: usize = 64;

/// Maximum number of packets that are queued when files or blobs are sent to a client.
pub(crate) const QUEUED_PACKETS_MAX: usize = 64;

/// Maximum number of files that are read at once for an output to a directory.
pub(crate) const OPEN_FILES_MAX: usize = 8;

/// Maximum size of a message from a client, as in BuildKit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Maximum size of the headers of a response on a session. Errors include stack traces.
pub(crate) const HEADER_BYTES_MAX: u32 = 1 << 20;

/// Maximum size of a Dockerfile that is attached to an error, from which the client prints an excerpt.
pub(crate) const EXCERPT_SOURCE_BYTES_MAX: usize = 512 << 10;

/// Maximum size of a chunk of a byte stream to a client.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Maximum number of bytes between the producer of a byte stream and its connection.
pub(crate) const PIPE_BYTES_MAX: usize = 4 * CHUNK_BYTES_MAX;

/// HTTP/2's flow-control window of a stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 2 << 20;

/// HTTP/2's flow-control window of a connection. It exceeds the windows of all 250 streams that a session permits, so
/// that paused transfers cannot block the others. `h2` also derives from it the number of small frames that it buffers
/// before it closes the connection, and each entry of a listing is such a frame.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 256 * STREAM_WINDOW_BYTES;
