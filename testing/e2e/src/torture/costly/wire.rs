//! Sends any request in any encoding, and drops the bytes of the answer without decoding them.

use std::error::Error;
use std::future::poll_fn;
use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use prost_reflect::{DescriptorPool, DynamicMessage};
use raft_api::bytes::Bytes;
use raft_api::prost::Message;
use raft_api::tonic::body::Body;
use raft_api::tonic::codegen::Service as _;
use raft_api::tonic::transport::{Channel, Endpoint};
use raft_api::tonic::{Code, Status};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::report::End;
use super::{MEMBERS, Run};
use crate::disk::Random;
use crate::torture::stage::pass;

/// The path of a method in gRPC, and its path in JSON if it has one.
#[derive(Clone, Copy)]
pub(super) struct Method(pub(super) &'static str, pub(super) Option<&'static str>);

/// A connection to one member, and the habits of its client. Clones share the connection.
#[derive(Clone)]
pub(super) struct Caller<'a> {
    run: &'a Run,
    kind: &'static str,
    member: usize,
    channel: Channel,
    encoding: Encoding,
    pub(super) token: &'a str,
    /// How long the client waits before it reads an answer.
    pub(super) pause: Duration,
    /// The time after which the client abandons a call.
    pub(super) patience: Duration,
    /// The deadline that the client tells the member.
    pub(super) deadline: Option<Duration>,
    /// Whether answers have no end, so that their first bytes count as the answer.
    pub(super) is_endless: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Grpc,
    Gzip,
    JsonHttp1,
    JsonHttp2,
}

/// Longer than the time after which a member gives up a write.
const PATIENCE: Duration = Duration::from_secs(15);

/// The time for which a client rests after each MiB of an answer, to leave the CPU to the members.
const REST: Duration = Duration::from_millis(10);

static PROTOCOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(raft_api::FILE_DESCRIPTOR_SET).expect("the protocol describes itself")
});

type Failure = Box<dyn Error>;

impl<'a> Caller<'a> {
    /// A connection of the plain user to a random member, with a random encoding.
    pub(super) fn new(run: &'a Run, kind: &'static str, random: &mut Random) -> Self {
        let member = random.below(MEMBERS);
        let endpoint = Endpoint::from_shared(run.url(member)).expect("the URL is right");
        let rare = [Encoding::Gzip, Encoding::JsonHttp1, Encoding::JsonHttp2];
        Self {
            run,
            kind,
            member,
            channel: endpoint.connect_lazy(),
            encoding: rare.get(random.below(7)).copied().unwrap_or(Encoding::Grpc),
            token: &run.tokens().plain,
            pause: Duration::ZERO,
            patience: PATIENCE,
            deadline: None,
            is_endless: false,
        }
    }

    /// Uses plain gRPC, because a debug build is too slow to encode many requests otherwise.
    pub(super) fn in_bulk(self) -> Self {
        Self { encoding: Encoding::Grpc, ..self }
    }

    pub(super) async fn call(&self, method: Method, request: impl Message) {
        self.repeat(1, method, &[request]).await;
    }

    /// Makes this many calls at once, each with all messages, and records how they end.
    pub(super) async fn repeat(&self, calls: usize, method: Method, messages: &[impl Message]) {
        let has_path = method.1.is_some() || !self.encoding.is_json();
        let encoding = if has_path { self.encoding } else { Encoding::Grpc };
        let mut body = Vec::new();
        for message in messages {
            let appended = encoding.append(method, message.encode_to_vec(), &mut body);
            appended.expect("a request can be encoded");
        }
        let body = Full::from(body);
        let call = async || {
            let (began, mut bytes) = (Instant::now(), 0);
            let exchange = async {
                let answer = self.send(encoding, method, body.clone()).await?;
                self.discard(answer, &mut bytes).await
            };
            let end = match timeout(self.patience, exchange).await {
                Ok(Ok(())) => End::Answered,
                Ok(Err(_)) if self.deadline.is_some_and(|it| began.elapsed() >= it) => {
                    End::Abandoned
                }
                Ok(Err(error)) => End::Refused(error.to_string()),
                Err(_) if self.is_endless && bytes > 0 => End::Answered,
                Err(_) => End::Abandoned,
            };
            let mut report = self.run.report();
            report.kinds.entry(self.kind).or_default().add(end.clone(), began.elapsed());
            report.encodings.entry(encoding.name()).or_default().add(end, began.elapsed());
        };
        join_all((0..calls).map(|_| call())).await;
    }

