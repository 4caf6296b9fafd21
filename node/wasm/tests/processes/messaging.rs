//! Guests that send and handle messages, and that use Redis, with real servers.

#[path = "../../../backends/tests/redis_nats/server.rs"]
pub(crate) mod server;

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::num::NonZeroU32;
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use wasm::{ExitReason, WorkerSpec};

use crate::http::post;
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;
use server::{Kind, Server, poll};

pub(crate) const CLIENT: &str = "messaging-client.wasm";
pub(crate) const HANDLER: &str = "messaging-handler.wasm";

/// Returns the specification of a guest that uses this broker, and may publish to `jobs.*` and `gate`.
pub(crate) fn with_broker(guest: &str, broker: &Server, subscriptions: &[&str]) -> WorkerSpec {
    let mut spec = spec(guest);
    spec.backends.runtime_config = Some(broker.config().into_bytes().into());
    spec.backends.workload = guest.to_owned();
    spec.grants.subscriptions = subscriptions.iter().map(|subject| (*subject).to_owned()).collect();
    spec.grants.publish = vec!["jobs.*".to_owned(), "gate".to_owned()];
    spec
}

fn start(env: &TestEnv, spec: &WorkerSpec) -> Worker {
    Worker::start(spec, env.compiled(&spec.args[0])).wait_ready()
}

/// A guest that does what the paths of its requests say.
pub(crate) struct Client {
    worker: Worker,
    port: u16,
}

impl Client {
    pub(crate) fn start(env: &TestEnv, spec: WorkerSpec) -> Self {
        let port = reserve_port();
        let spec = WorkerSpec { port: Some(port), addresses: vec![Ipv4Addr::LOCALHOST.into()], ..spec };
        Self { worker: start(env, &spec), port }
    }

    fn call(&self, path: &str) -> Result<String, String> {
        let (status, body) = post(self.port, path, "");
        if status == 200 { Ok(body) } else { Err(body) }
    }

    /// Repeats a call until it succeeds, such as a request to a subscriber that is starting.
    pub(crate) fn eventually(&self, path: &str) -> String {
        poll(path, || self.call(path).ok())
    }
}

pub(crate) fn handlers_reply_and_survive_failures_and_outages() {
    let env = TestEnv::new();
    for kind in [Kind::Nats, Kind::Redis] {
        let mut broker = Server::start(kind, &[]);
        let client = Client::start(&env, with_broker(CLIENT, &broker, &[]));
        let mut spec = with_broker(HANDLER, &broker, &["jobs.>"]);
        spec.grants.publish.clear();
        let handler = start(&env, &spec);
        assert_eq!(client.eventually("/request/jobs.a/hello"), "re: hello");

        for (body, logged) in [("trap", "unreachable"), ("fail", "asked to fail"), ("ask", "\"gate\" denied")] {
            client.call(&format!("/publish/jobs.b/{body}")).unwrap();
            handler.wait_for_stderr(logged);
        }
        for path in ["/publish/other/x", "/request/jobs.a.b/x", "/publish/jobs.a/x/other"] {
            assert!(client.call(path).unwrap_err().contains("wasm.bireme.dev/publish."), "{path}");
        }
        assert!(client.call("/publish/jobs.*/x").unwrap_err().contains("the subject is invalid"));

        broker.kill();
        handler.wait_for_stderr("not subscribed to jobs.>; retrying");
        client.call("/request/jobs.a/down").unwrap_err();
        broker.restart();
        assert_eq!(client.eventually("/request/jobs.a/back"), "re: back");

        handler.terminate();
        assert_eq!(handler.wait_exit().exit.reason, ExitReason::Completed);
    }
}

pub(crate) fn a_handler_that_never_returns_is_stopped() {
    let (env, broker) = (TestEnv::new(), Server::start(Kind::Redis, &[]));
    let client = Client::start(&env, with_broker(CLIENT, &broker, &[]));
    let spec = with_broker(HANDLER, &broker, &["jobs.a"]);
    let limits =
        WorkerSpec { request_timeout: Some(Duration::from_millis(300)), concurrency: NonZeroU32::new(1), ..spec };
    let handler = start(&env, &limits);
    handler.wait_for_stderr("subscribed to jobs.a");

    client.call("/publish/jobs.a/spin").unwrap();
    handler.wait_for_stderr("message on jobs.a: not handled within 300ms");
    assert_eq!(client.eventually("/request/jobs.a/next/1000"), "re: next");
}

