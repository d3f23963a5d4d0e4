//! A client program that answers each line on stdin with a line on stdout, until stdin closes.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
};

use crate::Result;

pub(crate) struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("stdout is not piped")?);
        Ok(Self { child, output })
    }

    /// Writes a line, and returns the numbers of the answer.
    pub(crate) fn ask(&mut self, command: &str) -> Result<Vec<u64>> {
        writeln!(self.child.stdin.as_mut().ok_or("stdin is not piped")?, "{command}")?;
        Ok(self.read_line()?.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    }

    pub(crate) fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.output.read_line(&mut line)? == 0 {
            return Err("the client has ended".into());
        }
        Ok(line)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // `wait` closes stdin first, which makes the program exit.
        _ = self.child.wait();
    }
}
