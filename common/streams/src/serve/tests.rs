//! Sessions, seen from clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

use super::*;
use crate::spdy::frame::Frame;
use crate::test_client::{Received, SpdyClient, headers, websocket_headers};

const ALL: StreamOptions = StreamOptions { stdin: true, stdout: true, stderr: true, tty: false };

/// Simulated process that returns its input in capitals and exits with the number of bytes.
fn uppercase_process(options: StreamOptions) -> Session {
    let (input, mut process_stdin) = duplex(100);
    let (mut process_stdout, output) = duplex(100);
    let end = async move {
        let mut text = Vec::new();
        process_stdin.read_to_end(&mut text).await?;
        process_stdout.write_all(&text.to_ascii_uppercase()).await?;
        Ok(i32::try_from(text.len()).unwrap())
    };
    Session {
        stdin: options.stdin.then(|| Box::pin(input) as Input),
        stdout: Some(Box::pin(output)),
        stderr: options.stderr.then(|| Box::pin(tokio::io::empty()) as Output),
        terminal_size: None,
        exit_code: Box::pin(end),
    }
}

/// Serves a session to a test client and returns the client's result.
async fn serve_to<T>(
    negotiated: &Negotiated,
    options: StreamOptions,
    session: Result<Session, String>,
    client: impl AsyncFnOnce(DuplexStream) -> T,
) -> T {
    let (near, far) = duplex(1 << 10);
    let serving = serve_session(near, negotiated, options, SessionKind::Exec, async |_| session);
    // The server's result depends on how the client disconnects.
    tokio::join!(serving, client(far)).1
}

