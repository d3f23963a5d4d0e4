//! The Windows side of `.ci/checks/under-wine`, which starts it and observes it from Linux.

mod loops;
mod real_server;
mod waiting;

use std::{env, error::Error, net::TcpStream, process::Command};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    let arguments: Vec<_> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["real", adapter, server] => smol::block_on(real_server::run(adapter, server)),
        ["idle", "one_thread"] => waiting::idle_session(),
        ["idle", name] => smol::block_on(waiting::idle_client(name)),
        ["blocked", "server"] => waiting::blocked_server(),
        ["blocked", "tls-server"] => waiting::blocked_tls_server(),
        ["blocked", name] => smol::block_on(waiting::blocked_client(name)),
        // Commands for `zk lock`. The word `parent` waits for the rest, and `detach` does not.
        ["parent", ..] => {
            Command::new(env::current_exe()?).args(&arguments[1..]).status()?;
            work(&arguments[arguments.len() - 1])
        }
        ["detach", ..] => Ok(Command::new(env::current_exe()?).args(&arguments[1..]).spawn().map(drop)?),
        #[cfg(windows)]
        ["escape", ..] => escape(&arguments[1..]),
        ["work", observer] => work(observer),
        _ => Err("usage: see .ci/checks/under-wine".into()),
    }
}

/// Stays connected to the observer, which thus sees when this process ends, and can end it.
fn work(observer: &str) -> Outcome {
    TcpStream::connect(observer)?.peek(&mut [0])?;
    Ok(())
}

/// Starts a process outside this one's job if the job allows that, and otherwise inside it, as the
/// shells of MSYS2 and Cygwin do.
#[cfg(windows)]
fn escape(arguments: &[String]) -> Outcome {
    use std::os::windows::process::CommandExt;
    const CREATE_BREAKAWAY_FROM_JOB: u32 = 0x0100_0000;
    let program = env::current_exe()?;
    let start = |flags| Command::new(&program).args(arguments).creation_flags(flags).spawn();
    Ok(start(CREATE_BREAKAWAY_FROM_JOB).or_else(|_| start(0)).map(drop)?)
}
