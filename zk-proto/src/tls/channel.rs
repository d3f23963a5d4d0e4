//! Encrypts and decrypts one connection, with rustls's unbuffered API.

use core::mem;

use bytes::{Buf, Bytes, BytesMut};
use rustls::{
    InvalidMessage,
    client::{ClientConnectionData, UnbufferedClientConnection},
    unbuffered::{ConnectionState, EncodeError, EncodeTlsData, EncryptError, InsufficientSizeError},
};

use super::{Tls, TlsError, error::with_advice};
use crate::{Server, Transmit};

const RECORD_HEADER_BYTES: usize = 5;

/// The most that TLS adds to a record, with any cipher and including the header.
const MAX_RECORD_OVERHEAD: usize = 128;

/// The most plaintext in one record.
const MAX_FRAGMENT_BYTES: usize = 16 * 1024;

/// How much to encrypt at a time. The ciphertext is then still in the processor's cache when the
/// transport writes it.
const ENCRYPT_BATCH_BYTES: usize = 4 * MAX_FRAGMENT_BYTES;

/// The most capacity to reserve at once for an empty plaintext buffer.
const PLAINTEXT_BUFFER_BYTES: usize = 4 * MAX_FRAGMENT_BYTES;

pub(super) struct Channel {
    connection: UnbufferedClientConnection,
    /// Ciphertext that rustls has not consumed: a partial record, or the first records of a
    /// handshake message that spans several.
    incoming: BytesMut,
    /// Decrypted bytes that the machine has not read yet.
    pub(super) plaintext: BytesMut,
    /// Messages of TLS itself: the handshake, and replies to key updates.
    tls_messages: BytesMut,
    /// The machine's output that is not encrypted yet.
    queued: Transmit,
    /// The memory of the last encrypted piece. It is used again once the transport has released it.
    encrypt_buffer: Bytes,
    is_established: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ChannelError {
    #[error("TLS: {0}")]
    Options(#[from] TlsError),
    #[error("TLS: the server does not answer with TLS; is this its plain-text port? ({0})")]
    NotTls(rustls::Error),
    #[error("TLS: {}", crate::session::ANSWER_IS_HTTP)]
    Http,
    #[error("TLS: {}", with_advice(.0))]
    Rustls(rustls::Error),
    #[error("TLS: the server has closed the connection")]
    Closed,
    #[error("TLS: the keys of this connection have reached their limit")]
    Exhausted,
}

enum WriteError {
    BufferTooSmall(InsufficientSizeError),
    Exhausted,
}

impl Channel {
    pub(super) fn new(tls: &Tls, server: &Server) -> Result<Self, ChannelError> {
        let (config, name) = tls.config_for(server)?;
        let connection = UnbufferedClientConnection::new(config, name).map_err(TlsError::from)?;
        let mut channel = Self {
            connection,
            incoming: BytesMut::new(),
            plaintext: BytesMut::new(),
            tls_messages: BytesMut::new(),
            queued: Transmit::default(),
            encrypt_buffer: Bytes::new(),
            is_established: false,
        };
        // Queues the `ClientHello`. There is no plaintext to consume yet.
        channel.process_or_queue_alert(&mut |_| {})?;
        Ok(channel)
    }

    pub(super) fn is_established(&self) -> bool {
        self.is_established
    }

    /// Empties `input`, and appends the plaintext of all complete records to `self.plaintext`.
    ///
    /// Calls `consume` whenever `self.plaintext` is full, so that the machine can remove complete
    /// frames from it, or reserve room for an incomplete one.
    pub(super) fn decrypt(
        &mut self,
        input: &mut BytesMut,
        consume: &mut dyn FnMut(&mut BytesMut),
    ) -> Result<(), ChannelError> {
        // First complete the ciphertext that an earlier call has left in `incoming`.
        while !self.incoming.is_empty() && !input.is_empty() {
            let bytes_to_copy = match missing_bytes(&self.incoming) {
                Some(rest_of_record) => rest_of_record.min(input.len()),
                // rustls is waiting for more records of the same message.
                None => input.len(),
            };
            self.incoming.extend_from_slice(&input[..bytes_to_copy]);
            input.advance(bytes_to_copy);
            self.process_or_queue_alert(consume)?;
        }
        let result = if input.is_empty() { Ok(()) } else { self.decrypt_in_place(input, consume) };
        if self.incoming.is_empty() {
            // An idle connection keeps no buffer.
            self.incoming = BytesMut::new();
        }
        result
    }

    /// Decrypts in the caller's buffer, by swapping it with the empty `incoming`. Copies only the
    /// unconsumed rest, usually part of one record.
    fn decrypt_in_place(
        &mut self,
        input: &mut BytesMut,
        consume: &mut dyn FnMut(&mut BytesMut),
    ) -> Result<(), ChannelError> {
        mem::swap(&mut self.incoming, input);
        let result = self.process_or_queue_alert(consume);
        mem::swap(&mut self.incoming, input);
        self.incoming.extend_from_slice(input);
        input.clear();
        result
    }

    /// Lets rustls process what has arrived. After an error, there may still be an alert to send.
    fn process_or_queue_alert(&mut self, consume: &mut dyn FnMut(&mut BytesMut)) -> Result<(), ChannelError> {
        let result = self.process_records(consume);
        if result.is_err() {
            // Poll rustls once more, for the alert that tells the server about the error.
            if let Ok(ConnectionState::EncodeTlsData(alert)) =
                self.connection.process_tls_records(&mut self.incoming).state
            {
                _ = encode_tls_message(alert, &mut self.tls_messages);
            }
        }
        result
    }

    /// Drives rustls until it needs more ciphertext.
    fn process_records(&mut self, consume: &mut dyn FnMut(&mut BytesMut)) -> Result<(), ChannelError> {
        loop {
            let Self { connection, incoming, plaintext, tls_messages, is_established, .. } = self;
            let ciphertext_bytes = incoming.len();
            let status = connection.process_tls_records(incoming);
            let mut discard = status.discard;
            let needs_input = match status.state {
                Err(error @ rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) if !*is_established => {
                    return Err(ChannelError::NotTls(error));
                }
                Err(error) => return Err(ChannelError::Rustls(error)),
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(ChannelError::Rustls)?;
                        append(plaintext, record.payload, ciphertext_bytes, consume);
                        discard += record.discard;
                    }
                    false
                }
                Ok(ConnectionState::EncodeTlsData(data)) => {
                    encode_tls_message(data, tls_messages)?;
                    false
                }
                Ok(ConnectionState::TransmitTlsData(data)) => {
                    // The data is in `tls_messages`, which is sent before any other output. So
                    // rustls may treat it as transmitted.
                    data.done();
                    false
                }
                Ok(ConnectionState::WriteTraffic(_)) => {
                    *is_established = true;
                    true
                }
                Ok(ConnectionState::BlockedHandshake) => true,
                Ok(ConnectionState::PeerClosed | ConnectionState::Closed) => return Err(ChannelError::Closed),
                // This client sends no early data, and cannot handle states that rustls adds later.
                Ok(state) => {
                    return Err(ChannelError::Rustls(rustls::Error::General(format!("unexpected state {state:?}"))));
                }
            };
            incoming.advance(discard);
            if needs_input {
                return Ok(());
            }
        }
    }

