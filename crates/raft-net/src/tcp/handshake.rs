//! The handshake on a byte stream, with a time limit.
//!
//! It never reads beyond its last byte.

use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use raft_core::FailedHandshake;
use raft_core::Identity;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::Fault;
use crate::frame::{
    Frame, FrameError, FrameReader, HANDSHAKE_VERSION, HEADER_BYTES, Kind, put_frame,
};
use crate::hello::{Hello, Installation, Refusal, Welcome, put_identity};

/// The first bytes of every connection, which identify the protocol.
pub(super) const PREFACE: &[u8; 8] = b"raft/net";

/// Maximum body of a handshake frame.
pub(super) const HANDSHAKE_BYTES_MAX: u64 = 1024;

/// The first bytes of a TLS connection.
pub(super) const TLS_HANDSHAKE: [u8; 2] = [22, 3];

/// The reason why a handshake failed without an answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The other end uses another protocol.
    #[error("the remote side does not use the Raft peer protocol")]
    NotRaft,
    /// The other end uses TLS, this one plaintext.
    #[error("the remote side uses TLS, but this node uses plaintext")]
    Encrypted,
    /// The TLS handshake failed.
    #[cfg(feature = "tls")]
    #[error("{0}")]
    Tls(crate::tls::TlsError),
    /// The handshake timed out.
    #[error("the handshake took longer than {0:?}")]
    Silent(Duration),
    /// The other end sent an invalid frame.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// The other end accepted us, but has another identity or version than requested.
    #[error(
        "the peer responded with an unexpected identity or protocol version (it identifies as {})"
    , .0.identity)]
    Misplaced(Welcome),
    /// The connection failed.
    #[error("{0}")]
    Io(io::Error),
}

impl HandshakeError {
    /// How the handshake failed, if the other end may be a node with other settings of TLS.
    pub(super) fn tls_mismatch(&self) -> Option<FailedHandshake> {
        #[cfg(feature = "tls")]
        if let Self::Tls(error) = self {
            use crate::tls::TlsError::{Plaintext, Rejected, Untrusted};
            if matches!(error, Rejected { .. }) {
                return Some(FailedHandshake::RejectedByCaller);
            }
            let is_mismatch = matches!(error, Plaintext | Untrusted { .. });
            return is_mismatch.then_some(FailedHandshake::Unidentified);
        }
        matches!(self, Self::Encrypted).then_some(FailedHandshake::Unidentified)
    }

    /// Whether it timed out: the path may drop large packets.
    pub(super) fn is_silence(&self) -> bool {
        #[cfg(feature = "tls")]
        if matches!(self, Self::Tls(crate::tls::TlsError::Silent(_))) {
            return true;
        }
        matches!(self, Self::Silent(_))
    }

    /// Whether the other end closed the connection without giving a reason, as a process does when
    /// it stops.
    pub(super) fn is_hang_up(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

        #[cfg(feature = "tls")]
        if matches!(self, Self::Tls(crate::tls::TlsError::HungUp)) {
            return true;
        }
        let Self::Io(error) = self else { return false };
        matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
    }

    /// The counter for this error; `None` for network errors.
    pub(super) fn fault(&self) -> Option<Fault> {
        match self {
            Self::NotRaft => Some(Fault::NotRaft),
            Self::Encrypted => Some(Fault::Encrypted),
            #[cfg(feature = "tls")]
            Self::Tls(error) => error.fault(),
            Self::Silent(_) => Some(Fault::Silent),
            Self::Frame(error) => Some(error.fault()),
            Self::Misplaced(_) => Some(Fault::Misplaced),
            Self::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Some(Fault::Truncated)
            }
            Self::Io(_) => None,
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        // With TLS 1.3 a client learns only from the first read that its certificate was rejected.
        #[cfg(feature = "tls")]
        let error = match crate::tls::TlsError::from_io(error) {
            Ok(error) => return Self::Tls(error),
            Err(error) => error,
        };
        Self::Io(error)
    }
}

/// The client side: sends the hello and checks the answer.
pub(super) async fn client_handshake(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
    limit: Duration,
) -> Result<Result<Welcome, Refusal>, HandshakeError> {
    check_response(within(limit, exchange_hello(stream, hello)).await?, hello)
}

