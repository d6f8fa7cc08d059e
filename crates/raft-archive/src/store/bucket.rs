//! A bucket with the API of S3 as a store.

use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;

use super::client::Connector;
use super::{Content, Store};

/// It has a runtime of its own, so that signing and TLS take no time from the callers' one.
#[derive(Debug)]
pub(super) struct Bucket {
    s3: AmazonS3,
    prefix: Path,
    handle: Handle,
    runtime: Option<Runtime>,
}

/// The size of the parts of a large file. S3 takes 10,000 of them.
const PART_BYTES: usize = 16 << 20;

/// The time limit for an operation whose answer has begun and does not end.
const STALL_TIME_MAX: Duration = Duration::from_mins(1);

impl Bucket {
    pub(super) fn open(name: &str, prefix: &str) -> io::Result<Self> {
        // The caller repeats what fails, with the newest commands, so these retries are short.
        let retry_timeout = Duration::from_secs(20);
        let retry = RetryConfig { max_retries: 4, retry_timeout, ..RetryConfig::default() };
        let builder = AmazonS3Builder::from_env().with_bucket_name(name).with_retry(retry);
        let has = |keys: &[Key]| keys.iter().any(|key| builder.get_config_value(key).is_some());
        let sources = [
            Key::AccessKeyId,
            Key::WebIdentityTokenFile,
            Key::ContainerCredentialsRelativeUri,
            Key::ContainerCredentialsFullUri,
            Key::MetadataEndpoint,
        ];
        // The credentials of a machine at AWS must not go to the store of another provider.
        if has(&[Key::Endpoint, Key::S3Endpoint]) && !has(&sources) {
            return Err(io::Error::other(
                "AWS_ENDPOINT_URL is set without keys; set AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY",
            ));
        }
        let endpoints = [Key::Endpoint, Key::S3Endpoint].map(|key| builder.get_config_value(&key));
        if !endpoints.iter().flatten().all(|url| is_endpoint(url)) {
            return Err(io::Error::other(
                "AWS_ENDPOINT_URL is invalid; write for example https://s3.example.org:9000",
            ));
        }
        let s3 = builder.with_http_connector(Connector).build()?;
        let prefix = Path::parse(prefix).map_err(io::Error::other)?;
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).thread_name("bucket").enable_all().build()?;
        Ok(Self { s3, prefix, handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    fn path(&self, path: &str) -> Path {
        self.prefix.parts().chain(path.split('/').map(Into::into)).collect()
    }

    /// Waits for an operation that sends this many bytes.
    fn wait<T>(
        &self,
        bytes: usize,
        work: impl Future<Output = object_store::Result<T>>,
    ) -> io::Result<T> {
        let limit = STALL_TIME_MAX + super::client::time_to_send(bytes);
        self.handle.block_on(async { timeout(limit, work).await })?.map_err(explain)
    }

    /// Waits for each item of a stream, so that a long list needs no longer time limit.
    fn collect<T>(&self, mut items: BoxStream<'_, object_store::Result<T>>) -> io::Result<Vec<T>> {
        std::iter::from_fn(|| self.wait(0, items.try_next()).transpose()).collect()
    }
}

/// The error as one line, which begins with the remedy for the usual mistakes.
fn explain(error: object_store::Error) -> io::Error {
    let text = error.to_string().replace('\n', " ");
    let remedies = [
        ("NoSuchBucket", "the bucket does not exist; create it, or correct the URL"),
        ("InvalidAccessKeyId", "the store does not know AWS_ACCESS_KEY_ID; correct it"),
        ("SignatureDoesNotMatch", "the store refuses AWS_SECRET_ACCESS_KEY; correct it"),
        ("AccessDenied", "access is denied; let the keys list, read, write and delete there"),
        ("Connection refused", "the store does not answer; start it, or correct AWS_ENDPOINT_URL"),
    ];
    let text = match remedies.into_iter().find(|(sign, _)| text.contains(sign)) {
        Some((sign, remedy)) => format!("{remedy} ({sign})"),
        None => text,
    };
    io::Error::new(io::Error::from(error).kind(), text)
}

fn is_endpoint(url: &str) -> bool {
    let uri = url.parse::<http::Uri>();
    uri.is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && !url.contains('@'))
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // A runtime that is simply dropped waits for its threads, which panics in async code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Store for Bucket {
    fn put(&self, path: &str, content: Content<'_>) -> io::Result<()> {
        let mut upload =
            Upload { bucket: self, path: self.path(path), part: Vec::new(), parts: None };
        let written = content(&mut upload).and_then(|()| upload.finish());
        if let Some(parts) = upload.parts.as_mut().filter(|_| written.is_err()) {
            // The first error is the one to report.
            _ = self.wait(0, parts.abort());
        }
        written
    }

    fn get(&self, path: &str) -> io::Result<Box<dyn Read + Send + '_>> {
        let chunks = self.wait(0, self.s3.get(&self.path(path)))?.into_stream();
        Ok(Box::new(Download { bucket: self, chunks, chunk: Bytes::new() }))
    }

    fn list(&self, folder: &str, from: &str) -> io::Result<Vec<(String, u64)>> {
        let (offset, folder) = (self.path(&format!("{folder}/{from}")), self.path(folder));
        let files = self.collect(self.s3.list_with_offset(Some(&folder), &offset))?.into_iter();
        Ok(files
            .filter_map(|file| Some((file.location.filename()?.to_owned(), file.size)))
            .collect())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let found = self.wait(0, self.s3.list_with_delimiter(Some(&self.prefix)))?.common_prefixes;
        Ok(found.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    fn delete(&self, paths: &[String]) -> io::Result<()> {
        let paths: Vec<_> = paths.iter().map(|path| Ok(self.path(path))).collect();
        let deleted = self.s3.delete_stream(stream::iter(paths).boxed()).map(|path| match path {
            Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        });
        self.collect(deleted.boxed()).map(drop)
    }
}

/// A file that is being written: in one request, or in parts if it is large.
struct Upload<'a> {
    bucket: &'a Bucket,
    path: Path,
    part: Vec<u8>,
    parts: Option<Box<dyn MultipartUpload>>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> io::Result<()> {
        let (bucket, part) = (self.bucket, std::mem::take(&mut self.part));
        let parts = match &mut self.parts {
            Some(parts) => parts,
            None => self.parts.insert(bucket.wait(0, bucket.s3.put_multipart(&self.path))?),
        };
        bucket.wait(part.len(), parts.put_part(part.into()))
    }

    fn finish(&mut self) -> io::Result<()> {
        let bucket = self.bucket;
        if self.parts.is_none() {
            let all = std::mem::take(&mut self.part);
            return bucket.wait(all.len(), bucket.s3.put(&self.path, all.into())).map(drop);
        }
        self.send_part()?;
        self.parts
            .iter_mut()
            .try_for_each(|parts| bucket.wait(PART_BYTES, parts.complete()).map(drop))
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES && !bytes.is_empty() {
            self.send_part()?;
        }
        let len = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file that is being read.
struct Download<'a> {
    bucket: &'a Bucket,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    chunk: Bytes,
}

impl Read for Download<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.bucket.wait(0, self.chunks.try_next())? else {
                self.chunks = stream::empty().boxed();
                return Ok(0);
            };
            self.chunk = chunk;
        }
        let len = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}
