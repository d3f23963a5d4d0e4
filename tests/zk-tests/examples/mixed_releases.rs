//! A worker that `.ci/checks/mixed-releases` builds with a released client and with the current
//! one, to check that both can share a lock or a queue.
//!
//! `worker SERVER RECIPE NAME FOLDER` prints `ready`, waits for a line, and then uses the recipe
//! (`lock`, `queue` or `work`) in several sessions. It prints a line for each lock that it held and
//! each item that it got. NAME is the prefix of its queue items. All workers share FOLDER. A holder
//! creates a file there, which fails if another holder's file still exists.

use std::{env, fs, io, path::Path, thread, time::Duration};

use zk_blocking::{
    Client, Wait,
    recipes::{Lock, Queue, Taken, WorkQueue},
};

const SESSIONS: usize = 4;
const ACQUISITIONS: usize = 25;
/// Enough for a client to cache the queue's child list.
const ITEMS: usize = 300;

fn main() {
    let args: Vec<String> = env::args().collect();
    let [_, server, recipe, name, folder] = &args[..] else { panic!("usage: worker SERVER RECIPE NAME FOLDER") };
    let clients: Vec<_> = (0..SESSIONS).map(|_| zk_blocking::connect(server).unwrap()).collect();
    for number in 0..ITEMS {
        let item = format!("{name}-{number}");
        let put = match recipe.as_str() {
            "queue" => Queue::new(&clients[0], "/queue").unwrap().put(item.as_bytes()).wait(),
            "work" => WorkQueue::new(&clients[0], "/work").unwrap().put(item.as_bytes()).wait(),
            // A lock needs no items.
            _ => break,
        };
        put.unwrap();
    }
    println!("ready");
    io::stdin().read_line(&mut String::new()).unwrap();

    thread::scope(|scope| {
        for (session, client) in clients.iter().enumerate() {
            scope.spawn(move || match recipe.as_str() {
                "lock" => use_lock(client, session, Path::new(folder)),
                "queue" => drain_queue(client, session),
                _ => drain_work_queue(client, session, Path::new(folder)),
            });
        }
    });
    clients.iter().for_each(|client| client.close().wait().unwrap());
}

/// Fails if another thread or process is in this function with the same file.
fn critical_section(file: &Path, time: Duration) {
    fs::File::create_new(file).expect("there are two holders");
    thread::sleep(time);
    fs::remove_file(file).unwrap();
}

fn use_lock(client: &Client, session: usize, folder: &Path) {
    let lock = Lock::new(client, "/lock").unwrap();
    for _ in 0..ACQUISITIONS {
        let guard = lock.acquire().wait().unwrap();
        critical_section(&folder.join("lock"), Duration::from_millis(3));
        println!("{session} {} held", guard.fencing_token().0);
        guard.release().wait().unwrap();
    }
}

fn drain_queue(client: &Client, session: usize) {
    let queue = Queue::new(client, "/queue").unwrap();
    while let Some(taken) = queue.try_take().wait().unwrap() {
        // Only a lost reply could leave a take in doubt. This test injects no faults, so any result
        // other than an item is a bug.
        let Taken::Item(item) = taken else { panic!("no reply was lost") };
        println!("{session} {} {}", item.id().0, String::from_utf8_lossy(&item.data()));
    }
}

fn drain_work_queue(client: &Client, session: usize, folder: &Path) {
    let queue = WorkQueue::new(client, "/work").unwrap();
    // Not an argument, because the copies of this program in earlier releases get the same ones.
    let queue = if env::var("VARIANT").is_ok_and(|variant| variant == "in-order") { queue.among(1) } else { queue };
    while let Some(delivery) = queue.try_take().wait().unwrap() {
        let item = String::from_utf8_lossy(&delivery.item().data()).into_owned();
        critical_section(&folder.join(&item), Duration::from_millis(1));
        println!("{session} {} {item}", delivery.item().id().0);
        delivery.ack().wait().unwrap();
    }
}