pub(crate) fn sigterm_waits_for_the_message_in_progress() {
    let (env, broker) = (TestEnv::new(), Server::start(Kind::Redis, &[]));
    let client = Client::start(&env, with_broker(CLIENT, &broker, &[]));
    let redis = Client::start(&env, redis_client(&broker));
    let subscribers = |channel: &str| redis.call(&format!("/redis/127.0.0.1:{}/PUBSUB,NUMSUB,{channel}", broker.port));
    // The handler waits for this one, which is stopped until the handler has unsubscribed.
    let gate = start(&env, &with_broker(HANDLER, &broker, &["gate"]));
    gate.wait_for_stderr("subscribed to gate");
    let both = Client::start(&env, with_broker("messaging-both.wasm", &broker, &["jobs.a"]));
    assert_eq!(both.eventually("/request/jobs.a/itself"), "re: itself");

    gate.signal(Signal::SIGSTOP);
    thread::scope(|scope| {
        let reply = scope.spawn(|| client.call("/request/jobs.a/ask"));
        both.worker.wait_for_stderr("received jobs.a: ask");
        both.worker.terminate();
        poll("the end of the subscription", || (subscribers("jobs.a").unwrap() == "jobs.a0;").then_some(()));
        gate.signal(Signal::SIGCONT);
        assert_eq!(reply.join().unwrap().unwrap(), "re: ask");
    });
    assert_eq!(both.worker.wait_exit().exit.reason, ExitReason::Completed);
}

pub(crate) fn asynchronous_handlers_stream_their_bodies() {
    let (env, broker) = (TestEnv::new(), Server::start(Kind::Nats, &[]));
    let client = Client::start(&env, with_broker(CLIENT, &broker, &[]));
    let _handlers = [("messaging-async.wasm", "jobs.async"), (HANDLER, "jobs.echo")]
        .map(|(guest, subject)| start(&env, &with_broker(guest, &broker, &[subject])));
    client.eventually("/request/jobs.echo/ready");

    for (subject, reply) in [
        ("jobs.echo", "re: jobs.echo"),
        ("a..b", "error 0"),
        ("other", "error 1"),
        ("large", "error 4"),
        ("gate", "error 6"),
    ] {
        assert_eq!(client.eventually(&format!("/request/jobs.async/{subject}")), reply);
    }
}

pub(crate) fn missing_subscriptions_and_brokers_are_start_errors() {
    let env = TestEnv::new();
    for (guest, subscription, expected) in [
        (HANDLER, None, "list their subjects in the pod annotation wasm.bireme.dev/subscriptions."),
        (HANDLER, Some("a b"), "is not a valid subject"),
        (HANDLER, Some("a"), "has no [message_broker.default]"),
        (CLIENT, Some("a"), "exports neither wasmcloud:messaging/handler"),
    ] {
        let mut spec = WorkerSpec { port: Some(reserve_port()), ..spec(guest) };
        spec.grants.subscriptions.extend(subscription.map(str::to_owned));
        let exit = Worker::start(&spec, env.compiled(guest)).wait_exit().exit;
        assert!(exit.reason == ExitReason::StartError && exit.message.contains(expected), "{exit:?}");
    }
}

/// Returns the specification of a client that may connect to this server.
fn redis_client(server: &Server) -> WorkerSpec {
    let mut spec = spec(CLIENT);
    spec.grants.outgoing_hosts = vec![format!("127.0.0.1:{}", server.port)];
    spec
}

pub(crate) fn spin_guests_use_granted_redis_servers_and_get_their_messages() {
    let (env, server) = (TestEnv::new(), Server::start(Kind::Redis, &[]));
    let client = Client::start(&env, redis_client(&server));
    let redis = |commands: &str| client.call(&format!("/redis/127.0.0.1:{}/{commands}", server.port));

    assert_eq!(redis("set,a,1/incr,a/get,a/SELECT,1/get,a").unwrap(), ";2;2;OK;nil;");
    assert_eq!(redis("MGET,a,b/MULTI/INCR,a/EXEC").unwrap(), "2nil;OK;QUEUED;3;");
    assert!(redis("UNKNOWN").unwrap_err().contains("unknown command"));
    assert_eq!(client.call(&format!("/redis/localhost:{}/PING", server.port)).unwrap_err(), "invalid-address");
    client.worker.wait_for_stderr("wasm.bireme.dev/outgoing-hosts.");

    let mut counter = with_broker("redis-trigger-async.wasm", &server, &["jobs.a"]);
    counter.grants.outgoing_hosts = redis_client(&server).grants.outgoing_hosts;
    let triggers = [with_broker("redis-trigger.wasm", &server, &["jobs.a"]), counter].map(|spec| start(&env, &spec));
    triggers.iter().for_each(|trigger| trigger.wait_for_stderr("subscribed to jobs.a"));
    // A path cannot contain the slashes of a URL.
    let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port)).unwrap();
    connection.write_all(format!("PUBLISH jobs.a {}\r\n", server.url()).as_bytes()).unwrap();
    triggers[0].wait_for_stderr(&server.url());
    poll("the counter", || (redis("get,messages").unwrap() == "1;").then_some(()));
}
