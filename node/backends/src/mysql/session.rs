//! Statements on one session.

use std::future::ready;
use std::io::{self, Cursor};
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    ComStmtClose, ComStmtExecuteRequestBuilder, CommonOkPacket, OkPacketDeserializer, StmtPacket,
};
use mysql_common::proto::Binary;
use mysql_common::row::RowDeserializer;
use mysql_common::value::ServerSide;

use super::login::{self, CAPABILITIES, Challenge};
use super::wire::{EOF, OK, Wire, decode, encode, unexpected_packet};
use super::{Address, Column, Error, Rows, Value};
use crate::pool::PooledSession;
use crate::sql::MAX_RESULT;
use crate::{Network, with_timeout};

/// MySQL's error for a statement that cannot be prepared, such as `START TRANSACTION`.
const ER_UNSUPPORTED_PS: u16 = 1295;

/// Bytes that a row or a value takes beside its content.
const OVERHEAD: usize = 48;

/// An authenticated session.
pub(super) struct Session {
    wire: Wire,
    challenge: Challenge,
    address: Address,
}

#[async_trait]
impl PooledSession for Session {
    type Address = Address;

    const PRODUCT: &'static str = "MySQL";

    async fn open(network: &dyn Network, address: &Address) -> crate::Result<Self> {
        let server = &address.url.name;
        let connect = async {
            Box::pin(login::connect(network, address)).await.map_err(|error| crate::Error::unavailable(server, error))
        };
        let (wire, challenge) = with_timeout(server, connect).await?;
        Ok(Self { wire, challenge, address: address.clone() })
    }

    fn address(&self) -> &Address {
        &self.address
    }

    fn is_closed(&mut self) -> bool {
        self.wire.is_closed()
    }

    async fn ping(&mut self) -> bool {
        self.command(Command::COM_PING, "").await.is_ok()
    }

    async fn reset(&mut self) -> bool {
        self.challenge.log_in_again(&mut self.wire, &self.address).await.is_ok()
    }

    /// Only closes the socket. Behind a Service, `KILL` could reach another server, where the ID is that of another session.
    async fn cancel(self, _: &dyn Network) {}
}

impl Session {
    /// Prepares, runs and closes a statement.
    pub(super) async fn query(&mut self, sql: &str, parameters: &[Value]) -> Result<Rows, Error> {
        let statement: StmtPacket = match self.command(Command::COM_STMT_PREPARE, sql).await {
            Err(Error::Server { code: ER_UNSUPPORTED_PS, .. }) if parameters.is_empty() => {
                return self.run_unprepared(sql).await;
            }
            response => decode(&response?, ())?,
        };
        for count in [statement.num_params(), statement.num_columns()] {
            self.read_columns(count, &mut 0).await?;
        }

        let result = self.execute(&statement, parameters).await;
        if result.as_ref().err().is_none_or(Error::keeps_session) {
            self.wire.send_command(&encode(&ComStmtClose::new(statement.statement_id()))).await?;
        }
        result
    }

    /// Sends a command, and returns the first packet of the response.
    async fn command(&mut self, command: Command, argument: &str) -> Result<Vec<u8>, Error> {
        self.wire.send_command(&[&[command as u8][..], argument.as_bytes()].concat()).await?;
        self.wire.receive().await
    }

    /// Runs a statement that has neither parameters nor rows.
    async fn run_unprepared(&mut self, sql: &str) -> Result<Rows, Error> {
        match self.command(Command::COM_QUERY, sql).await?.first() {
            Some(&OK) => Ok(Rows::default()),
            _ => Err(io::Error::other("statements that cannot be prepared must not return rows").into()),
        }
    }

