//! The handshake: capabilities, TLS and authentication.

use std::io;
use std::sync::Arc;

use crypto::tls::ServerVerifier;
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::{CapabilityFlags, Command};
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest};

use super::wire::{OK, Wire, decode, encode, unexpected_packet, without_panic};
use super::{Address, Error};
use crate::Network;

/// Features of the protocol that the client uses. Without `CLIENT_LOCAL_FILES`, a server cannot ask for files.
pub(super) const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_LONG_PASSWORD)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PS_MULTI_RESULTS);

/// ID of the collation `utf8mb4_general_ci`, and the first server version for which the library selects it.
const UTF8MB4: u8 = 45;
const UTF8MB4_VERSION: (u16, u16, u16) = (5, 5, 3);

/// Packet size that the client announces: the protocol's maximum. [`Wire`] enforces the real limit.
const ANNOUNCED_PACKET_SIZE: u32 = 1 << 30;

/// Maximum number of responses in one authentication: a change of method, a step of that method, and the outcome.
const MAX_STEPS: usize = 3;

/// Maximum size of the server's RSA key as PEM, which limits the time of an encryption. A key of 4096 bits has 800 bytes.
const MAX_KEY_SIZE: usize = 1 << 10;

/// First bytes of the server's packets during authentication.
const MORE_DATA: u8 = 0x01;
const SWITCH_METHOD: u8 = 0xfe;

/// Messages of `caching_sha2_password`.
const REQUEST_KEY: u8 = 2;
const PASSWORD_IS_CACHED: u8 = 3;
const PASSWORD_IS_NEEDED: u8 = 4;

/// The authentication method and the random bytes that the server named last.
pub(super) struct Challenge {
    method: AuthPlugin<'static>,
    nonce: Vec<u8>,
}

/// Connects and logs in.
pub(super) async fn connect(network: &dyn Network, address: &Address) -> Result<(Wire, Challenge), Error> {
    let wire = Wire::new(Box::new(network.connect(&address.url.host, address.url.port).await?));
    log_in(wire, address, tls_config(network, address)).await
}

/// Logs in on a new connection. `tls` is awaited only if the address requires TLS.
pub(super) async fn log_in(
    mut wire: Wire,
    address: &Address,
    tls: impl Future<Output = io::Result<Arc<rustls::ClientConfig>>>,
) -> Result<(Wire, Challenge), Error> {
    let packet = wire.receive().await?;
    let greeting: HandshakePacket<'_> = decode(&packet, ())?;

    let mut capabilities = CAPABILITIES & greeting.capabilities();
    capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, !address.database.is_empty());
    capabilities.set(CapabilityFlags::CLIENT_SSL, address.uses_tls);
    if address.uses_tls {
        if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            return Err(io::Error::other("it does not offer TLS, which the address requires").into());
        }
        wire.send(&encode(&SslRequest::new(capabilities, ANNOUNCED_PACKET_SIZE, UTF8MB4))).await?;
        wire = wire.with_tls(&address.url.host, tls.await?).await?;
    }

    // The server switches to the user's method if this is the wrong one.
    let method = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let mut challenge = Challenge { method, nonce: greeting.nonce() };
    let response = encode(&HandshakeResponse::new(
        Some(challenge.proof(address)?),
        UTF8MB4_VERSION,
        Some(address.user()),
        (!address.database.is_empty()).then_some(address.database.as_bytes()),
        Some(challenge.method.clone()),
        capabilities,
        None,
        ANNOUNCED_PACKET_SIZE,
    ));
    wire.send(&response).await?;

    challenge.complete(&mut wire, address).await?;
    Ok((wire, challenge))
}

async fn tls_config(network: &dyn Network, address: &Address) -> io::Result<Arc<rustls::ClientConfig>> {
    if address.verifies_certificate {
        return network.tls().await;
    }
    Ok(Arc::new(ServerVerifier::any_certificate().client_config().map_err(io::Error::other)?.with_no_client_auth()))
}

impl Challenge {
    /// Starts a new session on the same connection. Unlike `COM_RESET_CONNECTION`, this also restores the default database.
    pub(super) async fn log_in_again(&mut self, wire: &mut Wire, address: &Address) -> Result<(), Error> {
        let proof = self.proof(address)?;
        let terminated = |text: &[u8]| [text, b"\0"].concat();

        let mut packet = vec![Command::COM_CHANGE_USER as u8];
        packet.extend(terminated(address.user()));
        packet.push(u8::try_from(proof.len()).map_err(io::Error::other)?);
        packet.extend(proof);
        packet.extend(terminated(address.database.as_bytes()));
        packet.extend(u16::from(UTF8MB4).to_le_bytes());
        packet.extend(terminated(self.method.as_bytes()));

        wire.send_command(&packet).await?;
        self.complete(wire, address).await
    }

    /// Returns the hash that proves knowledge of the password. It is empty without a password.
    fn proof(&self, address: &Address) -> io::Result<Vec<u8>> {
        let proof = match &self.method {
            AuthPlugin::MysqlNativePassword => scramble_native(&self.nonce, address.password()).map(Vec::from),
            AuthPlugin::CachingSha2Password => {
                let nonce = self.nonce.as_slice().try_into().map_err(|_| unexpected_packet())?;
                scramble_sha256(nonce, address.password()).map(Vec::from)
            }
            other => {
                let name = String::from_utf8_lossy(other.as_bytes());
                let remedy = "use caching_sha2_password or mysql_native_password";
                return Err(io::Error::other(format!("the authentication plugin {name} is not supported: {remedy}")));
            }
        };
        Ok(proof.unwrap_or_default())
    }

    /// Responds to the server until it accepts or rejects the login.
    async fn complete(&mut self, wire: &mut Wire, address: &Address) -> Result<(), Error> {
        for _ in 0..MAX_STEPS {
            let packet = wire.receive().await?;
            match (packet.as_slice(), self.method == AuthPlugin::CachingSha2Password) {
                ([OK, ..], _) => return Ok(()),
                ([SWITCH_METHOD, ..], _) => {
                    let request: AuthSwitchRequest<'_> = decode(&packet, ())?;
                    *self = Self { method: request.auth_plugin().into_owned(), nonce: request.plugin_data().to_vec() };
                    wire.send(&self.proof(address)?).await?;
                }
                ([MORE_DATA, PASSWORD_IS_CACHED], true) => {}
                ([MORE_DATA, PASSWORD_IS_NEEDED], true) => self.send_password(wire, address).await?,
                _ => break,
            }
        }
        Err(unexpected_packet().into())
    }

    /// Sends the password itself: within TLS, or else encrypted with the server's RSA key.
    async fn send_password(&self, wire: &mut Wire, address: &Address) -> Result<(), Error> {
        let password = [address.password(), b"\0"].concat();
        if address.uses_tls {
            return Ok(wire.send(&password).await?);
        }

        wire.send(&[REQUEST_KEY]).await?;
        let packet = wire.receive().await?;
        let key =
            packet.strip_prefix(&[MORE_DATA]).filter(|key| key.len() <= MAX_KEY_SIZE).ok_or_else(unexpected_packet)?;

        let masked: Vec<u8> = password.iter().zip(self.nonce.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        let encrypted = without_panic(|| mysql_common::crypto::encrypt(&masked, key))?.map_err(io::Error::other)?;
        Ok(wire.send(&encrypted).await?)
    }
}
