//! Asks the user at the terminal.

use std::io::{self, IsTerminal, Write};

use crate::{
    failure::{About, Failure},
    interrupt,
    text::escape,
};

/// States facts, and asks whether to go on. Returns `None` if there is no terminal to ask at.
pub(crate) fn go_on(facts: &str) -> Result<Option<bool>, Failure> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(None);
    }
    _ = write!(io::stderr(), "zk: {}. Go on? [y/N] ", escape::line(facts));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).about("standard input")?;
    interrupt::check()?;
    Ok(Some(["y", "yes"].iter().any(|yes| answer.trim().eq_ignore_ascii_case(yes))))
}
