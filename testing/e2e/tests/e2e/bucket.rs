//! A server with the API of S3 on loopback, behind a proxy that can fail.
//!
//! With `RAFT_TESTS_S3_PORT`, the tests use the server at that port of loopback instead. It needs
//! the keys below, and a bucket `backups`.

use std::sync::Arc;

use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s_fs::FileSystem;
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

const KEYS: [&str; 2] = ["test-access-key", "test-secret-key"];

/// What the proxy does with connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Works,
    Closes,
    Hangs,
}

pub(crate) struct Bucket {
    /// The value for `--backup-url`.
    pub(crate) url: String,
    /// Endpoint and keys, so that no client looks for credentials anywhere else.
    pub(crate) variables: Vec<(String, String)>,
    link: watch::Sender<Link>,
    _running: (JoinSet<()>, TempDir),
}

impl Bucket {
    pub(crate) async fn start() -> Self {
        let (mut tasks, dir) = (JoinSet::new(), tempfile::tempdir().unwrap());
        let server = match std::env::var("RAFT_TESTS_S3_PORT") {
            Ok(port) => port.parse().unwrap(),
            Err(_) => serve(&mut tasks, &dir).await,
        };
        let (listener, link) = (listen().await, watch::Sender::new(Link::Works));
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tasks.spawn(forward(listener, server, link.subscribe()));
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ACCESS_KEY_ID", KEYS[0]),
            ("AWS_SECRET_ACCESS_KEY", KEYS[1]),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let url = format!("s3://backups/test{}", dir.path().file_name().unwrap().display());
        Self { url, variables, link, _running: (tasks, dir) }
    }

    /// Changes the proxy, and ends the connections that are open.
    pub(crate) fn set(&self, link: Link) {
        self.link.send_replace(link);
    }
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

async fn serve(tasks: &mut JoinSet<()>, dir: &TempDir) -> u16 {
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let mut service = S3ServiceBuilder::new(FileSystem::new(dir.path()).unwrap());
    service.set_auth(SimpleAuth::from_single(KEYS[0], KEYS[1]));
    let (service, listener) = (Arc::new(service.build()), listen().await);
    let port = listener.local_addr().unwrap().port();
    tasks.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            tokio::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(stream), (*service).clone()),
            );
        }
    });
    port
}

async fn forward(listener: TcpListener, server: u16, link: watch::Receiver<Link>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut link = link.clone();
        let now = *link.borrow_and_update();
        tokio::spawn(async move {
            let mut server = TcpStream::connect(("127.0.0.1", server)).await.unwrap();
            _ = (client.set_nodelay(true), server.set_nodelay(true));
            tokio::select! {
                _ = copy_bidirectional(&mut client, &mut server), if now == Link::Works => {}
                _ = link.changed(), if now != Link::Closes => {}
                else => {}
            }
        });
    }
}
