//! Reads large frames directly into the input buffer.

use std::{io, mem};

use async_std::net::TcpStream;
use bytes::{Bytes, BytesMut};
use rustix::{
    buffer::spare_capacity,
    io::Errno,
    net::{RecvFlags, recv},
};

/// Once this many bytes are buffered, they are taken to be the beginning of a large frame.
const LARGE_BYTES: usize = 64 * 1024;

/// Appends the available bytes to `input` without blocking. Returns `None` if `input` is shorter
/// than [`LARGE_BYTES`], or if the read would block. The caller then does an ordinary async read.
///
/// rustix can safely fill the spare capacity of a `Vec`, but not that of a `BytesMut`. Converting
/// `input` to a vector and back does not copy it, unless other slices of its memory exist.
pub(crate) fn recv_large(stream: &TcpStream, input: &mut BytesMut) -> Option<io::Result<usize>> {
    if input.len() < LARGE_BYTES {
        return None;
    }
    let room = input.capacity() - input.len();
    let mut memory = Vec::from(mem::take(input));
    // If the conversion had to copy, the vector has lost the spare capacity.
    memory.reserve(room);
    let received = recv(stream, spare_capacity(&mut memory), RecvFlags::DONTWAIT);
    *input = BytesMut::from(Bytes::from(memory));
    match received {
        Ok((count, _)) => Some(Ok(count)),
        Err(Errno::WOULDBLOCK) => None,
        Err(error) => Some(Err(error.into())),
    }
}
