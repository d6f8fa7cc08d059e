//! A minimal HTTP/1.1 client, for probes and for reading metrics.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A parsed HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAnswer {
    /// The status code.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl HttpAnswer {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// Sends one request on a new connection, and reads the answer.
///
/// # Errors
///
/// The connection failed, or the answer is not HTTP/1.1.
pub async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (method, path): (&str, &str),
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<HttpAnswer> {
    let mut request = format!("{method} {path} HTTP/1.1\r\n");
    let len = body.len().to_string();
    let len = ("content-length", len.as_str());
    for (name, value) in headers.iter().copied().chain((!body.is_empty()).then_some(len)) {
        request.extend([name, ": ", value, "\r\n"]);
    }
    stream.write_all(format!("{request}\r\n{body}").as_bytes()).await?;
    stream.flush().await?;
    let mut bytes = Vec::new();
    // Some servers announce that they close the connection, but wait for the client to do it.
    while !is_whole(&bytes) && stream.read_buf(&mut bytes).await? > 0 {}
    let answer = String::from_utf8(bytes).map_err(io::Error::other)?;
    parse(&answer).ok_or_else(|| io::Error::other(format!("this is not HTTP/1.1: {answer:?}")))
}

/// Whether an answer with a known length has arrived completely.
fn is_whole(answer: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(answer) else { return false };
    let answer = parse(text);
    answer.is_some_and(|answer| {
        let len = answer.header("content-length").and_then(|len| len.parse().ok());
        len.is_some_and(|len: usize| answer.body.len() >= len)
    })
}

fn parse(answer: &str) -> Option<HttpAnswer> {
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    let header = |line: &str| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_ascii_lowercase(), value.trim().to_owned()))
    };
    let headers = lines.map(header).collect::<Option<Vec<_>>>()?;
    Some(HttpAnswer { status, headers, body: body.to_owned() })
}