/// Checks the answer to a hello.
pub(super) fn check_response(
    frame: Frame,
    hello: &Hello,
) -> Result<Result<Welcome, Refusal>, HandshakeError> {
    let response = if frame.kind == Kind::Refusal {
        Err(Refusal::decode(frame.body).map_err(FrameError::Body)?)
    } else {
        Ok(Welcome::decode(frame.expect(Kind::Welcome)?).map_err(FrameError::Body)?)
    };
    if let Ok(welcome) = response {
        let is_asked_for = welcome.identity.peer.node == hello.to;
        let is_ours = welcome.identity.cluster == hello.identity.cluster;
        let is_spoken = (hello.versions.min..=hello.versions.max).contains(&welcome.version);
        if !(is_asked_for && is_ours && is_spoken) {
            return Err(HandshakeError::Misplaced(welcome));
        }
    }
    Ok(response)
}

/// Sends the hello and reads the answer.
pub(super) async fn exchange_hello(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
) -> Result<Frame, HandshakeError> {
    let mut out = BytesMut::new();
    put_hello(hello, &mut out);
    write(stream, &out).await?;
    read_frame(stream).await
}

/// Appends the first bytes of a connection.
pub(super) fn put_hello(hello: &Hello, out: &mut BytesMut) {
    out.put_slice(PREFACE);
    put_frame(out, Kind::Hello, HANDSHAKE_VERSION, |out| hello.encode(out));
}

/// The server side: reads the hello.
pub(super) async fn read_hello(
    stream: &mut (impl AsyncRead + Unpin),
    limit: Duration,
) -> Result<Hello, HandshakeError> {
    within(limit, async {
        let mut preface = [0; PREFACE.len()];
        stream.read_exact(&mut preface).await?;
        if preface != *PREFACE {
            let is_tls = preface.starts_with(&TLS_HANDSHAKE);
            return Err(if is_tls { HandshakeError::Encrypted } else { HandshakeError::NotRaft });
        }
        let hello = read_frame(stream).await?.expect(Kind::Hello)?;
        Ok(Hello::decode(hello).map_err(FrameError::Body)?)
    })
    .await
}

/// The server side: sends the answer, which always includes the identity of this node.
pub(super) async fn answer_hello(
    stream: &mut (impl AsyncWrite + Unpin),
    me: Identity,
    installation: Installation,
    response: Result<u8, &Refusal>,
    limit: Duration,
) -> Result<(), HandshakeError> {
    let mut out = BytesMut::new();
    match response {
        Ok(version) => {
            let welcome = Welcome { version, identity: me, installation };
            put_frame(&mut out, Kind::Welcome, HANDSHAKE_VERSION, |out| welcome.encode(out));
        }
        Err(refusal) => put_frame(&mut out, Kind::Refusal, HANDSHAKE_VERSION, |out| {
            refusal.encode(out);
            // A probing node does not know the cluster yet (`probe.rs`).
            put_identity(me, out);
        }),
    }
    within(limit, async { Ok(write(stream, &out).await?) }).await
}

/// Writes and flushes, because TLS buffers the data.
pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => Err(HandshakeError::Silent(limit)),
    }
}

/// Reads exactly one frame.
pub(super) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<Frame, HandshakeError> {
    let mut bytes = vec![0; HEADER_BYTES];
    // A TLS server answers plaintext with an alert of seven bytes. Interpreted as a frame header,
    // its length would exceed the limit.
    stream.read_exact(&mut bytes[..4]).await?;
    if matches!(bytes[..4], [21, 3, 1..=4, 0]) {
        return Err(HandshakeError::Encrypted);
    }
    stream.read_exact(&mut bytes[4..]).await?;
    let found = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    if u64::from(found) > HANDSHAKE_BYTES_MAX {
        let bytes_max = HANDSHAKE_BYTES_MAX;
        return Err(FrameError::Oversize { found: found.into(), bytes_max }.into());
    }
    let body = usize::try_from(found).unwrap_or_default();
    bytes.resize(HEADER_BYTES + body, 0);
    stream.read_exact(&mut bytes[HEADER_BYTES..]).await?;
    let whole = Bytes::from(bytes);
    let mut reader = FrameReader::new(&whole[..], HANDSHAKE_VERSION, HANDSHAKE_BYTES_MAX);
    reader.read().await?;
    Ok(reader.next()?.expect("the bytes are exactly one frame"))
}