    async fn send(
        &self,
        encoding: Encoding,
        Method(grpc, json): Method,
        body: Full<Bytes>,
    ) -> Result<Response<Body>, Failure> {
        let mut request = match json.filter(|_| encoding.is_json()) {
            Some(path) => Request::post(format!("/v3/{path}")).header("authorization", self.token),
            None => Request::post(format!("/{grpc}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .header("token", self.token),
        };
        if encoding == Encoding::Gzip {
            request =
                request.header("grpc-encoding", "gzip").header("grpc-accept-encoding", "gzip");
        }
        if let Some(deadline) = self.deadline {
            request = request.header("grpc-timeout", format!("{}m", deadline.as_millis()));
        }
        if encoding == Encoding::JsonHttp1 {
            let host = format!("127.0.0.1:{}", self.run.ports[self.member]);
            let socket = TokioIo::new(TcpStream::connect(&host).await?);
            let (mut sender, connection) = http1::handshake(socket).await?;
            tokio::spawn(connection);
            let answer = sender.send_request(request.header("host", host).body(body)?).await?;
            return Ok(answer.map(Body::new));
        }
        let mut channel = self.channel.clone();
        poll_fn(|context| channel.poll_ready(context)).await?;
        Ok(channel.call(request.body(Body::new(body))?).await?)
    }

    /// Reads an answer to its end and counts its bytes. The error is that of the member.
    async fn discard(&self, answer: Response<Body>, bytes: &mut usize) -> Result<(), Failure> {
        let (head, mut body) = answer.into_parts();
        check_status(&head.headers)?;
        if !head.status.is_success() {
            return Err(json_error(&body.collect().await?.to_bytes()));
        }
        pass(self.pause).await;
        while let Some(frame) = body.frame().await.transpose()? {
            frame.trailers_ref().map_or(Ok(()), check_status)?;
            let Some(data) = frame.data_ref() else { continue };
            if data.starts_with(br#"{"error""#) {
                return Err(json_error(data));
            }
            let mebibytes = *bytes >> 20;
            *bytes += data.len();
            if *bytes >> 20 > mebibytes {
                pass(REST).await;
            }
        }
        Ok(())
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), Failure> {
    let error = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok);
    error.map_or(Ok(()), |status| Err(status.message().into()))
}

fn json_error(body: &[u8]) -> Failure {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = json["message"].as_str().or_else(|| json["error"]["message"].as_str());
    message.map_or_else(|| String::from_utf8_lossy(body).into(), Into::into)
}

impl Encoding {
    const fn name(self) -> &'static str {
        match self {
            Self::Grpc => "gRPC",
            Self::Gzip => "gRPC with gzip",
            Self::JsonHttp1 => "JSON over HTTP/1.1",
            Self::JsonHttp2 => "JSON over HTTP/2",
        }
    }

    const fn is_json(self) -> bool {
        matches!(self, Self::JsonHttp1 | Self::JsonHttp2)
    }

    fn append(
        self,
        method: Method,
        mut message: Vec<u8>,
        body: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        if self.is_json() {
            let (service, name) = method.0.split_once('/').ok_or("no service")?;
            let service = PROTOCOL.get_service_by_name(service).ok_or("unknown service")?;
            let method = service.methods().find(|it| it.name() == name).ok_or("unknown method")?;
            serde_json::to_writer(&mut *body, &DynamicMessage::decode(method.input(), &*message)?)?;
            body.push(b'\n');
            return Ok(());
        }
        // The start of a compressor costs too much for each of thousands of short messages.
        let is_compressed = self == Self::Gzip && body.is_empty();
        if is_compressed {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&message)?;
            message = encoder.finish()?;
        }
        body.push(is_compressed.into());
        body.extend_from_slice(&u32::try_from(message.len())?.to_be_bytes());
        body.extend_from_slice(&message);
        Ok(())
    }
}
