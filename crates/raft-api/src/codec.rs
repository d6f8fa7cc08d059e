//! The codec of gRPC messages: prost, with buffers of suitable size.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::ProstCodec;

/// Encodes and decodes the messages of a call.
///
/// Each call has two buffers. Most messages are short, and allocators serve small sizes from a
/// cache, which they do not for tonic's default of 8 KiB. The buffers grow for longer messages.
#[derive(Clone, Debug)]
pub(crate) struct ShortCodec<T, U>(PhantomData<(T, U)>);

/// The initial size of a buffer: small enough for the per-thread cache of most allocators.
const BUFFER_BYTES: usize = 1000;

/// The bytes of a stream that are buffered before they are sent; tonic's default.
const YIELD_THRESHOLD_BYTES: usize = 32 << 10;

impl<T, U> Default for ShortCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for ShortCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER_BYTES, YIELD_THRESHOLD_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(BUFFER_BYTES, YIELD_THRESHOLD_BYTES))
    }
}