    pub(super) fn poll_tls_messages(&mut self) -> Option<Transmit> {
        if self.tls_messages.is_empty() { None } else { Some(self.tls_messages.split().freeze().into()) }
    }

    /// Takes output of the machine. All earlier output must have been encrypted.
    pub(super) fn queue(&mut self, transmit: Transmit) {
        self.queued = transmit;
    }

    pub(super) fn has_queued(&self) -> bool {
        self.queued.has_remaining()
    }

    /// Encrypts up to `ENCRYPT_BATCH_BYTES` of the queued output.
    pub(super) fn encrypt(&mut self) -> Result<Transmit, ChannelError> {
        let Self { connection, incoming, queued, .. } = self;
        let mut left = queued.remaining().min(ENCRYPT_BATCH_BYTES);
        // Reuse the previous buffer if the transport has dropped it. That saves zeroing a new one.
        let mut out = mem::take(&mut self.encrypt_buffer).try_into_mut().unwrap_or_default();
        // Each chunk of `queued` can end in a short record, with its own overhead. The 3 allows for
        // three chunks: a large payload, and the bytes before and after it.
        let estimate = left + (left / MAX_FRAGMENT_BYTES + 3) * MAX_RECORD_OVERHEAD;
        if out.len() < estimate {
            out.resize(estimate, 0);
        }
        let mut written = 0;
        while left > 0 {
            let chunk = &queued.chunk()[..left.min(queued.chunk().len())];
            // Only this call hands out the `WriteTraffic` state, which can encrypt.
            let state = connection.process_tls_records(incoming).state.map_err(ChannelError::Rustls)?;
            let ConnectionState::WriteTraffic(mut traffic) = state else {
                let what = format!("cannot write in state {state:?}, {} bytes are left", queued.remaining());
                return Err(ChannelError::Rustls(rustls::Error::General(what)));
            };
            written = write_growing(&mut out, written, |room| match traffic.encrypt(chunk, room) {
                Err(EncryptError::InsufficientSize(size)) => Err(WriteError::BufferTooSmall(size)),
                Err(EncryptError::EncryptExhausted) => Err(WriteError::Exhausted),
                Ok(written) => Ok(written),
            })?;
            let count = chunk.len();
            queued.advance(count);
            left -= count;
        }
        self.encrypt_buffer = out.freeze();
        Ok(self.encrypt_buffer.slice(..written).into())
    }