#[tokio::test]
async fn recorded_kubectl_sessions_over_spdy_are_served() {
    let negotiated =
        Negotiated::for_session(&headers("upgrade: SPDY/3.1\nx-stream-protocol-version: v4.channel.k8s.io"));
    // Recorded from kubectl 1.20: it opens the streams error, stdout and stderr, and finally resets them and
    // disconnects.
    let open_frames = [
        "80030001000000290000000100000000000078f9e3c6a7c26260606004a7b392a2d4c45c6851c29a0a0a6800000000ffff",
        "800300010000001900000003000000000000c22ac5565c92925f5a02000000ffff",
        "800300010000001500000005000000000000c229975a5404000000ffff",
    ];
    let close_frames =
        "80030003000000080000000100000005800300030000000800000003000000058003000700000008000000000000000";
    let bytes = |text: &str| -> Vec<u8> {
        text.as_bytes()
            .chunks(2)
            .map(|two| u8::from_str_radix(std::str::from_utf8(two).unwrap(), 16).unwrap())
            .collect()
    };
    let options = StreamOptions { stdin: false, ..ALL };
    let (status, closed_streams) =
        serve_to(&negotiated.unwrap(), options, Ok(uppercase_process(options)), async |io| {
            let mut client = SpdyClient::new(io);
            for open in open_frames {
                client.io.write_all(&bytes(open)).await.unwrap();
            }
            let mut closed = Vec::new();
            let mut status = String::new();
            while closed.len() < 3 {
                match client.next().await {
                    Received::Data(1, text) => status = text,
                    Received::End(stream) => closed.push(stream),
                    Received::Frame(Frame::SynReply { .. }) => {}
                    other => panic!("{other:?}"),
                }
            }
            client.io.write_all(&bytes(close_frames)).await.unwrap();
            (status, closed)
        })
        .await;
    assert_eq!(status, r#"{"metadata":{},"status":"Success"}"#);
    assert_eq!(closed_streams.last(), Some(&1), "the error stream is closed last");
}

#[tokio::test]
async fn channels_close_the_input_and_carry_the_output() {
    let negotiated = Negotiated::for_session(&websocket_headers("v5.channel.k8s.io")).unwrap();
    let received = serve_to(&negotiated, ALL, Ok(uppercase_process(ALL)), async |io| {
        let mut client = crate::test_client::websocket(io).await;
        for message in [b"\x00hello".as_slice(), b"\x01not for the process", b"\xff\x00"] {
            client.send(Message::binary(message.to_vec())).await.unwrap();
        }
        let mut received = Vec::new();
        while let Some(message) = client.next().await {
            received.push(message.unwrap());
        }
        received
    })
    .await;
    let status = r#"{"metadata":{},"status":"Failure","message":"command terminated with non-zero exit code: exit code 5","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"5"}]}}"#;
    let [first, output, sent_status, Message::Close(Some(end))] = received.as_slice() else { panic!("{received:?}") };
    assert_eq!((first, output), (&Message::binary(b"\x01".to_vec()), &Message::binary(b"\x01HELLO".to_vec())));
    let sent_status = sent_status.clone().into_data();
    let sent_status: serde_json::Value = serde_json::from_slice(&sent_status[1..]).unwrap();
    let status: serde_json::Value = serde_json::from_str(status).unwrap();
    assert_eq!((sent_status, u16::from(end.code)), (status, 1000));
}

#[tokio::test]
async fn an_error_is_reported_in_the_format_of_the_version() {
    let failed = || Err("no such file".to_owned());
    let reported = async |protocol| {
        let negotiated = Negotiated::for_session(&websocket_headers(protocol)).unwrap();
        let client = async |io| {
            let mut client = crate::test_client::websocket(io).await;
            client.next().await.unwrap().unwrap();
            client.next().await.unwrap().unwrap().into_text().unwrap().to_string()
        };
        serve_to(&negotiated, ALL, failed(), client).await
    };
    let message = "Internal error occurred: error executing command in container: no such file";
    assert_eq!(reported("channel.k8s.io").await, format!("\u{3}{message}"));
    assert_eq!(reported("base64.channel.k8s.io").await, format!("3{}", base64(message)));
    assert!(reported("v4.channel.k8s.io").await.contains(r#""reason":"InternalError""#));
}

fn base64(text: &str) -> String {
    use ::base64::Engine;
    ::base64::engine::general_purpose::STANDARD.encode(text)
}

#[tokio::test]
async fn a_client_that_vanishes_without_input_ends_the_session() {
    struct Killed(Arc<AtomicBool>);
    impl Drop for Killed {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let negotiated = Negotiated::for_session(&websocket_headers("v4.channel.k8s.io")).unwrap();
    let killed = Arc::new(AtomicBool::new(false));
    let guard = Killed(Arc::clone(&killed));
    let end = async move {
        let _guard = guard;
        pending().await
    };
    let session = Session { stdin: None, stdout: None, stderr: None, terminal_size: None, exit_code: Box::pin(end) };
    serve_to(&negotiated, ALL, Ok(session), async |io| {
        let mut client = crate::test_client::websocket(io).await;
        client.next().await.unwrap().unwrap();
    })
    .await;
    assert!(killed.load(Ordering::Relaxed));
}

/// Serves a process that reads nothing until the client is gone, and then echoes its input. Returns what it has read,
/// if it saw the end of the input.
async fn input_after_disconnect(negotiated: &Negotiated, client: impl AsyncFnOnce(DuplexStream)) -> Option<u64> {
    let (input, mut process_stdin) = duplex(100);
    let (mut process_stdout, output) = duplex(100);
    let (disconnected, is_gone) = oneshot::channel();
    let (read, mut length) = oneshot::channel();
    let process = async move {
        process_stdout.write_all(b"started").await?;
        is_gone.await.unwrap();
        read.send(tokio::io::copy(&mut process_stdin, &mut process_stdout).await?).unwrap();
        Ok(0)
    };
    let (stdin, stdout) = (Some(Box::pin(input) as Input), Some(Box::pin(output) as Output));
    let session = Session { stdin, stdout, stderr: None, terminal_size: None, exit_code: Box::pin(process) };

    let (near, far) = duplex(1 << 20);
    let options = StreamOptions { stderr: false, ..ALL };
    let serving = serve_session(near, negotiated, options, SessionKind::Exec, async |_| Ok(session));
    let sending = async {
        client(far).await;
        disconnected.send(()).unwrap();
    };
    tokio::join!(serving, sending).0.unwrap();
    length.try_recv().ok()
}

#[tokio::test]
async fn input_that_was_sent_over_a_websocket_is_delivered_after_its_end() {
    for protocol in ["channel.k8s.io", "v4.channel.k8s.io", "v5.channel.k8s.io"] {
        for (messages, closes) in [(50, true), (50, false), (1, true), (0, true)] {
            let negotiated = Negotiated::for_session(&websocket_headers(protocol)).unwrap();
            let delivered = input_after_disconnect(&negotiated, async |io| {
                let mut client = crate::test_client::websocket(io).await;
                for _ in 0..messages {
                    client.send(Message::binary(vec![0; 2001])).await.unwrap();
                }
                if closes {
                    client.close(None).await.unwrap();
                }
            });
            assert_eq!(delivered.await, Some(messages * 2000), "{protocol} {messages} {closes}");
        }
    }
}

#[tokio::test]
async fn input_that_was_sent_over_spdy_is_delivered_after_its_end() {
    let request = headers("upgrade: SPDY/3.1\nx-stream-protocol-version: v4.channel.k8s.io");
    let negotiated = Negotiated::for_session(&request).unwrap();
    let delivered = input_after_disconnect(&negotiated, async |io| {
        let mut client = SpdyClient::new(io);
        client.open(&[("streamtype", "error")]).await;
        let stdin = client.open(&[("streamtype", "stdin")]).await;
        client.open(&[("streamtype", "stdout")]).await;
        // With flow control, the echo exceeds a window that nobody enlarges any more.
        client.send(&Frame::WindowUpdate { stream: 0, more: 1 }).await;
        for _ in 0..40 {
            client.send_data(stdin, &[0; 2000], false).await;
        }
    });
    assert_eq!(delivered.await, Some(80_000));
}

#[test]
fn the_latest_terminal_size_is_used() {
    let check = |text: &str, expected: Option<(u16, u16)>, remaining: &str| {
        let mut text = text.as_bytes().to_vec();
        assert_eq!(take_latest_size(&mut text).map(|size| (size.columns, size.rows)), expected);
        assert_eq!(text, remaining.as_bytes());
    };
    check(r#"{"Width":80,"Height":24}"#, Some((80, 24)), "");
    check(r#"{"Width":80,"Height":24}{"Width":90,"Height":25}{"Wi"#, Some((90, 25)), r#"{"Wi"#);
    check(r#"{"width":1,"height":2}"#, Some((1, 2)), "");
    check("nonsense", None, "nonsense");
    check(&"x".repeat(RESIZE_MESSAGE_MAX + 1), None, "");
}
