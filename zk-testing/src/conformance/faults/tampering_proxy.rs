//! A proxy that replaces one frame of the server, or inserts bytes before it.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

/// What to send to the client at the chosen frame.
#[derive(Clone, Debug)]
pub(crate) enum Tampering {
    /// These bytes instead of the server's frame, and nothing after them.
    Replace(Vec<u8>),
    /// These bytes, and then the server's frame.
    Insert(Vec<u8>),
    /// The beginning of a frame, and then one byte at a time, for ever.
    Drip,
}

/// The pause between two bytes of [`Tampering::Drip`].
const DRIP_INTERVAL: Duration = Duration::from_millis(100);

/// A proxy that tampers with its first connections, and only forwards on later ones.
pub(crate) struct TamperingProxy {
    address: SocketAddr,
    tampered: Arc<AtomicUsize>,
}

impl TamperingProxy {
    /// Starts a proxy that tampers with the server's frame with this number, on this many
    /// connections. Frame 0 is the connect response.
    pub(crate) fn new(server: SocketAddr, frame: usize, tampering: Tampering, times: usize) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let tampered = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&tampered);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Ok(server) = TcpStream::connect(server) else { continue };
                _ = (client.set_nodelay(true), server.set_nodelay(true));
                let (mut up, mut to_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                thread::spawn(move || {
                    _ = io::copy(&mut up, &mut to_server);
                    _ = to_server.shutdown(Shutdown::Both);
                });
                let (tampering, count) = (tampering.clone(), Arc::clone(&count));
                thread::spawn(move || {
                    // Either peer may close its connection at any time; the other one is then
                    // closed too.
                    _ = forward_frames(server, &client, frame, &tampering, &count, times);
                    _ = client.shutdown(Shutdown::Both);
                });
            }
        });
        Self { address, tampered }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns on how many connections the proxy has tampered with a frame.
    pub(crate) fn tampered(&self) -> usize {
        self.tampered.load(Ordering::Relaxed)
    }
}

fn forward_frames(
    mut server: TcpStream,
    mut client: &TcpStream,
    frame_number: usize,
    tampering: &Tampering,
    tampered: &AtomicUsize,
    times: usize,
) -> io::Result<()> {
    for number in 0.. {
        let mut frame = vec![0; 4];
        server.read_exact(&mut frame)?;
        let len = u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]);
        io::copy(&mut (&mut server).take(len.into()), &mut frame)?;
        if number == frame_number && tampered.load(Ordering::Relaxed) < times {
            tampered.fetch_add(1, Ordering::Relaxed);
            match tampering {
                Tampering::Insert(bytes) => client.write_all(bytes)?,
                Tampering::Replace(bytes) => {
                    client.write_all(bytes)?;
                    io::copy(&mut server, &mut io::sink())?;
                    return Ok(());
                }
                Tampering::Drip => {
                    client.write_all(&[0, 0, 1, 0])?;
                    loop {
                        client.write_all(&[0])?;
                        thread::sleep(DRIP_INTERVAL);
                    }
                }
            }
        }
        client.write_all(&frame)?;
    }
    Ok(())
}
