//! The syntax of `jaas.conf`, as Java's `ConfigFile` reads it with a `StreamTokenizer`.
//!
//! A file has named *sections*. Each lists login *modules*: a class, a flag and options.
//!
//! ```text
//! Client {
//!     com.example.LoginModule required username="bob" password="secret";
//! };
//! ```
//!
//! Errors say what was expected and never what was found, which may be part of a password.

use std::{collections::BTreeMap, iter::Peekable, mem, str::Chars};

use crate::error::SettingsError;

/// A login module with its options. Of two options with one key, the last one counts.
pub(super) struct Module {
    pub(super) line: usize,
    pub(super) class: String,
    pub(super) options: BTreeMap<String, OptionValue>,
}

pub(super) struct OptionValue {
    pub(super) line: usize,
    pub(super) text: String,
}

/// Parses a text whose lines end with LF, and returns the modules of each section.
pub(super) fn parse(name: &str, text: &str) -> Result<BTreeMap<String, Vec<Module>>, SettingsError> {
    let mut parser = Parser { name, tokens: Tokens { rest: text.chars().peekable(), line: 1 }, lookahead: Token::End };
    parser.advance();
    let mut sections = BTreeMap::new();
    while parser.lookahead != Token::End {
        let line = parser.tokens.line;
        let section = parser.expect_text("the name of a section")?;
        let modules = parser.modules()?;
        let is_duplicate = sections.insert(section, modules).is_some();
        if is_duplicate {
            return Err(SettingsError::at_line(name, line, "an earlier section has the same name"));
        }
    }
    Ok(sections)
}

struct Parser<'a> {
    /// The file name, for errors.
    name: &'a str,
    tokens: Tokens<'a>,
    lookahead: Token,
}

impl Parser<'_> {
    fn modules(&mut self) -> Result<Vec<Module>, SettingsError> {
        self.expect_symbol('{', "{ after the name of a section")?;
        let mut modules = Vec::new();
        while self.lookahead != Token::Symbol('}') {
            modules.push(self.module()?);
        }
        self.advance();
        self.expect_symbol(';', "; after the } of a section")?;
        Ok(modules)
    }

    fn module(&mut self) -> Result<Module, SettingsError> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        let line = self.tokens.line;
        let class = self.expect_text("the class of a login module, or }")?;
        if !matches!(&self.lookahead, Token::Text(flag) if FLAGS.contains(&flag.to_ascii_lowercase().as_str())) {
            return Err(self.expected("required, requisite, sufficient or optional"));
        }
        self.advance();
        let mut options = BTreeMap::new();
        while self.lookahead != Token::Symbol(';') {
            let line = self.tokens.line;
            let key = self.expect_text("an option, or ; after the last one")?;
            self.expect_symbol('=', "= after the name of an option")?;
            options.insert(key, OptionValue { line, text: self.expect_text("a value in double quotes")? });
        }
        self.advance();
        Ok(Module { line, class, options })
    }

    fn advance(&mut self) {
        self.lookahead = self.tokens.next();
    }

    /// Consumes a word or a quoted string. `what` describes it in the error if it is missing.
    fn expect_text(&mut self, what: &str) -> Result<String, SettingsError> {
        let Token::Text(text) = &mut self.lookahead else { return Err(self.expected(what)) };
        let text = mem::take(text);
        self.advance();
        Ok(text)
    }

    /// Consumes `symbol`. `what` describes it in the error if it is missing.
    fn expect_symbol(&mut self, symbol: char, what: &str) -> Result<(), SettingsError> {
        if self.lookahead != Token::Symbol(symbol) {
            return Err(self.expected(what));
        }
        self.advance();
        Ok(())
    }

    fn expected(&self, what: &str) -> SettingsError {
        let hint = match self.lookahead {
            Token::End => ", but the file ends",
            Token::Symbol('#') => "; a comment begins with //",
            _ => "",
        };
        SettingsError::at_line(self.name, self.tokens.line, format_args!("expected {what}{hint}"))
    }
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A word, or the text between double quotes.
    Text(String),
    /// Any other character. Java accepts neither numbers nor single quotes as values.
    Symbol(char),
    End,
}

struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
    line: usize,
}

impl Tokens<'_> {
    fn next(&mut self) -> Token {
        loop {
            match self.next_char() {
                None => return Token::End,
                Some('\0'..=' ') => {}
                Some('/') => self.skip_comment(),
                Some('"') => return Token::Text(self.quoted()),
                Some(first) if begins_word(first) => return Token::Text(self.word(first)),
                Some(symbol) => return Token::Symbol(symbol),
            }
        }
    }

    fn next_char(&mut self) -> Option<char> {
        let character = self.rest.next()?;
        if character == '\n' {
            self.line += 1;
        }
        Some(character)
    }

    /// Skips what follows a slash. In Java, a single slash begins a comment too.
    fn skip_comment(&mut self) {
        // Like Java, this consumes the next character even if it is a line break.
        let is_line_comment = self.next_char() != Some('*');
        if is_line_comment {
            while self.rest.next_if(|character| *character != '\n').is_some() {}
            return;
        }
        while let Some(character) = self.next_char() {
            if character == '*' && self.rest.next_if_eq(&'/').is_some() {
                return;
            }
        }
    }

    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        while let Some(next) = self.rest.next_if(|next| begins_word(*next) || matches!(next, '0'..='9' | '.' | '-')) {
            word.push(next);
        }
        word
    }

    /// Reads up to the closing quote, or to the end of the line.
    fn quoted(&mut self) -> String {
        let mut text = String::new();
        while let Some(character) = self.rest.next_if(|character| *character != '\n') {
            match character {
                '"' => break,
                '\\' => text.extend(self.escape()),
                _ => text.push(character),
            }
        }
        text
    }

    /// Decodes what follows a backslash. Returns `None` at the end of the file.
    fn escape(&mut self) -> Option<char> {
        Some(match self.next_char()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                // An octal number, up to 377.
                let mut code = first.to_digit(8)?;
                let max_further_digits = if first <= '3' { 2 } else { 1 };
                for _ in 0..max_further_digits {
                    let Some(digit) = self.rest.next_if(|next| next.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

fn begins_word(character: char) -> bool {
    matches!(character, 'a'..='z' | 'A'..='Z' | '$' | '_' | '*' | '\u{a0}'..)
}
