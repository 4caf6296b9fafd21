//! Complete handshakes with servers that have various certificates.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey, date_time_ymd};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};

use super::*;

const NAME: &str = "a.example";

struct Server {
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

/// Returns the parameters of `openssl req -x509`, which marks a certificate as a CA.
fn ca_parameters() -> CertificateParams {
    let mut parameters = CertificateParams::new([NAME.to_owned()]).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

impl Server {
    fn self_signed(parameters: &CertificateParams) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { certificate: parameters.self_signed(&key).unwrap().into(), key }
    }

    /// Creates a certificate without the first and the last field of version 3: the version and the extensions.
    fn version_1() -> Self {
        let split = |der: &[u8]| yasna::parse_der(der, |all| all.collect_sequence_of(|one| one.read_der())).unwrap();
        let join = |fields: &[Vec<u8>]| {
            yasna::construct_der(|all| {
                all.write_sequence(|all| fields.iter().for_each(|one| all.next().write_der(one)));
            })
        };
        let Self { certificate, key } = Self::self_signed(&ca_parameters());

        let mut parts = split(&certificate);
        parts[0] = join(&split(&parts[0])[1..7]);
        let signature = key.sign(&parts[0]).unwrap();
        parts[2] = yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
        Self { certificate: join(&parts).into(), key }
    }

    fn roots(&self) -> TrustRoots {
        TrustRoots::new([self.certificate.clone()])
    }

    /// Returns the result of a handshake, which must be the same in TLS 1.2 and 1.3.
    fn handshake(&self, verifier: ServerVerifier, name: &'static str) -> Result<(), Error> {
        let client = Arc::new(verifier.client_config().unwrap().with_no_client_auth());
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der()).into();
        let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
        let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![self.certificate.clone()], key)));

        let [old, new] = [&rustls::version::TLS12, &rustls::version::TLS13].map(|version| -> Result<(), Error> {
            let server = ServerConfig::builder_with_provider(crate::provider().into());
            let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
            let mut server =
                Connection::from(ServerConnection::new(server.with_cert_resolver(identity.clone()).into())?);
            let mut client = Connection::from(ClientConnection::new(client.clone(), name.try_into().unwrap())?);
            while client.is_handshaking() {
                transfer(&mut client, &mut server)?;
                transfer(&mut server, &mut client)?;
            }
            Ok(())
        });
        assert_eq!(format!("{old:?}"), format!("{new:?}"));
        new
    }
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    from.write_tls(&mut bytes).unwrap();

    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn a_self_signed_certificate_is_accepted_only_if_it_is_trusted() {
    let (server, namesake) = (Server::self_signed(&ca_parameters()), Server::self_signed(&ca_parameters()));

    assert_eq!(server.handshake(ServerVerifier::new(server.roots()), NAME), Ok(()));
    for roots in [namesake.roots(), TrustRoots::new([])] {
        assert_eq!(server.handshake(ServerVerifier::new(roots), NAME), Err(CertificateError::UnknownIssuer.into()));
    }
}

#[test]
fn a_trusted_certificate_still_needs_the_name_and_must_be_current() {
    let server = Server::self_signed(&ca_parameters());
    let error = server.handshake(ServerVerifier::new(server.roots()), "b.example").unwrap_err().to_string();
    assert!(error.contains("not valid for name"), "{error}");
    assert_eq!(
        server.handshake(ServerVerifier::with_name_policy(server.roots(), Box::new(AnyName)), "b.example"),
        Ok(())
    );

    for (year, expected) in [(2001, CertificateError::Expired), (3001, CertificateError::NotValidYet)] {
        let mut parameters = ca_parameters();
        (parameters.not_before, parameters.not_after) = (date_time_ymd(year, 1, 1), date_time_ymd(year, 2, 1));
        let server = Server::self_signed(&parameters);
        assert_eq!(server.handshake(ServerVerifier::new(server.roots()), NAME), Err(expected.into()));
    }
}

#[test]
fn an_issued_certificate_is_trusted_through_its_ca_or_by_itself() {
    let (ca, key) =
        (Server::self_signed(&ca_parameters()), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let mut parameters = CertificateParams::new([NAME.to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, "server");
    let certificate = parameters.signed_by(&key, &Issuer::new(ca_parameters(), &ca.key)).unwrap().into();
    let server = Server { certificate, key };

    for roots in [ca.roots(), server.roots()] {
        assert_eq!(server.handshake(ServerVerifier::new(roots.clone()), NAME), Ok(()));
        assert!(server.handshake(ServerVerifier::new(roots), "b.example").is_err());
    }
    assert!(server.handshake(ServerVerifier::new(Server::self_signed(&ca_parameters()).roots()), NAME).is_err());
}

#[test]
fn version_1_is_accepted_unless_a_name_is_required() {
    let server = Server::version_1();

    assert_eq!(server.handshake(ServerVerifier::any_certificate(), NAME), Ok(()));
    assert_eq!(server.handshake(ServerVerifier::with_name_policy(server.roots(), Box::new(AnyName)), NAME), Ok(()));
    assert!(server.handshake(ServerVerifier::new(server.roots()), NAME).is_err());
}

#[test]
fn a_copy_of_a_certificate_is_useless_without_its_key() {
    for original in [Server::self_signed(&ca_parameters()), Server::version_1()] {
        let copy = Server {
            certificate: original.certificate,
            key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        };
        for verifier in
            [ServerVerifier::any_certificate(), ServerVerifier::with_name_policy(copy.roots(), Box::new(AnyName))]
        {
            assert_eq!(copy.handshake(verifier, NAME), Err(CertificateError::BadSignature.into()));
        }
    }
}
