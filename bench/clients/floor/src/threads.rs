//! Many threads on one connection, each of which waits for its own replies. It shows the cost of
//! waiting and waking in the system.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
    net::TcpStream,
    process,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, Thread},
};

use bench_harness::{Measure, Order, TASKS};

use crate::{
    requests,
    wire::{Frames, open},
};

/// State that the threads share.
struct Crowd<'a> {
    stream: &'a TcpStream,
    /// Requests of equal length, which are sent in turn.
    requests: Vec<&'a [u8]>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The waiting threads, in the order of their requests.
    waiting: VecDeque<Arc<Member>>,
    /// The number of requests that are not written yet.
    unwritten: usize,
    written: usize,
    /// Whether a thread is writing. It also writes the requests that others add meanwhile.
    has_writer: bool,
}

/// A waiting thread.
struct Member {
    thread: Thread,
    is_answered: AtomicBool,
}

/// Starts many threads, each of which makes its share of requests one by one, while this thread
/// receives the replies.
pub(crate) fn run(order: &Order, requests: &[u8]) -> io::Result<()> {
    let stream = open(&order.server)?;
    (&stream).write_all(&requests::greeting())?;
    let mut head = [0; 4];
    (&stream).read_exact(&mut head)?;
    (&stream).read_exact(&mut vec![0; u32::from_be_bytes(head) as usize])?;

    let requests = requests.chunks(requests::first_len(requests)).collect();
    let crowd = Crowd { stream: &stream, requests, queue: Mutex::default() };
    crowd.make(order.warm_up() / TASKS);
    let measure = Measure::begin();
    crowd.make(order.operations / TASKS);
    measure.print_per_operation(order.operations);
    Ok(())
}

impl Crowd<'_> {
    /// Makes this many requests.
    fn make(&self, each: usize) {
        thread::scope(|scope| {
            for _ in 0..TASKS {
                scope.spawn(|| {
                    let member = Arc::new(Member { thread: thread::current(), is_answered: AtomicBool::new(false) });
                    (0..each).for_each(|_| or_end(self.ask(&member)));
                });
            }
            or_end(self.answer(each * TASKS));
        });
    }

    /// Makes a request and waits for the reply.
    fn ask(&self, member: &Arc<Member>) -> io::Result<()> {
        let mut queue = self.queue();
        queue.waiting.push_back(member.clone());
        queue.unwritten += 1;
        if !queue.has_writer {
            queue.has_writer = true;
            while queue.unwritten > 0 {
                let numbers = queue.written..queue.written + std::mem::take(&mut queue.unwritten);
                queue.written = numbers.end;
                drop(queue);
                let requests =
                    numbers.map(|number| self.requests[number % self.requests.len()]).collect::<Vec<_>>().concat();
                (&mut &*self.stream).write_all(&requests)?;
                queue = self.queue();
            }
            queue.has_writer = false;
        }
        drop(queue);
        while !member.is_answered.swap(false, Ordering::AcqRel) {
            thread::park();
        }
        Ok(())
    }

    /// Receives this many replies, and wakes their threads.
    fn answer(&self, mut missing: usize) -> io::Result<()> {
        let (mut frames, mut buffer) = (Frames::default(), vec![0; 1 << 18]);
        while missing > 0 {
            let count = (&mut &*self.stream).read(&mut buffer)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let answered = frames.count(&buffer[..count]);
            missing -= answered;
            let members: Vec<_> = self.queue().waiting.drain(..answered).collect();
            for member in members {
                member.is_answered.store(true, Ordering::Release);
                member.thread.unpark();
            }
        }
        Ok(())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends the program on an error, because other threads would wait for ever.
fn or_end(result: io::Result<()>) {
    if let Err(error) = result {
        eprintln!("floor: {error}");
        process::exit(1);
    }
}
