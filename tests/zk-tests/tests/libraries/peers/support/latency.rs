//! A proxy that puts a server at a distance.

use std::{
    io::{self, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use zk_testing::ensemble::{Proxy, read_frame};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Starts a proxy that delays each frame by half a [`ROUND_TRIP`], in both directions.
pub(crate) fn delaying_proxy(server: SocketAddr) -> io::Result<Proxy> {
    Proxy::start_with(server, |client, server| {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        thread::scope(|scope| {
            scope.spawn(|| forward_with_delay(client, server));
            forward_with_delay(server, client);
        });
        Ok(())
    })
}

/// Reads while earlier frames wait, so that pipelined requests still take one round trip.
fn forward_with_delay(from: &TcpStream, mut to: &TcpStream) {
    let (sender, frames) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            while let Ok(frame) = read_frame(from) {
                _ = sender.send((Instant::now() + ROUND_TRIP / 2, frame));
            }
        });
        for (due, frame) in frames {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&frame).is_err() {
                break;
            }
        }
        // Ends the other direction too.
        _ = to.shutdown(Shutdown::Both);
    });
}
