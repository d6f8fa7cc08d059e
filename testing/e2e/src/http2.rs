//! HTTP/2 frames without a library, for tests that violate RFC 9113.

/// The start of a connection: the preface and empty settings.
pub fn preface() -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &*frame(Kind::Settings, 0, 0, &[])].concat()
}

/// The kinds of frames that are sent here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A part of a body.
    Data = 0,
    /// Begins a stream.
    Headers = 1,
    /// Ends a stream at once.
    Reset = 3,
    /// The sender's settings.
    Settings = 4,
    /// More headers.
    Continuation = 9,
}

/// The flag of the last frame of a stream.
pub const END_STREAM: u8 = 1;
/// The flag of the last frame with headers.
pub const END_HEADERS: u8 = 4;

/// The header of a frame: its first nine bytes.
pub fn head(kind: Kind, flags: u8, stream: u32, len: u32) -> [u8; 9] {
    let mut head = [0; 9];
    head[..3].copy_from_slice(&len.to_be_bytes()[1..]);
    head[3..5].copy_from_slice(&[kind as u8, flags]);
    head[5..].copy_from_slice(&stream.to_be_bytes());
    head
}

/// A frame.
pub fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("a test writes small frames");
    [&head(kind, flags, stream, len), payload].concat()
}

/// The headers of a gRPC call to this path.
pub fn call(path: &str) -> Vec<u8> {
    // Names come from the table of RFC 7541: POST, http, :path, content-type.
    let text = |text: &str| {
        let len = u8::try_from(text.len()).ok().filter(|len| *len < 127);
        [&[len.expect("a test writes short headers")], text.as_bytes()].concat()
    };
    [&[0x83, 0x86, 0x04][..], &text(path), &[0x0f, 0x10], &text("application/grpc")].concat()
}