#[cfg(test)]
mod tests {
    use raft_core::{ClusterId, Identity, Incarnation, NodeId, Peer};
    use tokio::io::duplex;

    use super::*;
    use crate::Class;
    use crate::hello::{Purpose, RefusalCode, VersionRange};

    const LIMIT: Duration = Duration::from_secs(2);

    fn identity(node: u64) -> Identity {
        let peer = Peer { node: NodeId::new(node).unwrap(), incarnation: Incarnation::new(5) };
        Identity { cluster: ClusterId::new(1), peer }
    }

    fn hello() -> Hello {
        let (identity, to) = (identity(1), NodeId::new(2).unwrap());
        let (versions, address) = (VersionRange::SPOKEN, String::new());
        let purpose = Purpose::Messages(Class::Control);
        let installation = Installation::UNKNOWN;
        Hello {
            versions,
            identity,
            to,
            purpose,
            address,
            application_version: 2,
            installation,
            listening: Vec::new(),
            evidence: Bytes::new(),
        }
    }

    fn welcome(version: u8, identity: Identity) -> Welcome {
        Welcome { version, identity, installation: Installation([3, 4]) }
    }

    /// Both ends of a handshake agree on its result, whether it succeeds or not.
    #[tokio::test]
    async fn the_response_reaches_the_node_that_dials() {
        let welcome = welcome(1, identity(2));
        let refusal = Refusal { code: RefusalCode::OwnId, sentence: "no".to_owned() };
        for response in [Ok(&welcome), Err(&refusal)] {
            let (mut dialer, mut acceptor) = duplex(64);
            let (hello, no) = (hello(), refusal.clone());
            let accepting = async {
                let received = read_hello(&mut acceptor, LIMIT).await.unwrap();
                let version = response.map(|welcome| welcome.version);
                let Welcome { identity, installation, .. } = welcome;
                answer_hello(&mut acceptor, identity, installation, version, LIMIT).await.unwrap();
                received
            };
            let (result, received) =
                tokio::join!(client_handshake(&mut dialer, &hello, LIMIT), accepting);
            assert_eq!(received, hello);
            assert_eq!(result.unwrap(), response.map_or(Err(no), |welcome| Ok(*welcome)));
        }
    }

    /// A handshake without data, or with incomplete data, times out on either end.
    #[tokio::test(start_paused = true)]
    async fn silence_is_cut_off() {
        let (mut ours, mut theirs) = duplex(4096);
        let error = read_hello(&mut ours, LIMIT).await.unwrap_err();
        assert!(matches!(error, HandshakeError::Silent(LIMIT)), "{error}");
        theirs.write_all(&PREFACE[..5]).await.unwrap();
        assert!(matches!(read_hello(&mut ours, LIMIT).await, Err(HandshakeError::Silent(_))));
        let error = client_handshake(&mut theirs, &hello(), LIMIT).await.unwrap_err();
        assert_eq!(error.fault(), Some(Fault::Silent));
    }

    /// An answer with the wrong node, cluster or version is an error.
    #[tokio::test]
    async fn a_welcome_from_another_is_not_believed() {
        let mut foreign = identity(2);
        foreign.cluster = ClusterId::new(9);
        let wrong = [welcome(1, identity(3)), welcome(1, foreign), welcome(8, identity(2))];
        for welcome in wrong {
            let (mut dialer, mut acceptor) = duplex(4096);
            let (me, version) = (welcome.identity, Ok(welcome.version));
            answer_hello(&mut acceptor, me, welcome.installation, version, LIMIT).await.unwrap();
            let error = client_handshake(&mut dialer, &hello(), LIMIT).await.unwrap_err();
            assert_eq!(error.fault(), Some(Fault::Misplaced));
        }
    }

    /// Another protocol, an oversized length and a truncated hello are distinguished.
    #[tokio::test]
    async fn nonsense_is_named() {
        let oversize = [&PREFACE[..], &[255; 10]].concat();
        let cases: [(&[u8], Fault); 3] = [
            (b"GET / HTTP/1.1\r\n\r\n", Fault::NotRaft),
            (&oversize, Fault::Oversize),
            (&PREFACE[..], Fault::Truncated),
        ];
        for (mut bytes, fault) in cases {
            let error = read_hello(&mut bytes, LIMIT).await.unwrap_err();
            assert_eq!(error.fault(), Some(fault), "{error}");
        }
    }
}