    async fn execute(&mut self, statement: &StmtPacket, parameters: &[Value]) -> Result<Rows, Error> {
        let (expected, given) = (usize::from(statement.num_params()), parameters.len());
        if expected != given {
            return Err(Error::Parameter(format!("the statement needs {expected} parameters, but got {given}")));
        }
        let (request, exceeds_packet) = ComStmtExecuteRequestBuilder::new(statement.statement_id()).build(parameters);
        if exceeds_packet {
            return Err(Error::Parameter("the parameters of the statement exceed 16 MiB".to_owned()));
        }

        self.wire.send_command(&encode(&request)).await?;
        let (first, mut status) = self.read_result().await?;
        // A stored procedure has several results.
        while status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) {
            status = self.read_result().await?.1;
        }
        Ok(first)
    }

    async fn read_result(&mut self) -> Result<(Rows, StatusFlags), Error> {
        let header = self.wire.receive().await?;
        if header.first() == Some(&OK) {
            let outcome: OkPacketDeserializer<'_, CommonOkPacket> = decode(&header, CAPABILITIES)?;
            return Ok((Rows::default(), outcome.into_inner().status_flags()));
        }

        let count = ParseBuf(&header).checked_eat_lenenc_int().and_then(|count| u16::try_from(count).ok());
        let count = count.filter(|count| *count > 0).ok_or_else(unexpected_packet)?;
        let (mut rows, mut size) = (Vec::new(), 0);
        let columns = self.read_columns(count, &mut size).await?;

        loop {
            let packet = self.wire.receive().await?;
            if let [EOF, _, _, low, high] = packet[..] {
                return Ok((
                    Rows { columns, rows, size },
                    StatusFlags::from_bits_truncate(u16::from_le_bytes([low, high])),
                ));
            }

            add_size(&mut size, packet.len() + OVERHEAD * (columns.len() + 1))?;
            let row: RowDeserializer<ServerSide, Binary> = decode(&packet, Arc::clone(&columns))?;
            rows.push(row.into_inner().unwrap_raw().into_iter().flatten().collect());
        }
    }

    async fn read_columns(&mut self, count: u16, size: &mut usize) -> Result<Arc<[Column]>, Error> {
        let mut columns: Vec<Column> = Vec::new();
        for _ in 0..count {
            let packet = self.wire.receive().await?;
            add_size(size, packet.len() + size_of::<Column>())?;
            columns.push(decode(&packet, ())?);
        }

        if count > 0 && self.wire.receive().await?.first() != Some(&EOF) {
            return Err(unexpected_packet().into());
        }
        Ok(columns.into())
    }
}

/// Logs in, runs a statement and resets the session, with `responses` in place of a server. This is for fuzzing.
///
/// # Errors
/// The responses are invalid or incomplete, or report an error.
pub fn replay(address: &Address, responses: Vec<u8>) -> Result<Rows, Error> {
    let exchange = async {
        let wire = Wire::new(Box::new(tokio::io::join(Cursor::new(responses), tokio::io::sink())));
        let (wire, challenge) = login::log_in(wire, address, ready(Err(io::ErrorKind::Unsupported.into()))).await?;
        let mut session = Session { wire, challenge, address: address.clone() };
        let rows = session.query("", &[]).await?;
        session.challenge.log_in_again(&mut session.wire, address).await?;
        Ok(rows)
    };
    // Nothing waits for I/O.
    exchange.now_or_never().unwrap_or(Err(Error::Timeout))
}

fn add_size(total: &mut usize, bytes: usize) -> Result<(), Error> {
    *total += bytes;
    if *total > MAX_RESULT { Err(Error::ResultTooLarge) } else { Ok(()) }
}

#[test]
fn the_seeds_of_the_fuzz_target_are_whole_sessions() {
    let address = Address::parse("mysql://user:secret@server/shop").unwrap();
    let seeds = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz/seeds/mysql");
    for (name, rows) in [("rows", 2), ("rsa-login", 0), ("procedure", 1), ("unprepared", 0)] {
        let result = replay(&address, std::fs::read(seeds.join(name)).unwrap());
        assert_eq!(result.unwrap_or_else(|error| panic!("{name}: {error}")).rows.len(), rows, "{name}");
    }
}
