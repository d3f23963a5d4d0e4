//! `job_loop SERVERS` takes the jobs of the test `counted_jobs` in a loop, until its input ends.
//! `.ci/checks/mixed-releases --job-loop` builds it with the last release, so it uses only that
//! one's API.

use std::{env, error::Error, io, thread, time::Duration};

use zk_blocking::{Wait, recipes::WorkQueue};

fn main() -> Result<(), Box<dyn Error>> {
    let client = zk_blocking::connect(&env::args().nth(1).ok_or("usage: job_loop SERVERS")?)?;
    let queue = WorkQueue::new(&client, "/jobs")?.divert_after(8).among(100);
    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    eprintln!("ready");
    while !input.is_finished() {
        let delivery = match queue.take_timeout(Duration::from_millis(200)).wait() {
            Ok(Some(delivery)) => delivery,
            Err(error) if !error.is_transient() => return Err(error.into()),
            Ok(None) | Err(_) => continue,
        };
        let job = String::from_utf8(delivery.item().data().to_vec())?;
        thread::sleep(Duration::from_millis(20));
        // An error leaves the job in the queue.
        if job.ends_with('0') && delivery.count() == Some(1) {
            _ = delivery.nack_after(Duration::from_secs(2)).wait();
        } else {
            eprintln!("done {job}");
            _ = delivery.ack().wait();
        }
    }
    Ok(client.close().wait()?)
}
