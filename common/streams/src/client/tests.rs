//! Client against server.

use tokio::io::AsyncReadExt;

use super::*;
use crate::exit_status::SessionKind;
use crate::negotiation::Negotiated;
use crate::test_client::counting_port;

const ALL: StreamOptions = StreamOptions { stdin: true, stdout: true, stderr: true, tty: false };

/// Opens a session with a process that `start` simulates.
async fn open_simulated_session<F>(
    options: StreamOptions,
    start: impl FnOnce(StreamOptions) -> F + Send + 'static,
) -> Session
where
    F: Future<Output = Result<Session, String>> + Send + 'static,
{
    let negotiated = Negotiated::for_session(&UpgradeRequest::Session.headers()).unwrap();
    let (near, far) = duplex(1 << 10);
    tokio::spawn(async move { crate::serve_session(near, &negotiated, options, SessionKind::Exec, start).await });
    open_session(far, options).await.unwrap()
}

/// Simulated process that returns its input in capitals and exits with the number of bytes. With a terminal it prints
/// the first size before.
async fn uppercase_process(options: StreamOptions) -> Result<Session, String> {
    let (input, mut process_stdin) = duplex(100);
    let (mut process_stdout, output) = duplex(100);
    let (size, mut sizes) = watch::channel(None);
    let end = async move {
        if options.tty {
            let first: Option<TerminalSize> = *sizes.wait_for(Option::is_some).await.unwrap();
            process_stdout.write_all(format!("{}x{} ", first.unwrap().columns, first.unwrap().rows).as_bytes()).await?;
        }
        let mut text = Vec::new();
        process_stdin.read_to_end(&mut text).await?;
        process_stdout.write_all(&text.to_ascii_uppercase()).await?;
        Ok(i32::try_from(text.len()).unwrap())
    };
    Ok(Session {
        stdin: options.stdin.then(|| Box::pin(input) as Input),
        stdout: Some(Box::pin(output)),
        stderr: (options.stderr && !options.tty).then(|| Box::pin(b"oops".as_slice()) as Output),
        terminal_size: options.tty.then_some(size),
        exit_code: Box::pin(end),
    })
}

async fn read_all(output: Option<Output>) -> String {
    let mut text = String::new();
    if let Some(mut output) = output {
        output.read_to_string(&mut text).await.unwrap();
    }
    text
}

#[tokio::test]
async fn a_process_gets_all_input_until_the_client_closes_it() {
    let Session { stdin, stdout, stderr, exit_code, .. } = open_simulated_session(ALL, uppercase_process).await;
    let writing = async {
        let mut stdin = stdin.unwrap();
        // More than a SPDY window.
        stdin.write_all(&[b'a'; 100_000]).await.unwrap();
        stdin.shutdown().await.unwrap();
    };
    let ((), output, errors, code) = tokio::join!(writing, read_all(stdout), read_all(stderr), exit_code);
    assert_eq!((output.len(), errors.as_str(), code.unwrap()), (100_000, "oops", 100_000));
    assert!(output.chars().all(|letter| letter == 'A'));
}

#[tokio::test]
async fn a_terminal_gets_its_size_and_has_one_output() {
    let Session { stdin, stdout, stderr, terminal_size, exit_code } =
        open_simulated_session(StreamOptions { tty: true, ..ALL }, uppercase_process).await;
    terminal_size.unwrap().send_replace(Some(TerminalSize { columns: 90, rows: 25 }));
    drop(stdin);
    let (output, code) = tokio::join!(read_all(stdout), exit_code);
    assert!(stderr.is_none());
    assert_eq!((output.as_str(), code.unwrap()), ("90x25 ", 0));
}

#[tokio::test]
async fn an_error_of_the_command_is_reported_once() {
    let Session { exit_code, .. } = open_simulated_session(ALL, async |_| Err("no such file".to_owned())).await;
    assert_eq!(exit_code.await.unwrap_err().to_string(), "no such file");
}

/// Connects to ports through a second server, as a node with a remote runtime does.
async fn connect_through_second_server(port: u16) -> crate::ConnectResult {
    let negotiated = Negotiated::for_port_forward(&UpgradeRequest::PortForward.headers()).unwrap();
    let (near, far) = duplex(1 << 10);
    tokio::spawn(async move { crate::serve_port_forward(near, &negotiated, &[], counting_port).await });
    connect_to_port(far, port).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_port_gets_data_and_a_closed_one_refuses_the_connection() {
    let negotiated = Negotiated::for_port_forward(&UpgradeRequest::PortForward.headers()).unwrap();
    for (port, expected) in [(80, Ok("80: 100000".to_owned())), (1, Err("connection refused".to_owned()))] {
        let (near, far) = duplex(1 << 10);
        let client_side = async {
            let mut connection = connect_to_port(far, port).await.unwrap();
            // The port may be closed.
            drop(connection.write_all(&[0; 100_000]).await.and(connection.shutdown().await));
            let mut response = String::new();
            connection.read_to_string(&mut response).await.map(|_| response).map_err(|error| error.to_string())
        };
        let served = crate::serve_port_forward(near, &negotiated, &[], connect_through_second_server);
        let (_, response) = tokio::join!(served, client_side);
        assert_eq!(response, expected, "{port}");
    }
}