    /// Releases memory while there is nothing to send.
    pub(super) fn release_encrypt_buffer(&mut self) {
        self.encrypt_buffer = Bytes::new();
    }
}

/// Appends one decrypted record. `ciphertext_bytes` estimates how much plaintext is coming.
///
/// A record may hold the end of a large ZooKeeper frame and the start of the next one. Growing the
/// buffer would copy the large frame. So this fills it, lets `consume` remove the complete frames,
/// and only then appends the rest.
fn append(
    plaintext: &mut BytesMut,
    mut payload: &[u8],
    ciphertext_bytes: usize,
    consume: &mut dyn FnMut(&mut BytesMut),
) {
    let room = plaintext.capacity() - plaintext.len();
    if room < payload.len() && !plaintext.is_empty() {
        plaintext.extend_from_slice(&payload[..room]);
        payload = &payload[room..];
        consume(plaintext);
    }
    if plaintext.is_empty() {
        plaintext.reserve(ciphertext_bytes.min(PLAINTEXT_BUFFER_BYTES));
    }
    plaintext.extend_from_slice(payload);
}

fn encode_tls_message(
    mut data: EncodeTlsData<'_, ClientConnectionData>,
    tls_messages: &mut BytesMut,
) -> Result<(), ChannelError> {
    let end = write_growing(tls_messages, tls_messages.len(), |room| match data.encode(room) {
        Err(EncodeError::InsufficientSize(size)) => Err(WriteError::BufferTooSmall(size)),
        // Cannot happen: `write_growing` stops at the first success.
        Err(EncodeError::AlreadyEncoded) => Err(WriteError::Exhausted),
        Ok(written) => Ok(written),
    })?;
    tls_messages.truncate(end);
    Ok(())
}

/// Writes to a buffer from `start` on, and enlarges it if necessary. Returns the end of the written
/// bytes.
fn write_growing(
    buffer: &mut BytesMut,
    start: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, WriteError>,
) -> Result<usize, ChannelError> {
    loop {
        match write(&mut buffer[start..]) {
            Ok(written) => return Ok(start + written),
            Err(WriteError::BufferTooSmall(size)) if size.required_size > buffer.len() - start => {
                buffer.resize(start + size.required_size, 0);
            }
            Err(_) => return Err(ChannelError::Exhausted),
        }
    }
}

/// Returns how many bytes of the first record are missing. `None` if it is complete.
fn missing_bytes(incoming: &[u8]) -> Option<usize> {
    // The last two bytes of the header are the length of the body.
    let record = match incoming.get(RECORD_HEADER_BYTES - 2..RECORD_HEADER_BYTES) {
        None => RECORD_HEADER_BYTES,
        Some(length) => RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([length[0], length[1]])),
    };
    record.checked_sub(incoming.len()).filter(|missing_bytes| *missing_bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_bytes_follow_from_the_record_header() {
        // A header is the content type (23: application data), the version (3, 3) and the length.
        for (incoming, expected) in [
            (&[23][..], Some(4)),
            (&[23, 3, 3, 0][..], Some(1)),
            (&[23, 3, 3, 0, 7][..], Some(7)),
            (&[23, 3, 3, 0, 2, 1][..], Some(1)),
            (&[23, 3, 3, 0, 2, 1, 1][..], None),
            (&[23, 3, 3, 0, 0][..], None),
        ] {
            assert_eq!(missing_bytes(incoming), expected, "{incoming:?}");
        }
    }
}
