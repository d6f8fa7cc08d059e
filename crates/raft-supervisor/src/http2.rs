//! Frames of HTTP/2 (RFC 9113) without a library, for tests that violate the protocol and for the
//! clients of benchmarks, which have to be cheap.

/// The frame with a part of a body.
pub const DATA: u8 = 0;
/// The frame that begins a stream, or ends it with trailers.
pub const HEADERS: u8 = 1;
/// The frame that ends a stream at once.
pub const RST_STREAM: u8 = 3;
/// The frame with the sender's settings.
pub const SETTINGS: u8 = 4;
/// The frame that the receiver sends back.
pub const PING: u8 = 6;
/// The frame that ends a connection.
pub const GO_AWAY: u8 = 7;
/// The frame that allows the receiver to send more.
pub const WINDOW_UPDATE: u8 = 8;
/// The frame with more headers.
pub const CONTINUATION: u8 = 9;

/// The flag of the last frame of a stream. On SETTINGS and PING the same bit is ACK.
pub const END_STREAM: u8 = 1;
/// The flag of the last frame with headers.
pub const END_HEADERS: u8 = 4;

/// The length of the header of a frame.
pub const HEAD_BYTES: usize = 9;

/// The start of a connection: the client's preface, and a frame with these settings.
pub fn preface(settings: &[u8]) -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &*frame(SETTINGS, 0, 0, settings)].concat()
}

/// The first nine bytes of a frame.
pub fn head(kind: u8, flags: u8, stream: u32, len: u32) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..3].copy_from_slice(&len.to_be_bytes()[1..]);
    head[3..5].copy_from_slice(&[kind, flags]);
    head[5..].copy_from_slice(&stream.to_be_bytes());
    head
}

/// A frame.
///
/// # Panics
///
/// If the payload has 4 GiB or more.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("frames are small");
    [&head(kind, flags, stream, len), payload].concat()
}

/// The headers of a gRPC call to this path. Names come from the table of RFC 7541: POST, http,
/// :authority, :path, content-type. etcd 3.7 refuses a call without an authority.
///
/// # Panics
///
/// If the path has 127 bytes or more.
pub fn headers(path: &str) -> Vec<u8> {
    let text = |text: &str| {
        let len = u8::try_from(text.len()).ok().filter(|len| *len < 127).expect("it is short");
        [&[len], text.as_bytes()].concat()
    };
    let (authority, kind) = (text("localhost"), text("application/grpc"));
    [&[0x83, 0x86, 0x01][..], &authority, &[0x04], &text(path), &[0x0f, 0x10], &kind].concat()
}
