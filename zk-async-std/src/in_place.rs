//! Reads large frames directly into the input buffer.

use std::{io, mem};

use async_std::net::TcpStream;
use bytes::{Bytes, BytesMut};
use rustix::{
    buffer::spare_capacity,
    io::Errno,
    net::{RecvFlags, recv},
};

/// The input is part of a large frame if it already has this length.
const LARGE_BYTES: usize = 64 * 1024;

/// Reads available bytes to the end of `input`, if that is the beginning of a large frame. Returns
/// `None` if it is not, or if there are no bytes.
///
/// Without unsafe code, the system can only read into uninitialised memory through a vector.
/// Converting `input` to a vector and back does not copy it, unless other slices of its memory
/// exist.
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
