//! Shell quoting for tab completion: unquotes the word under the cursor, and quotes its completion.
//!
//! The line is still being typed, so a quote may be open, as in `zk get "/my no`.

/// The last word of a command line that ends at the cursor.
#[derive(Default)]
pub(super) struct LastWord {
    /// The word's byte offset in the line.
    pub(super) start: usize,
    /// The word without its quotes and escapes.
    pub(super) text: String,
    pub(super) open_quote: Option<char>,
    /// Whether it has a variable or a command substitution, so that its value is unknown.
    pub(super) has_expansion: bool,
}

impl LastWord {
    pub(super) fn of(line: &str) -> Self {
        let mut word = Self::default();
        let mut characters = line.char_indices().peekable();
        while let Some((at, character)) = characters.next() {
            match (word.open_quote, character) {
                (Some(quote), _) if quote == character => word.open_quote = None,
                (None, '"' | '\'') => word.open_quote = Some(character),
                (None, ' ' | '\t' | '\n') => word = Self { start: at + 1, ..Self::default() },
                (None | Some('"'), '$' | '`') => word.has_expansion = true,
                // Inside double quotes, a backslash is literal unless a special character follows.
                (Some('"'), '\\') if characters.peek().is_some_and(|(_, next)| !"$`\"\\".contains(*next)) => {
                    word.text.push(character)
                }
                (None | Some('"'), '\\') => word.text.extend(characters.next().map(|(_, next)| next)),
                _ => word.text.push(character),
            }
        }
        word
    }

    /// Returns what bash must insert after this word to make it `path`. Bash quotes nothing itself.
    pub(super) fn rest_for_bash(&self, path: &str) -> Option<String> {
        let mut rest = escaped(path.strip_prefix(&self.text)?, self.open_quote);
        // Readline treats a quote at either end of the completion as the word's own opening or
        // closing quote. Doubling it keeps the one that `escaped` has added.
        if let Some(quote) = self.open_quote {
            if rest.starts_with(quote) {
                rest.insert(0, quote);
            }
            if rest.ends_with(quote) {
                rest.push(quote);
            }
        }
        Some(rest)
    }
}

/// Escapes `text` so that bash reads it literally, inside `open_quote` or unquoted.
fn escaped(text: &str, open_quote: Option<char>) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        let is_plain = !character.is_ascii() || character.is_ascii_alphanumeric() || "/._-+,:=@%".contains(character);
        match (open_quote, character) {
            // These cannot be escaped inside the quotes: close, escape, and reopen.
            (Some(quote @ '\''), '\'') | (Some(quote @ '"'), '!') => escaped.extend([quote, '\\', character, quote]),
            (Some('"'), '$' | '`' | '"' | '\\') => escaped.extend(['\\', character]),
            (None, _) if !is_plain => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }
    escaped
}
